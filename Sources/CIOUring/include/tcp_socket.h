#pragma once

/// Makes a listener drop SYN segments. Handshakes that have begun still complete.
void kvd_drop_syn(int listener);
