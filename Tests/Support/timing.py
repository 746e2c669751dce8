"""Upper bounds on wall-clock time. They depend on the build and the machine, so `make test` leaves them to
`make test-all`."""

import suite


def within(measured, bound):
    """Whether a duration is below its bound, if bounds are enforced."""
    return measured < bound or not suite.is_full
