"""Cluster time jumps to a wrong date, is rewound, and then passes the same occurrences again.

The schedule is daily. The jump misses its first occurrence, and lands on the second, which can run early and be pruned.
The real planner, retention, rewind and backfill decide what happens to both.
"""

from collections.abc import Iterator

from fencepost.runner.checkpoint.ops.management_ops import RewindClock
from fencepost.runner.checkpoint.ops.schedule_ops import Backfill, Prune
from fencepost.runner.planning.due_schedules import plan_catch_up
from tests.explore.search.checkpoint import DAY_MS, OPERATOR, SCHEDULE
from tests.explore.search.state import State, Task
from tests.explore.search.world import FAULT, ONWARD, PERSON, Step, World

TIMELINE = (0, 2 * DAY_MS, 2 * DAY_MS + DAY_MS // 2, DAY_MS // 2, DAY_MS, 2 * DAY_MS)
WRONG, REWOUND = (1, 2), 3
"""Positions in the timeline."""


def steps(world: World, s: State) -> Iterator[Step]:
    """Yield the next point in time, a step of the rewind, pruning and backfills."""
    if not world.bounds.has_clock:
        return
    if s.clock < WRONG[-1] or (REWOUND <= s.clock < len(TIMELINE) - 1 and _is_planned(world, s)):
        now_ms = TIMELINE[s.clock + 1]
        later = world.memoized(("time", s.checkpoint, now_ms), lambda: world.checkpoint.at_time(s.checkpoint, now_ms))
        yield Step(("the clocks show day %s", now_ms / DAY_MS), ONWARD, s._replace(checkpoint=later, clock=s.clock + 1))
    if s.clock in WRONG:
        op = RewindClock(OPERATOR, TIMELINE[REWOUND])
        after, change, wrong = world.commit(s, world.checkpoint.numbered.number(op))
        if change.result.detail["finished"]:
            yield Step(
                ("an operator rewinds cluster time",), PERSON, after.spend("rewind")._replace(clock=REWOUND), wrong
            )
        else:
            yield Step(("an operator's rewind commits a batch",), PERSON, after, wrong)
    yield from _prunes(world, s)
    yield from _backfills(world, s)


def _prunes(world: World, s: State) -> Iterator[Step]:
    """Yield pruning at the wrong date. Workers then delete their rows, so no ledger can prevent a repeat."""
    if s.clock != WRONG[-1] or (left := s.spend("prune")) is None:
        return
    after, _, wrong = world.commit(left, world.checkpoint.numbered.number(Prune(SCHEDULE, TIMELINE[s.clock], 100)))
    for run_id in world.view(s).runs.keys() - world.view(after).runs.keys():
        own = [at for (each, _), at in world.task_indexes.items() if each == run_id]
        after = after._replace(pruned=after.pruned | {run_id for at in own if s.tasks[at].submissions})
        for at in own:
            after = after.with_task(at, Task())
    yield Step(("old history is pruned",), FAULT, after, wrong)


def _backfills(world: World, s: State) -> Iterator[Step]:
    """Yield a backfill of each past occurrence, with `--include-skipped` but without `--force`."""
    left, view = s.spend("backfill"), world.view(s)
    for n, at_ms in enumerate(world.instants if left and s.clock >= REWOUND else (), 1):
        op = Backfill(OPERATOR, "demo", "tick", view.definition_revision, (at_ms,), include_skipped=True)
        after, change, wrong = world.commit(left, world.checkpoint.numbered.number(op))
        if change.checkpoint != s.checkpoint:
            yield Step(("an operator backfills occurrence %s", n), FAULT, after, wrong)


def violations(world: World, s: State) -> Iterator[str]:
    """Yield each occurrence that is repeated, recorded twice or lost."""
    if not world.bounds.has_clock:
        return
    view = world.view(s)
    for at_ms, run_id in zip(world.instants, world.run_ids, strict=True):
        skips = [skip.reason for skip in view.skips if skip.first_ms <= at_ms <= skip.last_ms]
        has_run = run_id in view.runs
        if has_run and run_id in s.pruned:
            yield "promise 5: an occurrence that ran early has a second run"
        if has_run + len(skips) > 1:
            yield "invariant 5: an occurrence is on record twice"
        is_due = s.clock > REWOUND and at_ms <= view.head.now_ms and _is_planned(world, s)
        # Once history is pruned, the cluster cannot know whether an occurrence at the wrong date ran.
        may_be_pruned = at_ms >= TIMELINE[WRONG[0]] and "prune" in world.bounds.budget and s.spend("prune") is None
        if is_due and not (has_run or may_be_pruned or set(skips) - {"missed_window"}):
            yield "promise 5: an occurrence that only the wrong time skipped did not become due again"


def has_finished(world: World, s: State) -> bool:
    """Return whether the timeline, if any, has ended with every occurrence planned."""
    return not world.bounds.has_clock or (s.clock == len(TIMELINE) - 1 and _is_planned(world, s))


def _is_planned(world: World, s: State) -> bool:
    view = world.view(s)
    return not world.memoized(("plans", s.checkpoint), lambda: plan_catch_up(view.schedule, view.head.now_ms)[0])
