"""Mirrors the replicated rows with plain SQL after each command, and checks every change."""

import json
import sqlite3
from typing import TYPE_CHECKING, Any

from tests import promises
from tests.explore.simulate.dependencies import DependencyChecker, upstream_of
from tests.explore.simulate.occurrences import OccurrenceChecker
from tests.explore.simulate.overlaps import OverlapChecker
from tests.explore.simulate.rules import AttemptRules
from tests.promises import ENDED, ENDED_RUN
from tests.support.stored_defaults import STORED_DEFAULTS

if TYPE_CHECKING:
    from tests.explore.simulate.world import World

Key = tuple[str, int]
Row = dict[str, Any]

HOLDING = frozenset({"Claimed", "Admitted", "Accepted", "Cancelling", "Unknown"})
HOLDER = ("worker", "incarnation", "ledger")
BOUND = ("digest", "authority", "epoch")


class Rows:
    """The rows after the newest applied command, including pruned ones. Reports violations to the world's checker."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.attempts: dict[Key, Row] = {}
        self._numbers: dict[str, list[int]] = {}  # of each run's attempts, in order
        self.runs: dict[str, Row] = {}
        self.schedules: dict[str, Row] = {}
        self.pools: dict[str, int] = {}
        self.occurrences = OccurrenceChecker()
        self.dependencies = DependencyChecker()
        self._defined: dict[str, Row] = {}  # schedules before the command
        self._rules = AttemptRules(self)
        self.overlaps = OverlapChecker(self)
        self._created: list[str] = []
        self._launched: list[str] = []
        self.head: Row = {"epoch": 0, "revision": 0}
        self.tokens: dict[int, Key] = {}
        self.forgotten: set[str] = set()  # runs that were pruned
        self.lost: set[str] = set()  # runs that became Unknown while a notification rule was active
        self.idempotent: set[str] = set()  # runs that have stored `true`, even if an edit has since made it `false`
        self.claimed: set[Key] = set()  # by the latest command, which may also have permitted them
        self.newest_token = 0
        self._generation = 1  # before the command
        self._frozen = False  # before the command, and after it
        self._floors: dict[str, int] = {}  # the previous prune time of each schedule that the command changed

    def _expect(self, condition: object, message: str) -> None:
        self._world.checker.expect(condition, message)

    def attempts_of(self, run_id: str) -> list[Row]:
        """Return a run's attempts, oldest first."""
        return [self.attempts[run_id, n] for n in self._numbers.get(run_id, ())]

    def restored(self, db: sqlite3.Connection, newest_token: int) -> None:
        """Observe the rows that a restore changed. Later fencing tokens must exceed `newest_token`."""
        self.newest_token, self.claimed = newest_token, set()
        revision = _fetch_row(db, "SELECT revision FROM head")["revision"]
        changed = [
            f"{kind}:{name}"
            for kind, sql in (
                ("schedule", "SELECT schedule_id FROM schedules"),
                ("attempt", "SELECT run_id || '.' || n FROM attempts"),
                ("run", "SELECT run_id FROM runs"),
            )
            for (name,) in db.execute(f"{sql} WHERE revision = ?", (revision,))
        ]
        self.observe_command(db, changed)

    # ---- commands

    def observe_command(self, db: sqlite3.Connection, changed: list[str]) -> None:
        """Read, store and check the head and each row in `changed`, named KIND:KEY."""
        before = self.head
        self.overlaps.before_command()
        self._created, self._launched, self._floors = [], [], {}
        self._defined = dict(self.schedules)
        self.head = _fetch_row(db, "SELECT * FROM head")
        self._generation = before.get("generation", 1)
        self._frozen = bool(before.get("frozen") and self.head.get("frozen"))
        if self.head["frozen"] and not before.get("frozen"):
            self._world.checker.causes.frozen()
        fresh: dict[str, list[str]] = {}
        for name in changed:
            kind, _, key = name.partition(":")
            fresh.setdefault(kind, []).append(key)
        for name in fresh.get("pool", ()):
            row = _fetch_row(db, "SELECT * FROM pools WHERE name = ?", name)
            self.pools[name] = row["capacity"]
        for schedule_id in dict.fromkeys(fresh.get("schedule", ())):
            self._observe_schedule(
                schedule_id, _fetch_row(db, "SELECT * FROM schedules WHERE schedule_id = ?", schedule_id)
            )
        attempts = [(name.rpartition(".")[0], int(name.rpartition(".")[2])) for name in fresh.get("attempt", ())]
        for key in _in_order_of_permits(attempts, self.claimed):
            self._observe_attempt(key, _fetch_row(db, "SELECT * FROM attempts WHERE run_id = ? AND n = ?", *key))
        for run_id in dict.fromkeys(fresh.get("run", ())):
            self._observe_run(run_id, _fetch_row(db, "SELECT * FROM runs WHERE run_id = ?", run_id))
        planned = [self.runs[run_id] for run_id in self._created if self.runs[run_id]["scheduled_for_ms"] is not None]
        follow = (run for run in planned if upstream_of(self.schedules[run["schedule_id"]]) is not None)
        self._world.checker.report_all(
            "a schedule that runs after another one", self.dependencies.check_new_runs(follow)
        )
        for identity in fresh.get("incarnation", ()):
            worker, _, incarnation = identity.partition("/")
            self._rules.retired(worker, incarnation)
        self.overlaps.after_command(self._created, self._launched)
        for key in dict.fromkeys(attempts):
            self._check_capacity(key)

    def _observe_schedule(self, schedule_id: str, row: Row) -> None:
        """Store a schedule's row, check that its watermark has not moved back, and notify the other checkers."""
        before = self.schedules.get(schedule_id)
        if row:
            row["spec"] = STORED_DEFAULTS | json.loads(row["spec"] or b"{}")
            self.schedules[schedule_id] = row
            self.overlaps.defined(row)
            self.dependencies.defined(before, row, self.head["now_ms"])
            if before is not None:
                self._floors[schedule_id] = before["pruned_before_ms"] or 0
                self._expect(row["watermark_ms"] >= before["watermark_ms"], f"watermark of {schedule_id} goes back")
                self.occurrences.on_watermark_moved(before, row)
                self._world.checker.causes.on_schedule_written(before, row)
                self._world.checker.views.edited(before, row)

    def observe_prune(self, db: sqlite3.Connection, moved: set[str]) -> None:
        """Record pruned runs, and check that each was finished, was past retention and left no attempts behind.

        Args:
            db: after the command.
            moved: runs that the same command also changed, whose final state was never visible.
        """
        kept = {run_id for (run_id,) in db.execute("SELECT run_id FROM runs")}
        gone = sorted(self.runs.keys() - kept - self.forgotten)
        self.forgotten.update(gone)
        for run_id in gone:
            row = self.runs[run_id]
            if run_id not in moved:
                over = self.is_over(row) and row["state"] != "Cancelling"
                self._expect(over, f"run {run_id} is forgotten while {row['state']}")
                self._expect(self._is_prunable(row, moved), f"run {run_id} is forgotten too early: {row}")
                loose = [
                    each["n"]
                    for each in self.attempts_of(run_id)
                    if each["state"] not in ENDED and not each["released"]
                ]
                self._expect(not loose, f"run {run_id} is forgotten, the ends of its attempts {loose} are not known")
        known = {f"{run_id}.{n}" for run_id, n in db.execute("SELECT run_id, n FROM attempts")}
        left = [name for name in known if name.rpartition(".")[0] not in kept]
        self._expect(not left, f"attempts {left[:3]} of forgotten runs are left")

    def _is_prunable(self, row: Row, moved: set[str]) -> bool:
        """Return whether a finished run is past its retention or has at least `keep` newer finished runs."""
        spec = self.schedules[row["schedule_id"]]["spec"]
        if row["ended_ms"] <= self.head["now_ms"] - spec["retention_s"] * 1_000:
            return True
        if row["scheduled_for_ms"] is None or spec.get("keep") is None:
            return False
        newer = [
            each["run_id"]
            for each in self.runs.values()
            if each["schedule_id"] == row["schedule_id"]
            and (each["scheduled_for_ms"] or 0) > row["scheduled_for_ms"]
            and (self.is_over(each) or each["run_id"] in moved)
        ]
        return len(newer) >= spec["keep"]

    # ---- attempts

    def _observe_attempt(self, key: Key, row: Row) -> None:
        """Store an attempt's row, check its binding, permit and transition, and announce a state change."""
        before = self.attempts.get(key)
        if not row:  # pruned
            return
        self.attempts[key] = row
        if before is None:
            self._numbers[key[0]] = sorted((*self._numbers.get(key[0], ()), key[1]))
        self._world.checker.report_all(key, promises.check_attempt(self._world.checker.observed_attempt(row)))
        self._check_permit(key, before, row)
        self._rules.attempt(key, before, row)
        if before is None:
            self._check_new_attempt(key)
        else:
            is_adoption = row["adopted_from"] != before.get("adopted_from") and row["kind"] in {"pod", "remote"}
            same = all(row[column] == before[column] for column in (BOUND if is_adoption else (*HOLDER, *BOUND)))
            self._expect(same, f"attempt {key} is bound anew: {before} to {row}")
            ended = before["state"] in ENDED
            late = before["reason"] == promises.NO_ANSWER and row["state"] == "Succeeded"
            fits = not ended or late or row["state"] == before["state"]
            self._expect(fits, f"ended attempt {key} changes: {before}, {row}")
            moved = row["state"] != before["state"] and row["timeout_ms"] is None
            old = before.get("generation", 1) < self._generation and moved
            fits = not old or row["state"] in {"Unknown", "Cancelling", "Quiesced"}
            self._expect(fits, f"{key} of an earlier generation becomes {row['state']}")
        if before is None or before["state"] != row["state"] or before["unresolved"] != row["unresolved"]:
            why = row["reason"] or ("unresolved" if row["unresolved"] else None)
            self._world.note("attempt", run=key, state=row["state"], why=why)
            self._world.checker.attempt_moved(key, before, row)

    def _check_permit(self, key: Key, before: Row | None, row: Row) -> None:
        """Check that permits and fences are permanent, and record and check any new fencing token."""
        if before is not None:
            had = before["token"]
            self._expect(had is None or had == row["token"], f"the permit of {key} changed: {had}, {row['token']}")
            self._expect(not before["fenced"] or row["fenced"], f"the fence of {key} is gone")
        if row["token"] is not None and (before is None or before["token"] is None):
            token = row["token"]
            self._expect(token not in self.tokens, f"{key} and {self.tokens.get(token)} have one token")
            self._expect(token > self.newest_token, f"the token of {key} is not larger than those before")
            was_claimed = key in self.claimed if before is None else before["state"] == "Claimed"
            self._expect(was_claimed, f"{key} is permitted while {before}")
            self._expect(self._freeze_allows(key), f"{key} is permitted while everything is frozen")
            self.tokens[token], self.newest_token = key, max(token, self.newest_token)

    def _check_new_attempt(self, key: Key) -> None:
        """Check that an attempt was not claimed during a freeze."""
        self._expect(
            self.attempts[key]["state"] != "Claimed" or self._freeze_allows(key), f"{key} is claimed while frozen"
        )

    def _freeze_allows(self, key: Key) -> bool:
        """Return whether an attempt may start: a freeze blocks all but notifications."""
        run = self.runs.get(key[0])
        return not self._frozen or (run is not None and _is_notification(run))

    def _check_capacity(self, key: Key) -> None:
        """Check that a new claim does not exceed its pool's limit."""
        row = self.attempts[key]
        is_notification = self.runs[key[0]]["occurrence"].startswith("notice/")
        self._expect(is_notification or not row["exempt"], f"{key} is exempt from its pool, but is no notification")
        if key in self.claimed and not row["exempt"]:
            pool = row["authority"]
            held = sum(
                each["authority"] == pool and each["state"] in HOLDING and not (each["released"] or each["exempt"])
                for each in self.attempts.values()
            )
            self._expect(held <= self.pools.get(pool, 64), f"{held} attempts hold {pool}: {self.pools.get(pool)}")

    # ---- runs

    def _observe_run(self, run_id: str, row: Row) -> None:
        """Store a run's row, check its creation or transition, and notify the other checkers."""
        before = self.runs.get(run_id)
        if not row:  # pruned
            return
        self.runs[run_id] = row
        if row.get("idempotent"):
            self.idempotent.add(run_id)
        self._world.checker.causes.on_run_written(before, row)
        if before is not None and before["state"] == "Pending" and row["state"] == "Active":
            self._launched.append(run_id)
        if before is None:
            self._created.append(run_id)
            self._expect(
                not self._frozen or row["state"] == "Skipped" or _is_notification(row) or self._is_dependent(row),
                f"{run_id} is made while everything is frozen",
            )
            if row["scheduled_for_ms"] is not None:
                self.occurrences.materialised(row, self._floors.get(row["schedule_id"], 0))
        elif before["state"] in ENDED_RUN and row["state"] != before["state"]:
            if before["state"] == "Skipped" and self._is_dependent(row):
                self._world.checker.causes.reopened(run_id, or_after_ms=row["scheduled_for_ms"])
            else:
                self._world.checker.causes.reopened(run_id)
        if (
            row["state"] == "Succeeded"
            and row["scheduled_for_ms"]
            and (before is None or before["state"] != "Succeeded")
        ):
            self.dependencies.record_success(row, self._defined)
        if (
            row["state"] == "Unknown"
            and (before is None or before["state"] != "Unknown")
            and self._has_notification_rule(row)
        ):
            self.lost.add(run_id)
        if before is None or before["state"] != row["state"]:
            self._world.note("run", run=run_id, state=row["state"], why=row["reason"])
            self._check_overlap(row)
            self._world.checker.run_moved(run_id, before, row)
            self._world.refusals.on_run_moved(run_id, row["state"])

    def _is_dependent(self, run: Row) -> bool:
        return upstream_of(self.schedules[run["schedule_id"]]) is not None

    def _has_notification_rule(self, run: Row) -> bool:
        """Return whether the run's namespace had an active notification rule before this command."""
        return any(
            each["listens"] and each["enabled"] and each["deleted_ms"] is None
            for each in self.schedules.values()
            if each["namespace"] == run["namespace"] and each["definition_revision"] < self.head["revision"]
        )

    def is_over(self, run: Row) -> bool:
        """Return whether a run is finished or all its unfinished attempts are released."""
        if run["state"] not in {"Unknown", "Cancelling"}:  # of thousands of runs, most
            return run["state"] in ENDED_RUN
        return all(each["released"] for each in self.attempts_of(run["run_id"]) if each["state"] not in ENDED)

    def _check_overlap(self, row: Row) -> None:
        """Check that at most one run is using the slot of this run's schedule."""
        if row["beside"] or row["state"] not in {"Active", "Unknown", "Cancelling"}:
            return
        under_way = [
            run["run_id"]
            for run in self.runs.values()
            if run["schedule_id"] == row["schedule_id"]
            and run["state"] not in ENDED_RUN
            and not run["beside"]
            and not any(each["reason"] == "restored" or each["released"] for each in self.attempts_of(run["run_id"]))
            and any(each["n"] > run.get("reopened_after", 0) for each in self.attempts_of(run["run_id"]))
        ]
        self._expect(len(under_way) <= 1, f"{len(under_way)} runs of {row['schedule']} are under way: {under_way}")


def _in_order_of_permits(changes: list[Key], claimed: set[Key]) -> list[Key]:
    """Return each attempt at its first change, or at its second if the first was only its claim."""
    changes = list(changes)
    for key in claimed:
        if changes.count(key) > 1:
            changes.remove(key)
    return list(dict.fromkeys(changes))


def _fetch_row(db: sqlite3.Connection, sql: str, *values: object) -> Row:
    """Return a query's first row by column name, or an empty dictionary."""
    cursor = db.execute(sql, values)
    found = cursor.fetchone()
    return {} if found is None else dict(zip((column[0] for column in cursor.description), found, strict=True))


def _is_notification(run: Row) -> bool:
    return bool(run["occurrence"].startswith("notice/"))
