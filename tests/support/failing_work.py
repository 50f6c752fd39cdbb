"""The search for failing jobs and workers, in one read."""

from fencepost.runner.checkpoint.tables import slices
from fencepost.runner.checkpoint.tables.status.failures import Failures, scan_failures


def find_failures(db, now_ms, previous=None):
    return slices.complete(db, scan_failures(now_ms, previous or Failures()))
