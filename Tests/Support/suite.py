"""Which suite is running."""

# Cleared by `--suite quick`, which `make test` passes.
is_full = True
