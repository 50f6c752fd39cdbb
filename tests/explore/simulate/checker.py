"""Checks the invariants against an independent history of submissions, responses and applied commands.

It reads replicated rows with plain SQL, and does not rely on the product's interpretation of them.
"""

import re
import sqlite3
from collections import Counter, defaultdict
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec import UNSET

from fencepost.cluster.entry import TABLES_INDEX, Entry
from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.listener import Reply, Request
from fencepost.runner.checkpoint.ops.results import CommandResult
from fencepost.worker.engine.outcome_table import StopCause
from fencepost.worker.protocol import Claim
from tests import promises
from tests.explore.simulate.attestations import AttestationChecker
from tests.explore.simulate.bursts.checker import OfferChecker
from tests.explore.simulate.causes import CauseChecker
from tests.explore.simulate.client_history import ClientHistory
from tests.explore.simulate.crash_rows import CrashTableChecker
from tests.explore.simulate.faults import CORRUPT_COMMAND
from tests.explore.simulate.responses import ResponseChecker
from tests.explore.simulate.rows import Key, Row, Rows
from tests.explore.simulate.upgrades import as_current_version
from tests.explore.simulate.views import ViewChecker

if TYPE_CHECKING:
    from tests.explore.simulate.voter import Voter
    from tests.explore.simulate.world import World

RUN_ID_LENGTH = 36  # characters
_RUN_IDS = re.compile(r"[0-9a-f-]{36}")
_NO_POD = ("pod", "not_started")  # the engine also gives this result for an attempt that never created its pod
MAY_BE_SUBMITTED = frozenset({"Admitted", "Cancelling", "Unknown"})


