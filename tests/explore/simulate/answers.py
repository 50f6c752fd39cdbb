"""What callers were told, held against what is there later."""

import json
import sqlite3
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from fencepost.cluster.http.listener import Reply
from fencepost.runner.management.api.replies import STALE
from tests.explore.simulate.guests import STRANGER
from tests.explore.simulate.linear import Told

if TYPE_CHECKING:
    from tests.explore.simulate.world import World

NOT_FOUND = 404


@dataclass
class Asked:
    """One change under one key, and all that was answered to it.

    Attributes:
        uncertain: a request of it was lost, or answered as unknown.
    """

    who: str
    path: str
    key: str
    body: dict[str, Any]
    called_s: float
    told: list[dict[str, Any]] = field(default_factory=list)
    answered_s: float | None = None
    uncertain: bool = False
    version: int = 0  # the cluster version at the first request


class Answers:
    """Every change that was asked for."""

    def __init__(self, world: "World") -> None:
        self._world = world
        self.changes: list[Asked] = []
        self._by_key: dict[str, Asked] = {}
        self.spent: set[str] = set()  # keys that a restore has forgotten: whatever they did is done

    def restored(self, db: sqlite3.Connection) -> None:
        """A backup is the next generation: what it does not know of may have been done, and is never done again."""
        kept = {key for (key,) in db.execute("SELECT key FROM operations")}
        self.spent |= self._by_key.keys() - kept

    def asked(self, who: str, path: str, key: str, body: dict[str, Any]) -> Asked:
        """Somebody asks for a change."""
        self._world.note("ask", who=who, path=path, body=body, key=key)
        asked = Asked(who, path, key, body, self._world.loop.now_s)
        asked.version = self._world.checker.version
        self.changes.append(asked)
        self._by_key[key] = asked
        return asked

    def of(self, key: str) -> Asked:
        """Return a change by its key."""
        return self._by_key[key]

    def asked_s(self, key: str) -> float:
        """Return when a change was first asked for."""
        return self._by_key[key].called_s

    def answered(self, asked: Asked, voter: str, reply: Reply | None) -> None:
        """One request of a change was answered, or its reply was lost."""
        if reply is None:
            asked.uncertain = True
            return
        if reply.status == STRANGER:  # certainly not done; only of a guest some voter may not have heard yet
            self._world.checker.expect(asked.who.startswith("guest"), f"{voter} does not know {asked.who}")
            return
        form = json.loads(reply.body)
        self._world.note("told", voter=voter, status=reply.status, key=asked.key, form=form)
        # Version 1 is frozen for rolling upgrades, and cannot store the refusal of a disabled endpoint.
        unstored = (asked.version, asked.path, form.get("code")) == (1, "/v1/redeliver", "conflict")
        if reply.status in {503, 429} or unstored:
            asked.uncertain = asked.uncertain or form["certainty"] == "unknown"
            return
        form.pop("again", None)
        if asked.key in self.spent:
            self._world.checker.expect("status" in form, f"{asked.key} is done again after a restore: {form}")
            return
        if asked.told and asked.told[0] != form:
            self._world.checker.report(f"{asked.key} was answered {asked.told[0]} and then {form}")
        if asked.answered_s is None:
            asked.answered_s = self._world.loop.now_s
            self._decided(asked, form)
        asked.told.append(form)

    def reported(self, item: dict[str, Any], answer: dict[str, Any]) -> None:
        """A worker's report was answered: what is recorded is there."""
        key = (item["run_id"], item["attempt"])
        row = self._world.checker.rows.attempts.get(key, {})
        if answer["kind"] != "recorded":
            return
        state = row.get("state")
        is_lost = row.get("reason") == "no_answer"  # a delivery's try, which is Failed or Cancelled then
        fits = {
            "finish": state in {"Succeeded", "Failed"},
            "confirm_stopped": state == "Cancelled",
            "forfeit": state == "Cancelled" or row.get("reason") == "not_consumed",
            "accept": row.get("execution_id") == item.get("execution_id"),
            "hand_over": row.get("handed_by") == item.get("by"),
            "quiet": state in {"Unknown", "Cancelled", "Quiesced"} or is_lost,
            # The host's proof may come in the same message, and settles what was uncertain: a stop, too, if one was asked for.
            "cannot_tell": state in {"Unknown", "Cancelling", "Quiesced"}
            or is_lost
            or (state == "Cancelled" and row.get("cancelling_ms") is not None)
            or row.get("reason") == "proved_quiet",
        }
        self._world.checker.expect(fits[item["kind"]], f"{item['kind']} of {key} was recorded: {row}")

    def read(self, who: str, path: str, form: Any, called_s: float, reply: Reply) -> None:
        """Something was read; what comes from a voter that could not ask the owner is not linearizable, and says so."""
        self._world.checker.shown(who, reply.body.decode())
        if STALE in reply.headers:
            return
        if path.startswith("/v1/next"):
            self._world.checker.views.foretold(path, form, called_s)
        if path.startswith("/v1/runs/"):
            revision = max((each["row_revision"] for each in form["attempts"]), default=0)
            told = Told(state=form["state"], revision=revision)
            self._world.checker.linear.told(form["run_id"], called_s, told)

    def _decided(self, asked: Asked, form: dict[str, Any]) -> None:
        """The first answer to a cancel or a trigger says something of its run."""
        told = self._world.checker.linear.told
        if asked.path == "/v1/cancel" and "status" not in form:
            told(asked.body["run_id"], asked.called_s, Told(cancelled=True))
        elif asked.path == "/v1/cancel" and form.get("reason") == "terminal":
            told(asked.body["run_id"], asked.called_s, Told(state=form["state"]))
        elif asked.path == "/v1/trigger" and "run_id" in form:
            told(form["run_id"], asked.called_s, Told())

    def check(self, name: str, db: sqlite3.Connection) -> None:
        """Hold one voter's rows, at the end, against all that was told."""
        expect = self._world.checker.expect
        kept = {key for (key,) in db.execute("SELECT key FROM operations")}
        for asked in self.changes:
            there = asked.key in kept
            if asked.key in self.spent:
                expect(not there, f"{name} has done again what was asked for before a restore: {asked}")
            elif self._is_beyond(asked):
                expect(not there, f"{name} has done what is beyond a credential: {asked}")
            elif asked.told and asked.told[0].get("status", 200) in {200, 404, 409, 422}:
                forgotten = asked.told[0].get("reason") in {"key_too_old", "key_reused", "key_before_restore"}
                # A bound credential is refused before the checkpoint is asked if there is no such run.
                no_run = asked.told[0].get("status") == NOT_FOUND and self._world.reach_of(asked.who) is not None
                expect(there or forgotten or no_run, f"{name} has forgotten {asked}")
                self._effect(name, db, asked)
            elif not asked.told and not asked.uncertain:
                expect(not there, f"{name} has done what was answered as not done: {asked}")

    def _is_beyond(self, asked: Asked) -> bool:
        """Whether it was about something beyond the namespaces of whoever asked: there is nothing of it on record."""
        reach, run = self._world.reach_of(asked.who), self._world.checker.rows.runs.get(asked.body.get("run_id", ""))
        about = asked.body.get("namespace") if run is None else run["namespace"]
        return reach is not None and about is not None and about not in reach

    def _effect(self, name: str, db: sqlite3.Connection, asked: Asked) -> None:
        if "status" in asked.told[0]:  # a problem: refused
            return
        expect = self._world.checker.expect
        if asked.path == "/v1/trigger":
            row = db.execute("SELECT 1 FROM runs WHERE trigger_id = ?", (asked.key,)).fetchone()
            forgotten = asked.told[0]["run_id"] in self._world.checker.rows.forgotten
            expect(row or forgotten, f"{name} has no run of the trigger {asked.key}")
        elif asked.path == "/v1/cancel":
            row = db.execute("SELECT state, cancelled FROM runs WHERE run_id = ?", (asked.body["run_id"],)).fetchone()
            taken_back = asked.body["run_id"] in self._world.checker.causes.reruns
            expect(row is None or row[1] or taken_back, f"{name}: the cancelled {asked.body} is {row}")
        elif asked.path == "/v1/attest":
            at = (asked.body["run_id"], asked.body["attempt"])
            row = db.execute("SELECT state FROM attempts WHERE run_id = ? AND n = ?", at).fetchone()
            expect(row is None or row[0] == "Quiesced", f"{name}: the attested {at} is {row}")
