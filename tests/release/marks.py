"""Marks that decide what the release check runs."""

import sys

import pytest


def long_except(values, in_gate):
    """Return a test's parameters, all marked `long` apart from those that represent it in the gate."""
    assert set(in_gate) <= set(values), "the gate would lose a representative"
    return [value if value in in_gate else pytest.param(value, marks=pytest.mark.long) for value in values]


def needs_python(version: tuple[int, int], reason: str):
    """Return a decorator that skips a test on older versions.

    The release check fails on a skip unless another part passes the test, so the newest Python's sample must have it.
    """
    skip = pytest.mark.skipif(sys.version_info < version, reason=reason)
    return lambda test: pytest.mark.always_sampled(True)(skip(test))
