"""Checks rules for attempt transitions beyond the numbered invariants."""

from typing import TYPE_CHECKING, Any

from fencepost.worker.engine.outcome_table import StopCause

if TYPE_CHECKING:
    from tests.explore.simulate.rows import Rows

Key = tuple[str, int]
Row = dict[str, Any]


class AttemptRules:
    """Reports violations of the rules on retired incarnations, quiescence and deliveries."""

    def __init__(self, rows: Rows) -> None:
        self._rows = rows
        self._attested: set[tuple[str, str]] = set()

    def attempt(self, key: Key, before: Row | None, row: Row) -> None:
        """Check a write that creates an attempt or changes its state."""
        if before is None:
            self._check_new_attempt(key, row)
        elif before["state"] != row["state"]:
            self._check_transition(key, before, row)

    def retired(self, worker: str, incarnation: str) -> None:
        """Record that a worker incarnation was attested as lost."""
        self._attested.add((worker, incarnation))

    def _check_new_attempt(self, key: Key, row: Row) -> None:
        """Check that an attempt is not claimed for a retired incarnation."""
        self._expect(
            (row["worker"], row["incarnation"]) not in self._attested, f"{key} is claimed for a retired incarnation"
        )

    def _check_transition(self, key: Key, before: Row, row: Row) -> None:
        """Check that a permit or quiescence is justified, and that a delivery never needs manual recovery."""
        was, state = before["state"], row["state"]
        identity = (row["worker"], row["incarnation"])
        if state == "Admitted":
            self._expect(identity not in self._attested, f"{key} is permitted to a retired incarnation")
        if state == "Quiesced" and row["reason"] == "proved_quiet":
            work = self._rows._world.work_of(key)
            self._expect(work is None or not work.alive, f"{key} is proved quiet, and its work is alive")
            holds = self._rows.runs[key[0]]["on_unknown"] != "prove"
            self._expect(not holds, f"{key} is Quiesced by a proof, and its run waits for a human")
        elif state == "Quiesced" and row["reason"] == "process_exited":
            self._check_exit(key)
        elif state == "Quiesced" and row.get("failure_kind") == "cut_off":
            self._check_cut_off(key)
        elif state == "Quiesced" and row["reason"] == "interrupted":
            work = self._rows._world.work_of(key)
            fits = work is not None and (work.alive, work.cause) == (False, StopCause.SHUTDOWN)
            fits = fits and (work.exit_code == 0 or work.behaviour.loses_result)
            fits = fits or self._has_left_process(key)
            self._expect(fits, f"{key} is interrupted, but no shutdown made its work exit with 0 or no result: {work}")
        elif state == "Quiesced":
            fits = was == "Unknown" or (was == "Cancelling" and before["unresolved"])
            self._expect(fits, f"{key} is attested while {was}, its stop may still be confirmed")
        if row["timeout_ms"] is not None:
            self._expect(state not in {"Unknown", "Quiesced"}, f"{key} is a delivery's, and waits for a human")

    def _has_left_process(self, key: Key) -> bool:
        work = self._rows._world.work_of(key)
        return work is not None and work.behaviour.leaves_process and (work.alive, work.exit_code) == (False, 0)

    def _check_exit(self, key: Key) -> None:
        """Check that an exit finishes only idempotent work under `prove`, which never launched or no longer runs."""
        work, run = self._rows._world.work_of(key), self._rows.runs[key[0]]
        self._expect(work is None or not work.alive, f"{key} is Quiesced by an exit, and is running: {work}")
        needs_nobody = run["idempotent"] and run["on_unknown"] == "prove"
        self._expect(needs_nobody, f"{key} is Quiesced by an exit, and its run waits for a human")

    def _check_cut_off(self, key: Key) -> None:
        """Check that a failure is Quiesced only if it is not idempotent, and only after a shutdown or a signal stopped its work."""
        work, run = self._rows._world.work_of(key), self._rows.runs[key[0]]
        fits = work is not None and not work.alive and work.exit_code not in {None, 0}
        fits = fits and (work.cause is not None or work.exit_code < 0)
        self._expect(fits, f"{key} is cut off, but neither a stop request nor a signal made its work fail: {work}")
        is_under_false = False in {
            run["idempotent"],
            self._rows.schedules[run["schedule_id"]]["spec"].get("idempotent"),
        }
        is_default = run["idempotent"] is None
        self._expect(is_under_false or is_default, f"{key} is Quiesced after a failure, and its run may be repeated")

    def _expect(self, condition: object, message: str) -> None:
        self._rows._expect(condition, message)
