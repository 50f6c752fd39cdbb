"""Tests the version gate with any operation, whatever the latest cluster version has really added."""

from types import SimpleNamespace

from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.ops.versions import SINCE

HELD = ops.VERSION - 1
"""The cluster version during an upgrade from the previous release, and under a hold."""


def pretend_new(monkeypatch, struct_or_field):
    """Make a struct, or a `(struct, field)`, need the latest cluster version."""
    monkeypatch.setitem(SINCE, struct_or_field, SimpleNamespace(since=ops.VERSION))
