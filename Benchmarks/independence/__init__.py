"""Checks that the cost of a request is independent of unrelated state."""
