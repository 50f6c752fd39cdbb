"""Seeded sequences of operations on a schedule with `once`, judged by a bank that sees only permits and declarations."""

from collections import defaultdict
from random import Random

import pytest
from msgspec import UNSET

from fencepost.models.once import Once
from fencepost.runner.checkpoint.ops.management_ops import CancelOp, Rerun
from fencepost.runner.checkpoint.ops.resolution_ops import Resolve, ResolveRange
from fencepost.runner.checkpoint.ops.schedule_ops import Backfill, Delete, Prune, Trigger
from fencepost.runner.checkpoint.states.once import stamp_of
from fencepost.runner.checkpoint.states.outstanding import is_outstanding
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import uuid7
from fencepost.runner.schedule_spec import After, CatchUp, Missed
from fencepost.worker.protocol import CommandTarget
from tests import promises
from tests.support.checkpoint import HOUR_MS, spec
from tests.support.once import DAILY, DAY_MS, Payout

STEPS = 120
DECLARATIONS = (DAILY, DAILY, Once("payout", "week"), Once("other", "day"), UNSET)
PATIENT = CatchUp(window_s=30 * 86_400)
OUTCOMES = ("done", "not_needed", "undo")


class Sequence:
    """A careless operator and a slow worker. The cluster may refuse whatever they ask."""

    def __init__(self, seed):
        self.random = Random(seed)
        once = self.random.choice(DECLARATIONS)
        overlap = self.random.choice(("allow", "skip", "queue_all", "cancel_previous"))
        self.payout = Payout.declared(once=once, overlap=overlap, retention_s=3_600, catch_up=PATIENT)
        self.payout.edit(
            spec("report", trigger=After("tick"), once=Once("report", "day"), required=True, catch_up=PATIENT)
        )
        self.ids = defaultdict(set)
        self.launched = {}
        self.occurrences = []

    def runs(self, *states):
        found = queries.runs_by_id(
            self.payout.db, [each for (each,) in self.payout.db.execute("SELECT run_id FROM runs")]
        )
        return sorted((run for run in found if not states or run.state.value in states), key=lambda run: run.run_id)

    def pick(self, *states):
        return self.random.choice(self.runs(*states)[-4:] or [None])

    def pass_time(self):
        payout = self.payout
        payout.now_ms += self.random.choice((1, 1, 5, 20)) * HOUR_MS
        self.occurrences.append(payout.now_ms)
        if self.random.random() < 0.2:
            payout.materialise(missed=(Missed(payout.now_ms, payout.now_ms, 1, "missed_window"),))
        else:
            payout.materialise(payout.now_ms)

    def edit(self):
        changes = self.random.choice(
            [{"once": once} for once in DECLARATIONS]
            + [{"hour": self.random.randrange(24)}] * 4
            + [{"required": True}, {"required": UNSET}, {"target": CommandTarget(("pay", str(self.payout.keys)))}]
        )
        self.payout.edit(**changes)

    def delete_the_dependant_or_revive_it(self):
        if self.payout.do(Delete(self.payout.operation(), "demo", "report")).detail["unchanged"]:
            self.payout.edit(spec("report", trigger=After("tick"), once=Once("report", "day"), catch_up=PATIENT))

    def trigger(self):
        operation = self.payout.operation(uuid7(self.payout.now_ms, self.random))
        params = self.random.choice((UNSET, UNSET, {"dry_run": True}))
        self.payout.do(Trigger(operation, "demo", "tick", params=params))

    def start(self):
        if not (claimable := self.payout.claimable()):
            return
        run = self.payout.run(self.random.choice(claimable))
        attempts = queries.attempts(self.payout.db, run.run_id)
        n = max([run.reopened_after, *(each.n for each in attempts)]) + 1
        assert self.payout.claim(run.run_id, n, utc_offset_s=0).kind == "claimed"
        if self.payout.admit(run.run_id, n).kind == "granted":
            self.note_launch(run)

    def note_launch(self, run):
        key, day = (run.run_id, run.created_revision), (run.scheduled_for_ms or run.created_ms) // DAY_MS
        if key not in self.launched:
            paid = [other for other, at in self.launched.items() if at == day and self.ids[other] & self.ids[key]]
            assert not list(promises.check_single_run_per_period(f"day {day}", map(str, [key, *paid])))
        self.launched[key] = day

    def finish(self):
        if run := self.pick("Active", "Cancelling"):
            self.payout.end(run.run_id, succeeded=self.random.random() < 0.7)

    def decide(self):
        if run := self.pick():
            operation, outcome = self.payout.operation(), self.random.choice(OUTCOMES)
            ops = (Resolve(operation, run.run_id, outcome), Rerun(operation, run.run_id, succeeded=True))
            self.payout.do(self.random.choice(ops) if run.ended_ms else CancelOp(operation, run.run_id))

    def decide_occurrence(self):
        if not self.occurrences:
            return
        payout, at_ms = self.payout, self.random.choice(self.occurrences[-4:])
        subject = (payout.operation(), "demo", "tick")
        revision = payout.row.definition_revision
        resolution = ResolveRange(*subject, self.random.choice(OUTCOMES), at_ms, at_ms, revision)
        payout.do(self.random.choice((resolution, Backfill(*subject, revision, (at_ms,), include_skipped=True))))

    def prune(self):
        for schedule in queries.schedules(self.payout.db):
            self.payout.do(Prune(schedule.schedule_id, self.payout.now_ms, 100))

    def step(self):
        actions = [self.edit, self.trigger, self.decide_occurrence, self.prune, self.delete_the_dependant_or_revive_it]
        actions += [self.decide] * 2 + [self.pass_time, self.start, self.finish] * 4
        self.random.choice(actions)()
        runs = {run.run_id: run for run in self.runs()}
        declared = {each.schedule_id: each.spec.once for each in queries.schedules(self.payout.db)}
        for run in runs.values():
            if once := declared.get(run.schedule_id):
                self.ids[run.run_id, run.created_revision].add(once.id)
            if run.reason == "period_held" and run.resolution is None:
                check_skip(run, runs)


def check_skip(skip, runs):
    """Assert that a skip needs a person, unless its holder has the result that its verdict assumes."""
    stamp = stamp_of(skip)
    holder = runs.get(stamp.held_by)
    assert stamp.verdict is not None
    assert is_outstanding(skip) == (stamp.verdict == "outstanding")
    if stamp.verdict == "waiting":
        assert holder.ended_ms is None
    if stamp.verdict == "covered":
        assert is_outstanding(holder)
    if stamp.verdict == "settled" and holder is not None and not stamp.is_final:
        assert holder.resolution is not None


@pytest.mark.parametrize("seed", [0, *(pytest.param(n, marks=pytest.mark.exhaustive) for n in range(1, 40))])
def test_no_day_is_paid_twice_and_no_skip_is_forgotten(seed):
    sequence = Sequence(seed)
    for _ in range(STEPS):
        sequence.step()
    assert sequence.launched
