"""The search for failing jobs, workers and schedules, in one read."""

from fencepost.runner.checkpoint.tables import slices
from fencepost.runner.checkpoint.tables.schedules import schedule_lists, stalls
from fencepost.runner.checkpoint.tables.status.failures import Failures, scan_failures
from fencepost.runner.management.api.status.schedule_problems import troubled_forms


def find_troubled(db, now_ms):
    unhealthy = [schedule_id for *_, schedule_id in slices.complete(db, schedule_lists.scan_unhealthy(None, 100))]
    stalled = slices.complete(db, stalls.scan_suspects(None, now_ms)).values()
    return list(troubled_forms(db, dict.fromkeys((*unhealthy, *stalled)), now_ms))


def find_failures(db, now_ms, previous=None):
    return slices.complete(db, scan_failures(now_ms, previous or Failures()))
