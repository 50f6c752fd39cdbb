"""Faults to plant in the product's cutovers, which the oracles must notice."""

from fencepost.runner.calendar.cutover import Boundary
from fencepost.runner.management.deployment import report
from fencepost.runner.management.deployment.checks import cutovers as checks
from fencepost.runner.planning import cutovers


def never_wait(patch):
    patch.setattr(cutovers, "find_cutover", lambda *_: Boundary(None, None, None))


def always_wait(patch):
    def after_the_next_run(old, new):
        return Boundary(*(next(each.times_after(each.passed_ms)) for each in (old, new)), None)

    patch.setattr(cutovers, "find_cutover", after_the_next_run)


def print_later_runs(patch, days=1):
    describe = report.describe_next_runs
    patch.setattr(
        report, "describe_next_runs", lambda row, at_ms, *rest: describe(row, at_ms + days * 86_400_000, *rest)
    )


def name_no_period(patch):
    patch.setattr(checks, "_warn_of_effects", lambda *_: ())


def refuse_no_dropped_run(patch):
    patch.setattr(checks, "_unmatched_first_run", lambda *_: ())


def doubt_every_former_time(patch):
    """Skip a former time after any restore, as if the new one had fallen in lost history."""

    def lost_until_ms(found, lost_ms):
        former_ms = found.boundary.former_ms or 0
        return former_ms if lost_ms and former_ms > found.old.passed_ms else 0

    patch.setattr(cutovers.Comparison, "lost_until_ms", lost_until_ms)


def doubt_no_former_time(patch):
    patch.setattr(cutovers.Comparison, "lost_until_ms", lambda *_: 0)


def wait_beyond_a_skipped_time(patch):
    decided = cutovers._decided_times_ms

    def later(row, now_ms):
        return (*decided(row, now_ms), row.move_state.lost_until_ms + 2 * 86_400_000)

    patch.setattr(cutovers, "_decided_times_ms", later)


def count_omitted_times(patch):
    patch.setattr(cutovers, "omitted_times_ms", lambda *_: ())
