"""Ends attempts in each way that `idempotent` distinguishes, through the management API on the real state machine."""

from msgspec import UNSET

from fencepost.runner.checkpoint.apply.runs.admission import binding_of
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp, ClaimOp, LoseOp, ReportOp
from fencepost.runner.checkpoint.states.attempt_numbers import next_attempt_number
from fencepost.runner.checkpoint.tables import queries
from fencepost.worker.protocol import CannotTell, Finish, Interruption, Quiet
from tests.support.management import RECOVERY
from tests.support.required import Site

TARGETS = {
    "command": {"command": {"argv": ["pay"]}},
    "task": {"call": {"task": "pay"}},
    "pod": {"pod": {"image": "pay:1"}},
    "remote": {"remote": {"endpoint": "bank"}},
}
BANK = {"namespace": "demo", "name": "bank", "url": "https://bank.example", "sign_with": []}
STATEMENT = dict.fromkeys(("attester", "statement", "evidence"), "checked")
EXCLUDED = {"permanent": True, "retry_excluded": True}


def declared(idempotent):
    return {} if idempotent is None else {"idempotent": idempotent}


def payout(idempotent, kind="task", **settings):
    """Return a required schedule with three attempts, which is due every minute unless it runs `after` another."""
    trigger = {} if "after" in settings else {"cron": "* * * * *"}
    base = {"namespace": "demo", "name": "payout", "required": True, "retry": {"attempts": 3}}
    return base | trigger | TARGETS[kind] | declared(idempotent) | settings


class Payouts(Site):
    """A site with one run in focus, `run_id`. `events` collects the kinds of event that rules would be notified of."""

    def __init__(self):
        super().__init__()
        self.run_id, self.events = None, []
        commit = self.live.commit

        def recording(op):
            result = commit(op)
            self.events += [each.kind for each in result.news]
            return result

        self.live.commit = recording

    @property
    def attempts(self):
        return queries.attempts(self.db, self.run_id)

    @property
    def states(self):
        return (queries.run(self.db, self.run_id).state.value, *(each.state.value for each in self.attempts))

    async def define(self, *schedules, **more):
        return await self.apply(*schedules, endpoints=[BANK], **more)

    async def show(self):
        return await self.get(f"/v1/runs/{self.run_id}")

    def claim(self):
        """Wait for the backoff, and claim the next attempt."""
        run = queries.run(self.db, self.run_id)
        self.clock.now_ms = max(self.clock.now_ms, run.not_before_ms)
        n = next_attempt_number(queries.head(self.db), run, self.attempts)
        return self.live.commit(ClaimOp(self.run_id, n, "w1", "a", "l1", ("default",), host="h1"))

    def admit(self, idempotent=UNSET, earlier=UNSET):
        binding = binding_of(queries.head(self.db), queries.run(self.db, self.run_id), self.attempts[-1])
        return self.live.commit(AdmitOp("w1", binding, "x", earlier=earlier, idempotent=idempotent))

    def start(self, idempotent=UNSET):
        assert self.claim().kind == "claimed"
        assert self.admit(idempotent).kind == "granted"

    def report_on(self, n, kind, ledger="l1", **fields):
        report = kind(run_id=self.run_id, attempt=n, incarnation="a", ledger=ledger, **fields)
        return self.live.commit(ReportOp("w1", report))

    def fails(self, reason="raised", **fields):
        return self.report(self.run_id, Finish, succeeded=False, reason=reason, ended_ms=self.clock.now_ms, **fields)

    def is_cut_off(self, **fields):
        return self.fails("timeout", failure_kind="cut_off", **fields)

    def is_interrupted(self):
        return self.report(self.run_id, Quiet, interrupted=Interruption("succeeded", self.clock.now_ms))

    def exits(self):
        return self.report(self.run_id, CannotTell, process_exited=True)

    def lose(self):
        self.live.commit(LoseOp(self.run_id, self.attempts[-1].n, "worker_out_of_contact"))
        self.clock.now_ms += 120_000  # the permit has expired

    async def attest(self):
        row = {"run_id": self.run_id, "attempt": self.attempts[-1].n, "row_revision": self.attempts[-1].revision}
        return await self.post("/v1/attest", row | STATEMENT, principal=RECOVERY)


async def started(idempotent, kind="task", **settings):
    """Return a site whose first occurrence has its permit."""
    site = Payouts()
    await site.define(payout(idempotent, kind, **settings))
    site.run_id = site.due(1)
    site.start()
    return site
