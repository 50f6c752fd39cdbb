"""Marks that decide what the release check runs."""

import sys

import pytest


def needs_python(version: tuple[int, int], reason: str):
    """Return a decorator that skips a test on older versions.

    The release check fails on a skip unless another part passes the test, so the newest Python's sample must have it.
    """
    skip = pytest.mark.skipif(sys.version_info < version, reason=reason)
    return lambda test: pytest.mark.always_sampled(True)(skip(test))
