"""Upper bounds on wall-clock time. They depend on the build and the machine, so `make test` leaves them to
`make test-all`."""

# Cleared by `--suite quick`.
is_enforced = True


def within(measured, bound):
    """Whether a duration is below its bound, if bounds are enforced."""
    return measured < bound or not is_enforced