class Checker:
    """Receives the simulation's events, passes them to the specialized checkers and collects `violations`."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.violations: list[str] = []
        self.digests: dict[int, bytes] = {}
        self.newest_index = 0  # the highest index that any voter has applied
        self.commands: list[bytes] = []
        self.tables: bytes | None = None  # the database at the start of the current generation
        self.rows = Rows(world)
        self.answers = ResponseChecker(world)
        self.crashes = CrashTableChecker(world)
        self.linear = ClientHistory(world)
        self.causes = CauseChecker(world)
        self.views = ViewChecker(world)
        self.offers = OfferChecker(world)
        self.statements = AttestationChecker(world)
        self.stored: dict[str, list[set[Key]]] = defaultdict(list)  # by ledger, what each incarnation wrote
        self.submissions: dict[Key, list[str]] = defaultdict(list)  # hosts whose engine was asked
        self.granted: dict[Key, set[tuple[Any, ...]]] = defaultdict(set)
        self.pruned: set[str] = set()  # runs pruned before a restore, which may have brought them back
        self._completed_after_cancel: set[Key] = set()
        self._utc_offsets_s: dict[tuple[int, str], int] = {}  # by generation and run
        self.stale = 0
        self.beside: Counter[str] = Counter()  # launches that overlapped attested or released jobs, by reason

    def report(self, message: str) -> None:
        """Add a violation to `violations` and the transcript, without raising."""
        self._world.note(f"VIOLATION {message}")
        self.violations.append(message)

    def expect(self, condition: object, message: str) -> None:
        """Report `message` as a violation unless `condition` is true."""
        if not condition:
            self.report(message)

    def report_all(self, subject: object, violations: Iterable[str]) -> None:
        """Report each violation, prefixed with `subject`."""
        for violation in violations:
            self.report(f"{subject}: {violation}")

    def observed_attempt(self, row: Row) -> promises.Attempt:
        """Combine an attempt's row with its observed permits, submissions and job state."""
        key = (row["run_id"], row["n"])
        work, submissions = self._world.work_of(key), len(self.submissions.get(key, ()))
        if work is None:
            how: promises.Work = "refused" if submissions or (row["kind"], row["reason"]) == _NO_POD else "none"
        elif work.alive:
            how = "alive"
        elif work.behaviour.loses_result:
            how = "gone"
        else:
            how = {None: "gone", 0: "succeeded"}.get(work.exit_code, "failed")
        permits = max(len(self.granted.get(key, ())), int(row["token"] is not None))
        claimed = row["n"], row["state"], row["reason"], bool(row["fenced"]), bool(row["released"])
        return promises.Attempt(*claimed, permits, submissions, how, key in self.statements.vouched)

    def restored(self, db: sqlite3.Connection, rows: Rows, vouched: dict[Key, str]) -> None:
        """Rewind the checkers to a restored backup, keeping the history of permits and submissions.

        Args:
            db: the tables, before any voter has them.
            rows: as they were when the backup was taken.
            vouched: the attested attempts at that time.
        """
        self.pruned |= self.rows.forgotten
        newest_token, self.rows = self.rows.newest_token, rows
        self.digests, self.newest_index, self.commands, self.tables = {}, TABLES_INDEX, [], db.serialize()
        self.statements.vouched, self.views = vouched, ViewChecker(self._world)
        self.rows.restored(db, newest_token)
        self.linear.record_changes(set(self.rows.runs))
        self.answers.restored(db)
        self.crashes.restored()

    def _is_earlier_generation(self, claim: Claim) -> bool:
        return claim.binding.generation < self.rows.head.get("generation", 1)

    # ---- engines

    def submitted(self, host: str, claim: Claim, token: int) -> None:
        """Record a submission to an engine, and check its scope, permit, command and uniqueness."""
        key = (claim.binding.run_id, claim.binding.attempt)
        self._world.note("submit", host=host, run=key)
        self.report_all(
            f"{key} on {host}",
            promises.check_scope(self._world.scope_of(claim.binding.worker), [claim.binding.namespace]),
        )
        self.submissions[key].append(host)
        self._world.bank.submitted(claim)
        self._check_local_time(claim)
        is_consumed = any(key in process.disk.consumed for process in self._world.live_workers.values())
        self.expect(is_consumed, f"{key} is submitted before it is consumed on disk")
        if self._is_earlier_generation(claim):  # its row may be lost, so check only that it launches once
            once = len(self.submissions[key]) == len(self.granted[key]) == 1
            self.expect(once, f"{key} is submitted to {self.submissions[key]} with {self.granted[key]}")
            return
        self.expect(CORRUPT_COMMAND not in getattr(claim.target, "argv", ()), f"{key} runs a command that nobody wrote")
        row = self.rows.attempts.get(key, {})
        self.expect(row.get("token") == token, f"{key} is submitted with token {token}: {row}")
        if row:
            self.report_all(f"{key} on {self.submissions[key]}", promises.check_attempt(self.observed_attempt(row)))
        self._check_may_start(key, row)
        self.crashes.submitted(key)

    def _check_local_time(self, claim: Claim) -> None:
        """Check that no two launches of a run have different local times."""
        run = (claim.binding.generation, claim.binding.run_id)  # a restore may lose an edit of the zone
        if claim.utc_offset_s is not UNSET:
            first_s = self._utc_offsets_s.setdefault(run, claim.utc_offset_s)
            self.expect(claim.utc_offset_s == first_s, f"{run} had UTC offset {first_s}, and now {claim.utc_offset_s}")

    def started(self, key: Key) -> None:
        """Check that the attempt's state and its schedule's overlap limit allow a job that has just started."""
        if self.is_forgotten(key):
            return
        self._check_may_start(key, self.rows.attempts.get(key, {}))
        run = self.rows.runs[key[0]]
        if run["apart"]:
            return
        alive = Counter([key[0]])
        for other in self._world.running_jobs():
            if self.is_forgotten(other.key):
                continue
            its_run = self.rows.runs[other.key[0]]
            if other.key == key or its_run["apart"] or its_run["schedule_id"] != run["schedule_id"]:
                continue
            if not self.observed_attempt(self.rows.attempts[other.key]).counts:
                of = "the same run" if other.key[0] == key[0] else "the same schedule"
                self.beside[f"{of}, attested {self.statements.vouched.get(other.key, 'by nobody: released')}"] += 1
                continue
            alive[other.key[0]] += 1
            let = run["beside"] or its_run["beside"]
            self.expect(let, f"{key} starts beside {other.key} of the same schedule")
        self.report_all(
            f"{key} starts", promises.check_overlap(alive, self.rows.overlaps.highest_limit[run["schedule_id"]])
        )

    def is_forgotten(self, key: Key) -> bool:
        """Return whether a restore lost an attempt or left only a placeholder for it."""
        return key not in self.rows.attempts or self.rows.attempts[key]["reason"] == "restored"

    def _check_may_start(self, key: Key, row: Row) -> None:
        """Report a violation unless the attempt's state allows a launch."""
        state = row.get("state")
        is_gated_pod = (state, row.get("kind")) == ("Accepted", "pod")
        self.expect(
            state in MAY_BE_SUBMITTED or is_gated_pod, f"{key} starts, its attempt is {state} ({row.get('reason')})"
        )

    # ---- answers

    def admission_answered(self, voter: Voter, principal: Principal, call: Request, reply: Reply) -> None:
        """Record a successful response to a worker, and check its permits, fences and acknowledgements against the rows."""
        if reply.status != 200:
            return
        if call.path == "/v1/poll":
            polled, seen = msgspec.json.decode(reply.body), msgspec.json.decode(call.body).get("witnessed") or {}
            self.expect(not polled["rollback"] and "proof" not in seen, f"false alarm of a rollback: {seen}")
            self.crashes.polled(polled, reply)
            return
        message, response = msgspec.json.decode(call.body), msgspec.json.decode(reply.body)
        self.offers.answered(principal.name, message, response)
        asked, answers = (each["items"] + each.get("permits", []) for each in (message, response))
        for item, answer in zip(asked, answers, strict=True):
            if "binding" not in item:
                self.answers.reported(item, answer)
                if answer["kind"] in {"recorded", "evidence"}:
                    self.statements.reported(item)
                self.crashes.reported(item, answer, reply)
                continue
            key = (item["binding"]["run_id"], item["binding"]["attempt"])
            row = self.rows.attempts.get(key, {})
            if "reservation" in item:
                self.crashes.on_permit_answered(key, item["reservation"], answer, reply)
            if answer["kind"] == "granted":
                self.granted[key].add((answer["token"], item["reservation"], principal.name))
                if row:
                    self.report_all(
                        f"{key} granted to {self.granted[key]}", promises.check_attempt(self.observed_attempt(row))
                    )
                self.expect(row.get("token") == answer["token"], f"{voter.name} grants {key}: {row}")
            if answer["kind"] == "fenced":
                self.expect(row.get("fenced"), f"{voter.name} answers that {key} is fenced: {row}")

    # ---- what voters apply

    def applied(self, voter: Voter, entry: Entry, result: object) -> None:
        """Compare a voter's digest at an applied entry. If it is the first to apply it, record and check the command."""
        self.report_all(
            "voters", promises.check_digests(self.digests, voter.name, entry.index, voter.checkpoint.digest)
        )
        if entry.index <= self.newest_index:
            return
        self.newest_index = entry.index
        if isinstance(result, CommandResult):
            self.commands.append(as_current_version(entry.command[1:]))
            self._check_command(voter, msgspec.msgpack.decode(entry.command[1:]), msgspec.to_builtins(result))

    def _check_command(self, voter: Voter, command: dict[str, Any], result: dict[str, Any]) -> None:
        """Check a command's compare-and-set verdict, and pass its changed rows and results to the other checkers."""
        head = self.rows.head
        fits = (command["expect_epoch"], command["expect_revision"]) == (head["epoch"], head["revision"])
        self.expect(fits == (result["verdict"] == "applied"), f"{result['verdict']}: {command} on {head}")
        before = dict(head)
        self.crashes.command(command, result, before)
        results = result.get("results", ())
        changed = [name for each in results for name in each.get("changed", ())]
        self.rows.claimed = {
            (op["run_id"], op["attempt"])
            for op, each in zip(command["ops"] if fits else (), results, strict=True)
            if each["kind"] == "claimed"
        }
        self.rows.observe_command(voter.checkpoint._db._db, changed)  # bypass crash injection
        self.offers.command_applied()
        prunes = [op["type"] == "prune" for op in command["ops"]]
        if fits and any(prunes):
            others = (each for each, is_prune in zip(result["results"], prunes, strict=True) if not is_prune)
            moved = {name[4:] for each in others for name in each.get("changed", ()) if name.startswith("run:")}
            self.rows.observe_prune(voter.checkpoint._db._db, moved)
        for op, each in zip(command["ops"] if fits else (), results, strict=True):
            self.statements.check_operation(op, each)
            self._check_scope(op, each)
            self._check_rerun(op, each)
        self.linear.record_changes(
            {name.partition(":")[2][:RUN_ID_LENGTH] for name in changed if name[:3] in {"run", "att"}}
        )
        grown = self.rows.head["revision"] - before["revision"]
        self.expect(grown == (1 if fits else 0), f"the revision grows by {grown} with a command that is {result}")
        self.expect(fits or self.rows.head == before, f"a command of a stale owner changed {before}")
        self.stale += not fits

    def _check_rerun(self, op: Row, result: Row) -> None:
        """Check that work which is known to have completed is rerun only with `--succeeded`."""
        if op["type"] == "rerun" and result["kind"] == "done" and not result.get("again"):
            self._world.bank.requested(op["run_id"])
            completed = any(
                row["state"] == "Succeeded"
                or (row["state"] == "Cancelled" and (row["run_id"], row["n"]) in self._completed_after_cancel)
                for row in self.rows.attempts_of(op["run_id"])
            )
            found = promises.check_repeat(completed=completed, retry=False, rerun=True, overridden=op["succeeded"])
            self.report_all(f"rerun of {op['run_id']}", found)

    def _check_scope(self, op: Row, result: Row) -> None:
        """Check that an operation changed only rows in its caller's namespaces."""
        if op["type"] == "adopt" and result["kind"] == "recorded":
            namespace = self.rows.runs[op["run_id"]]["namespace"]
            self.report_all(op["worker"], promises.check_scope(self._world.scope_of(op["worker"]), [namespace]))
        if "operation" in op:
            who = op["operation"]["principal"]
            touched = [self._namespace(name) for name in result.get("changed", ()) if name[:9] != "operation"]
            self.report_all(f"{op['type']} of {who}", promises.check_scope(self._world.scope_of(who), touched))

    def check_visibility(self, who: str, text: str) -> None:
        """Check that every run ID in a response is within the caller's namespaces."""
        named = [self.rows.runs[each]["namespace"] for each in set(_RUN_IDS.findall(text)) & self.rows.runs.keys()]
        self.report_all(f"shown to {who}", promises.check_scope(self._world.scope_of(who), named))

    def _namespace(self, name: str) -> str | None:
        """Return the namespace of a changed row, named KIND:KEY, or None if it has none."""
        kind, _, key = name.partition(":")
        if kind in {"schedule", "skip"}:
            return self.rows.schedules[key.partition(".")[0]]["namespace"]
        return self.rows.runs[key[:RUN_ID_LENGTH]]["namespace"] if kind in {"run", "attempt"} else None

    def attempt_moved(self, key: Key, before: Row | None, row: Row) -> None:
        """Check an attempt's new state against its job and the crash table, and fire matching state triggers."""
        state, reason = row["state"], row["reason"]
        work = self._world.work_of(key)
        if state == "Failed" and reason == "exit":
            fits = work is not None and work.exit_code == row["exit_code"] != 0
            self.expect(fits, f"{key} is Failed with {row['exit_code']}, its work {work}")
        elif state == "Failed" and reason in {"refused", "not_started"}:
            self.expect(work is None, f"{key} is refused and yet ran: {work}")
        if state == "Failed" and work and row["adopted_from"]:
            self.expect(work.cause is not StopCause.CANCEL, f"{key} is Failed, but a cancellation stopped it")
        if work is not None:
            warns = reason not in {"stopped_early", "not_started", "not_consumed"}
            is_done = work.completed and work.behaviour.reception is None  # a response may be lost or late
            self.report_all(
                key, promises.check_completion(state, completed=work.completed, returned=is_done, warns=warns)
            )
            if state == "Cancelled" and is_done and work.reported and reason != "proved_quiet":
                self._completed_after_cancel.add(key)
        self.crashes.attempt_moved(key, before, row)
        self.offers.attempt_moved(key, before, row)
        self._world.attempt_moved(state, row["worker"])

    def run_moved(self, run_id: str, before: Row | None, row: Row) -> None:
        """Check a run's new state against its attempts and their jobs."""
        attempts = [self.observed_attempt(each) for each in self.rows.attempts_of(run_id)]
        run = promises.Run(
            row["state"],
            bool(row["cancelled"]),
            row["reopened_after"],
            row["attempts_allowed"],
            row["endpoint"] is not None,
            row["on_unknown"] == "release",
            run_id in self.rows.idempotent,
        )
        self.report_all(run_id, promises.check_run(run, attempts))
        self.report_all(run_id, promises.check_run_work(run.state, attempts))
        self.crashes.run_moved(run_id, before, row)

    # ---- the end

    def check_final_state(self) -> None:
        """Once settled, check every voter's tables, the ledgers, the deliveries and linearizability."""
        for name, voter in self._world.live_voters.items():
            self.expect(voter.checkpoint.applied_index == self.newest_index, f"{name} has not applied everything")
            if voter.checkpoint.entries_in_trial:  # not settled, which has already been reported
                continue
            voter.node._replica.read(lambda db, name=name: self._check_tables(name, db))
        for process in self._world.live_workers.values():
            for key in [each for each in self.submissions if each[0] not in self.rows.forgotten | self.pruned]:
                row, stored = self.rows.attempts.get(key, {}), self.stored[process.ledger.id]
                # The former holder may report the result before a lost adoption reply is repeated.
                never_had = row.get("adopted_from") and not any(key in each for each in stored)
                if row.get("ledger") == process.ledger.id and not never_had:
                    self.expect(process.ledger.row(*key), f"{process.host_name} has forgotten {key}, voters have not")
        self.crashes.check_final_state()
        self._world.receivers.check()
        self.report_all("clients", self.linear.violations())

    def _check_tables(self, name: str, db: Any) -> None:
        """Check one voter's occurrences, operations, attempts and run counts against the history."""
        for fault in (*self.rows.occurrences.check(db), *self.rows.dependencies.check(db)):
            self.report(f"{name}: {fault}")
        self.answers.check(name, db)
        seen = {(run_id, n): state for run_id, n, state in db.execute("SELECT run_id, n, state FROM attempts")}
        forgotten = self.rows.forgotten
        self.expect(seen.keys() == {key for key in self.rows.attempts if key[0] not in forgotten}, f"{name} lacks some")
        for key, state in seen.items():
            self.expect(self.rows.attempts[key]["state"] == state, f"{name} says {key} is {state}")
        there = "SELECT COUNT(scheduled_for_ms) FROM runs WHERE runs.schedule_id = schedules.schedule_id"
        for schedule_id, stored, counted in db.execute(f"SELECT schedule_id, kept_runs, ({there}) FROM schedules"):
            self.expect(stored == counted, f"{name} counts {stored} runs of {schedule_id}: {counted}")
