"""Interpreter for checkpoint scenario files. Each line is one command, followed by its expected result."""

import hashlib
import shlex
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec

from fencepost.runner import schedule_spec
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp, CloseOp, FenceOp, LoseOp, ReportOp
from fencepost.runner.checkpoint.ops.credential_ops import (
    AddCredential,
    JoinCredential,
    RevokeCredential,
    RotateCredential,
)
from fencepost.runner.checkpoint.ops.management_ops import (
    AttestedRow,
    AttestIncarnationOp,
    AttestOp,
    CancelOp,
    Operation,
    Redeliver,
    Rerun,
    SetFrozen,
)
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Backfill, Delete, Prune, SetEnabled, Trigger
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.access import credentials
from fencepost.runner.credentials import principals_by_digest
from fencepost.runner.management.forms.fact_text import evidence_lines
from fencepost.worker.protocol import Accept, AnyReport, Binding, CannotTell, ConfirmStopped, Finish, Forfeit
from tests.support.checkpoint import SCHEDULE, CheckpointDriver, rendered_events, spec

Arguments = dict[str, str]
LIMITS = ("queue_limit", "max_concurrent", "max_runs", "keep")
BACKOFF_UNITS = {"backoff": "ms", "factor": "milli", "max": "ms"}


class ScenarioRunner:
    """Runs a scenario on one checkpoint, naming runs r1, r2, … in order of appearance.

    Each method `do_VERB` executes that verb with the line's arguments and returns the text to compare.
    """

    def __init__(self) -> None:
        self.driver = CheckpointDriver()
        self.runs: list[str] = []
        self.bindings: dict[tuple[str, int], Binding] = {}
        self.verbs: dict[str, Callable[[Arguments], str]] = {
            name.removeprefix("do_"): getattr(self, name) for name in dir(self) if name.startswith("do_")
        }

    def execute(self, line: str) -> str:
        """Execute a line of the form `VERB KEY=VALUE…` and return its output. `now=` first sets the clock."""
        verb, *fields = shlex.split(line)
        args = dict(each.split("=", 1) for each in fields)
        self.driver.now_ms = int(args.pop("now", self.driver.now_ms))
        return self.verbs[verb](args)

    def do_acquire(self, args: Arguments) -> str:
        self.driver.acquire(args["voter"])
        return f"done epoch={self.driver.epoch}"

    def do_apply(self, args: Arguments) -> str:
        codes = tuple(int(code) for code in args["codes"].split(",")) if "codes" in args else None
        backoff = {f"{name}_{unit}": int(args[name]) for name, unit in BACKOFF_UNITS.items() if name in args}
        retry = schedule_spec.Retry(attempts=int(args.get("attempts", 1)), on_exit_codes=codes, **backoff)
        trigger = schedule_spec.Every(interval_s=int(args.get("every", 1)))
        chosen = {"pool": args.get("pool", "default"), "overlap": args.get("overlap", "skip")}
        chosen["on_unknown"] = args.get("on_unknown", "hold")
        durations = {"retention": "retention_s", "deadline": "deadline_s"}
        kept: dict[str, Any] = {durations[word]: int(args[word]) for word in durations if word in args}
        kept |= {word: int(args[word]) for word in LIMITS if word in args}
        kept["catch_up"] = schedule_spec.CatchUp(
            policy=args.get("catch_up", "latest"), window_s=int(args.get("window", 3_600))
        )
        schedule = spec(args.get("name", "tick"), retry=retry, trigger=trigger, **chosen, **kept)
        sent = Apply(operation=self._operation(args), pools=(), schedules=(schedule,))
        result = self.driver.do(sent)
        return self._format_result(result, *(each["outcome"] for each in result.detail.get("schedules", ())))

    def do_materialise(self, args: Arguments) -> str:
        due = (int(each) for each in args.get("due", "").split(",") if each)
        missed = tuple(self._parse_missed(each) for each in args.get("missed", "").split(",") if each)
        planned = {"missed": missed, "caught_up": int(args.get("caught_up", 0))}
        result = self.driver.materialise(*due, name=args.get("name", "tick"), **planned)
        made = self._register_runs(result)
        full = [f"queue_full={n}" for key, n in result.detail.items() if key == "queue_full"]
        return "\n".join([self._format_result(result, f"overlap={result.detail.get('overlap', 0)}", *full), *made])

    def do_backfill(self, args: Arguments) -> str:
        schedule = queries.schedule_named(self.driver.db, "demo", "tick")
        assert schedule is not None
        instants = tuple(int(each) for each in args["due"].split(","))
        revision = schedule.definition_revision - int(args.get("behind", 0))
        result = self.driver.do(Backfill(self._operation(args), "demo", "tick", revision, instants))
        left = [f"left {each['scheduled_for']} {each['why']}" for each in result.detail.get("left", ())]
        return "\n".join([self._format_result(result), *self._register_runs(result), *left])

    def do_trigger(self, args: Arguments) -> str:
        concurrent = args.get("overlap") == "allow"
        result = self.driver.do(Trigger(self._operation(args), "demo", "tick", concurrent))
        run_id = result.detail.get("run_id")
        if run_id is not None and run_id not in self.runs:
            self.runs.append(run_id)
        return self._format_result(result, *([self._run_line(run_id)] if run_id else []))

    def do_delete(self, args: Arguments) -> str:
        result = self.driver.do(Delete(operation=self._operation(args), namespace="demo", name="tick"))
        return self._format_result(result, f"open_runs={result.detail['open_runs']}")

    def do_prune(self, args: Arguments) -> str:
        before_ms = int(args.get("before", self.driver.now_ms))
        result = self.driver.do(Prune(SCHEDULE, before_ms, int(args.get("limit", 100))))
        return self._format_result(
            result, *(f"{part}={result.detail[part]}" for part in ("runs", "skips", "pruned_before_ms"))
        )

    def do_disable(self, args: Arguments) -> str:
        return self._format_result(self.driver.do(SetEnabled(self._operation(args), "demo", "tick", enabled=False)))

    def do_claim(self, args: Arguments) -> str:
        run_id, n = self._attempt_key(args)
        result = self.driver.claim(run_id, n, worker=args["worker"])
        if result.kind == "claimed":
            self.bindings[run_id, n] = self.driver.binding(run_id, n)
        return self._format_result(result)

    def do_admit(self, args: Arguments) -> str:
        name, incarnation = args["worker"].split("/")
        changed = {"worker": name, "incarnation": incarnation}
        binding = msgspec.structs.replace(self.bindings[self._attempt_key(args)], **changed)
        return self._format_result(
            self.driver.do(AdmitOp(worker=name, binding=binding, reservation=args["reservation"]))
        )

    def do_fence(self, args: Arguments) -> str:
        run_id, n = self._attempt_key(args)
        return self._format_result(self.driver.do(FenceOp(run_id, n, args["why"], args.get("worker"))))

    def do_accept(self, args: Arguments) -> str:
        return self._report(Accept, args, execution_id=args["execution"], started_ms=self.driver.now_ms)

    def do_finish(self, args: Arguments) -> str:
        exit_code = int(args["exit"])
        reason = "exit" if exit_code else None
        result = {"succeeded": not exit_code, "reason": reason, "exit_code": exit_code, "ended_ms": self.driver.now_ms}
        return self._report(Finish, args, **result)

    def do_confirm_stopped(self, args: Arguments) -> str:
        ended = {"exit_code": -15, "ended_ms": self.driver.now_ms}
        return self._report(ConfirmStopped, args, consumed=args.get("consumed", "yes") == "yes", **ended)

    def do_forfeit(self, args: Arguments) -> str:
        return self._report(Forfeit, args)

    def do_cannot_tell(self, args: Arguments) -> str:
        return self._report(CannotTell, args)

    def do_lose(self, args: Arguments) -> str:
        run_id, n = self._attempt_key(args)
        return self._format_result(self.driver.do(LoseOp(run_id, n, args["why"], args.get("evidence", ""))))

    def do_cancel(self, args: Arguments) -> str:
        return self._format_result(self.driver.do(CancelOp(operation=self._operation(args), run_id=self._run_id(args))))

    def do_attest(self, args: Arguments) -> str:
        """Attest an attempt. `behind=N` cites a row revision that is N too old."""
        run_id, n = self._attempt_key(args)
        fields = {part: args.get(part, "") for part in ("attester", "statement", "evidence")}
        read = self.driver.attempt(run_id, n).revision - int(args.get("behind", 0))
        return self._format_result(
            self.driver.do(AttestOp(self._operation(args), run_id, n, row_revision=read, **fields))
        )

    def do_attest_all(self, args: Arguments) -> str:
        """Attest the attempts in `rows=r1.1,…` of one worker incarnation together."""
        worker, incarnation = args["worker"].split("/")
        fields = {part: args.get(part, "") for part in ("attester", "statement", "evidence")}
        named = [each.split(".") for each in args["rows"].split(",")]
        keys = [(self._run_id({"run": name}), int(n)) for name, n in named]
        rows = tuple(AttestedRow(run_id, n, self.driver.attempt(run_id, n).revision) for run_id, n in keys)
        statement = AttestIncarnationOp(self._operation(args), worker, incarnation, **fields, attempts=rows)
        result = self.driver.do(statement)
        listed = result.detail.get("attested", result.detail.get("attempts", ()))
        lines = [
            " ".join([f"r{self.runs.index(row['run_id']) + 1}.{row['attempt']}", row.get("run_state", "")]).rstrip()
            for row in listed
        ]
        return "\n".join([self._format_result(result), *lines])

    def do_freeze(self, args: Arguments) -> str:
        return self._format_result(self.driver.do(SetFrozen(self._operation(args), args.get("off") is None)))

    def do_restore(self, args: Arguments) -> str:
        runs = self.driver.restore(int(args["generation"]))
        return " ".join(f"{state}={n}" for state, n in runs.items()) or "nothing was open"

    def do_rerun(self, args: Arguments) -> str:
        return self._format_result(
            self.driver.do(Rerun(self._operation(args), self._run_id(args), force="force" in args))
        )

    def do_redeliver(self, args: Arguments) -> str:
        redeliver = Redeliver(self._operation(args), self._run_id(args), int(args["until"]))
        return self._format_result(self.driver.do(redeliver))

    def do_invite(self, args: Arguments) -> str:
        """Add a credential, or rotate it if it exists."""
        operation, named = self._operation(args), (args["name"], _digest(args["invitation"]))
        known = credentials.by_name(self.driver.db, args["name"]) is not None
        add = AddCredential(operation, named[0], "worker", None, None, named[1])
        return self._format_result(self.driver.do(RotateCredential(operation, *named, ("worker",)) if known else add))

    def do_join(self, args: Arguments) -> str:
        values = (_digest(args["invitation"]), _digest(args["value"]))
        return self._format_result(
            self.driver.do(JoinCredential(self._operation(args), *values, args.get("host", "h1")))
        )

    def do_revoke(self, args: Arguments) -> str:
        return self._format_result(
            self.driver.do(RevokeCredential(self._operation(args), args["name"], "older" in args, ("worker",)))
        )

    def do_let_in(self, _: Arguments) -> str:
        """List which of the tokens v1 to v3 currently authenticate."""
        known = principals_by_digest(credentials.list_all(self.driver.db), self.driver.now_ms)
        values = {_digest(value): value for value in ("v1", "v2", "v3")}
        return " ".join(sorted(values[each.hex()] for each in known if each.hex() in values)) or "nobody"

    def do_close(self, args: Arguments) -> str:
        return self._format_result(self.driver.do(CloseOp(run_id=self._run_id(args))))

    def do_stale_owner_admits(self, args: Arguments) -> str:
        """Request a permit under the previous epoch, as a deposed owner's in-flight proposal would."""
        name, _ = args["worker"].split("/")
        admit = AdmitOp(worker=name, binding=self.bindings[self._attempt_key(args)], reservation=args["reservation"])
        result = self.driver.send(admit, epoch=self.driver.epoch - 1)
        return f"{result.verdict} epoch={result.epoch}"

    def do_show(self, args: Arguments) -> str:
        """Describe a run and its attempts, with their evidence."""
        run_id = self._run_id(args)
        lines = [self._run_line(run_id)]
        for attempt in queries.attempts(self.driver.db, run_id):
            flags = {"unresolved": attempt.unresolved, "won": attempt.outran_cancel, "fenced": attempt.fenced}
            marks = [mark for mark, is_set in flags.items() if is_set]
            reason = [] if attempt.reason is None else [attempt.reason]
            lines.append(" ".join([f"  {attempt.n} {attempt.state.value}", *reason, *marks]))
            lines += [f"    {line}" for line in evidence_lines(attempt).splitlines()]
        return "\n".join(lines)

    def do_counts(self, _: Arguments) -> str:
        """List the nonzero run counts by state."""
        return " ".join(f"{state}={n}" for state, n in queries.counts_by_state(self.driver.db).items() if n)

    def do_events(self, args: Arguments) -> str:
        """List a run's audit events, oldest first."""
        lines = []
        for event in reversed(rendered_events(self.driver.db, run_id=self._run_id(args), limit=100)):
            attempt = "run" if event.attempt is None else str(event.attempt)
            why = "" if event.why is None else f" ({event.why})"
            became = "" if event.run_state is None else f", run {event.run_state}"
            states = f"{event.from_state or '-'} -> {event.to_state}{became}"
            lines.append(f"{event.op} by {event.actor}: {attempt} {states}{why}")
            lines += [] if event.evidence is None else [f"  on {event.evidence}"]
        return "\n".join(lines)

    def _report(self, kind: type[AnyReport], args: Arguments, **fields: Any) -> str:
        """Apply a worker's report of type `kind` and return the formatted result."""
        run_id, n = self._attempt_key(args)
        name, incarnation = args["worker"].split("/")
        of = {"run_id": run_id, "attempt": n, "incarnation": incarnation, "ledger": args.get("ledger", f"{name}-disk")}
        report = kind(**of, evidence=args.get("evidence", ""), **fields)
        return self._format_result(self.driver.do(ReportOp(name, report)))

    def _operation(self, args: Arguments) -> Operation:
        """Return a request identity from the arguments `key`, `by` and `body`."""
        return self.driver.operation(args.get("key"), principal=args.get("by", "alice"), digest=args.get("body", "d"))

    @staticmethod
    def _parse_missed(word: str) -> schedule_spec.Missed:
        """Read `first-last*count:reason`."""
        instants, _, rest = word.partition("*")
        count, _, reason = rest.partition(":")
        first, last = instants.split("-")
        known: Any = reason
        return schedule_spec.Missed(int(first), int(last), int(count), known)

    def _register_runs(self, result: OpResult) -> list[str]:
        """Give short names to the runs that an operation created, and return a line for each."""
        self.runs += result.detail.get("runs", ())
        return [self._run_line(run_id) for run_id in result.detail.get("runs", ())]

    def _run_id(self, args: Arguments) -> str:
        """Resolve the argument `run=rN` to a run ID."""
        return self.runs[int(args["run"].removeprefix("r")) - 1]

    def _attempt_key(self, args: Arguments) -> tuple[str, int]:
        return self._run_id(args), int(args.get("attempt", 1))

    def _run_line(self, run_id: str) -> str:
        """Format a run's short name, state, reason and flags."""
        run = self.driver.run(run_id)
        name = f"r{self.runs.index(run_id) + 1}"
        reason = [] if run.reason is None else [run.reason]
        marks = {"slot": run.holds_slot, "beside": run.concurrent, f"caught up by {run.caught_up}": run.caught_up}
        return " ".join([name, run.state.value, *reason, *(mark for mark, holds in marks.items() if holds)])

    @staticmethod
    def _format_result(result: OpResult, *more: str) -> str:
        token = [] if result.token is None else [f"token={result.token & 0xFFFFFFFFFF}"]
        reason = [] if result.reason is None else [result.reason]
        state = [f"state={result.detail['state']}"] if "state" in result.detail and not more else []
        again = ["(again)"] if result.again else []
        return " ".join([result.kind, *reason, *token, *state, *more, *again])


SCENARIO_FILES = sorted((Path(__file__).parents[1] / "runner" / "checkpoint" / "stories").glob("*.txt"))


def run_scenario(text: str) -> str:
    """Run a scenario and return its text with the actual results filled in."""
    runner, blocks = ScenarioRunner(), []
    for block in text.strip().split("\n\n"):
        script = block.split("\n----")[0]
        args = [line for line in script.splitlines() if not line.startswith("#")]
        answers = [runner.execute(line) for line in args]
        blocks.append("\n".join([script, "----", *answers]) if args else script)
    return "\n\n".join(blocks) + "\n"


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()
