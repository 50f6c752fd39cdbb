"""Checks API responses against each other and against the final checkpoint."""

import json
import sqlite3
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from fencepost.cluster.http.listener import Reply
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.management.api.replies import STALE
from tests.explore.simulate.client_history import Observation
from tests.explore.simulate.guests import UNAUTHORIZED

if TYPE_CHECKING:
    from tests.explore.simulate.world import World

NOT_FOUND = 404
NOT_PROPOSED = (
    "upgrade_pending",
    "disks_low",
    "clock_stepped",
    "unsafe_edit",
    "repeats_manual_run",
    "partly_done",
    "max_runs",
)
"""409s that precede a proposal, and so are not stored (docs/reference/http-api.md, "Idempotency keys")."""
FUTURE_KEY = "Idempotency-Key is dated over an hour in the future"
"""A 400 that precedes a proposal too. The same key is accepted once cluster time has caught up."""
STORED_HINT = " This refusal is stored under the request's key; use a new key to try again."


@dataclass
class Mutation:
    """One mutation, identified by its idempotency key, and all its definite responses.

    Attributes:
        uncertain: some request got no response or an unknown outcome.
    """

    who: str
    path: str
    key: str
    body: dict[str, Any]
    called_s: float
    responses: list[dict[str, Any]] = field(default_factory=list)
    answered_s: float | None = None
    uncertain: bool = False


def _is_refused_as_missing(db: sqlite3.Connection, mutation: Mutation) -> bool:
    """A hidden run must look like a missing one, whose 404 is stored (docs/reference/http-api.md, "Idempotency keys")."""
    _, result = queries.stored_result(db, mutation.key)
    return (result.kind, result.reason) == ("refused", "no_such_run")


def _without_advice(value: Any) -> Any:
    """Remove the suggested commands, which a retry gets afresh (docs/reference/http-api.md, "Idempotency keys")."""
    if isinstance(value, list):
        return [_without_advice(each) for each in value]
    if isinstance(value, dict):
        advice = {"action", "actions", "needs_single_rerun"}
        return {key: _without_advice(each) for key, each in value.items() if key not in advice}
    return value


class ResponseChecker:
    """Records every mutation and response, and reports violations to the world's checker."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.changes: list[Mutation] = []
        self._by_key: dict[str, Mutation] = {}
        self.spent: set[str] = set()  # keys lost in a restore; they must not take effect again
        self._expired: set[str] = set()  # keys whose retention had passed at a restore

    def restored(self, db: sqlite3.Connection) -> None:
        """Mark as spent the keys that the restored checkpoint lacks, and note those that are too old to be kept."""
        kept = dict(db.execute("SELECT key, kept_from_ms FROM operations"))
        self.spent |= self._by_key.keys() - kept.keys()
        oldest_ms = queries.head(db).now_ms - 1000 * self._world.timing.owner.operation_kept_s
        self._expired |= {key for key, kept_from_ms in kept.items() if kept_from_ms < oldest_ms}

    def record_request(self, who: str, path: str, key: str, body: dict[str, Any]) -> Mutation:
        """Record and return a mutation that is about to be sent."""
        self._world.note("ask", who=who, path=path, body=body, key=key)
        mutation = Mutation(who, path, key, body, self._world.loop.now_s)
        self.changes.append(mutation)
        self._by_key[key] = mutation
        return mutation

    def mutation(self, key: str) -> Mutation:
        """Return a recorded mutation by its idempotency key."""
        return self._by_key[key]

    def requested_at_s(self, key: str) -> float:
        """Return the virtual time of a mutation's first request."""
        return self._by_key[key].called_s

    def record_response(self, mutation: Mutation, voter: str, reply: Reply | None, *, was_spent: bool = True) -> None:
        """Record a response, or None if lost. Check that retries agree and that spent keys are refused.

        Unless the key `was_spent` when the request was sent, the response is from a voter that the restore ended.
        """
        if reply is None:
            mutation.uncertain = True
            return
        if reply.status == UNAUTHORIZED:  # not done; only a guest's credential may have yet to reach a voter
            self._world.checker.expect(mutation.who.startswith("guest"), f"{voter} does not know {mutation.who}")
            return
        document = json.loads(reply.body)
        self._world.note("told", voter=voter, status=reply.status, key=mutation.key, form=document)
        # After a restore, the API asks for the same request and key later. `check` requires that the key stays unused.
        is_deferred = document.get("code") == "still_alive" and "retry_after_s" in document
        is_unproposed = document.get("code") in NOT_PROPOSED or document.get("detail", "").startswith(FUTURE_KEY)
        if reply.status in {503, 429} or is_unproposed or is_deferred:
            mutation.uncertain = mutation.uncertain or document["certainty"] == "unknown"
            return
        if document.pop("again", False) and "detail" in document:
            document["detail"] = document["detail"].removesuffix(STORED_HINT)  # `again`, in words
        for name in ("warnings", "definition_notes"):
            document.pop(name, None)  # a retry gets fresh ones (docs/reference/http-api.md, "Idempotency keys")
        document = _without_advice(document)
        document.get("cautions", []).sort(key=json.dumps)  # a retry lists the stored ones first
        if mutation.key in self.spent:
            self._world.checker.expect(
                "status" in document or not was_spent,
                f"{mutation.key} is done again after a restore: {document}",
            )
            return
        if mutation.responses and mutation.responses[0] != document:
            self._world.checker.report(f"{mutation.key} was answered {mutation.responses[0]} and then {document}")
        if mutation.answered_s is None:
            mutation.answered_s = self._world.loop.now_s
            self._record_observation(mutation, document)
        mutation.responses.append(document)

    def reported(self, item: dict[str, Any], answer: dict[str, Any]) -> None:
        """Check that a worker's report that was answered `recorded` is reflected in the attempt's row."""
        key = (item["run_id"], item["attempt"])
        row = self._world.checker.rows.attempts.get(key, {})
        if answer["kind"] != "recorded":
            return
        state = row.get("state")
        is_lost = row.get("reason") == "no_answer"  # a delivery attempt, which is then Failed or Cancelled
        fits = {
            "finish": state in {"Succeeded", "Failed"}
            or (state, item.get("failure_kind")) == ("Quiesced", "cut_off")  # `rules.py` requires `false` for this
            or (state == "Cancelled" and row["adopted_from"] and not item.get("succeeded")),
            "confirm_stopped": state == "Cancelled",
            "forfeit": state == "Cancelled" or row.get("reason") == "not_consumed",
            "accept": row.get("execution_id") == item.get("execution_id"),
            "hand_over": row.get("handed_by") == item.get("by"),
            # A cancellation later in the same command moves an Unknown attempt on.
            "quiet": state in {"Unknown", "Cancelled", "Quiesced"}
            or is_lost
            or (state, row.get("last_word")) == ("Cancelling", "gone"),
            # Proof of exit may arrive in the same message and resolve the attempt, including a pending stop.
            "cannot_tell": state in {"Unknown", "Cancelling", "Quiesced"}
            or is_lost
            or (state == "Cancelled" and row.get("cancelling_ms") is not None)
            or row.get("reason") == "proved_quiet",
        }
        self._world.checker.expect(fits[item["kind"]], f"{item['kind']} of {key} was recorded: {row}")

    def record_read(self, who: str, path: str, document: Any, called_s: float, reply: Reply) -> None:
        """Check a read's namespace scope. Unless marked stale, record it for the forecast and linearizability checks."""
        self._world.checker.check_visibility(who, reply.body.decode())
        if STALE in reply.headers:
            return
        if path.startswith("/v1/next"):
            self._world.checker.views.record_forecast(path, document, called_s)
        if path.startswith("/v1/runs/"):
            revision = max((each["row_revision"] for each in document["attempts"]), default=0)
            observation = Observation(state=document["state"], revision=revision)
            self._world.checker.linear.record_observation(document["run_id"], called_s, observation)

    def _record_observation(self, mutation: Mutation, document: dict[str, Any]) -> None:
        """Add what the first response to a cancel or trigger reveals about its run to the client history."""
        record = self._world.checker.linear.record_observation
        if mutation.path == "/v1/cancel" and "status" not in document:
            record(mutation.body["run_id"], mutation.called_s, Observation(cancelled=True))
        elif mutation.path == "/v1/cancel" and document.get("reason") == "terminal":
            record(mutation.body["run_id"], mutation.called_s, Observation(state=document["state"]))
        elif mutation.path == "/v1/trigger" and "run_id" in document:
            record(document["run_id"], mutation.called_s, Observation())

    def check(self, name: str, db: sqlite3.Connection) -> None:
        """Check a voter's final tables: acknowledged mutations are stored, and those reported as not done are absent."""
        expect = self._world.checker.expect
        kept = {key for (key,) in db.execute("SELECT key FROM operations")}
        for mutation in self.changes:
            is_stored = mutation.key in kept
            if mutation.key in self.spent:
                expect(not is_stored, f"{name} has done again what was asked for before a restore: {mutation}")
            elif self._is_out_of_scope(mutation):
                is_harmless = not is_stored or _is_refused_as_missing(db, mutation)
                expect(is_harmless, f"{name} has done what is beyond a credential: {mutation}")
            elif mutation.responses and mutation.responses[0].get("status", 200) in {200, 404, 409, 422}:
                forgotten = mutation.responses[0].get("reason") in {"key_too_old", "key_reused", "key_before_restore"}
                # A scoped credential's request for a missing run is refused before it reaches the checkpoint.
                no_run = (
                    mutation.responses[0].get("status") == NOT_FOUND and self._world.scope_of(mutation.who) is not None
                )
                may_be_absent = forgotten or no_run or mutation.key in self._expired
                expect(is_stored or may_be_absent, f"{name} has forgotten {mutation}")
                self._check_effect(name, db, mutation)
            elif not mutation.responses and not mutation.uncertain:
                expect(not is_stored, f"{name} has done what was answered as not done: {mutation}")

    def _is_out_of_scope(self, mutation: Mutation) -> bool:
        """Return whether a mutation targets a namespace outside its caller's scope."""
        scope, run = (
            self._world.scope_of(mutation.who),
            self._world.checker.rows.runs.get(mutation.body.get("run_id", "")),
        )
        about = mutation.body.get("namespace") if run is None else run["namespace"]
        return scope is not None and about is not None and about not in scope

    def _check_effect(self, name: str, db: sqlite3.Connection, mutation: Mutation) -> None:
        """Check that a successful trigger, cancellation or attestation is visible in a voter's tables."""
        if "status" in mutation.responses[0]:  # a problem: refused
            return
        expect = self._world.checker.expect
        if mutation.path == "/v1/trigger":
            row = db.execute("SELECT 1 FROM runs WHERE trigger_id = ?", (mutation.key,)).fetchone()
            forgotten = mutation.responses[0]["run_id"] in self._world.checker.rows.forgotten
            expect(row or forgotten, f"{name} has no run of the trigger {mutation.key}")
        elif mutation.path == "/v1/cancel":
            row = db.execute(
                "SELECT state, cancelled FROM runs WHERE run_id = ?", (mutation.body["run_id"],)
            ).fetchone()
            taken_back = mutation.body["run_id"] in self._world.checker.causes.reruns
            expect(row is None or row[1] or taken_back, f"{name}: the cancelled {mutation.body} is {row}")
        elif mutation.path == "/v1/attest":
            at = (mutation.body["run_id"], mutation.body["attempt"])
            row = db.execute("SELECT state FROM attempts WHERE run_id = ? AND n = ?", at).fetchone()
            expect(row is None or row[0] == "Quiesced", f"{name}: the attested {at} is {row}")
