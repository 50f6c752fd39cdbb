"""What holds of an attempt's ways beside the invariants, judged by the rows as they change."""

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from tests.explore.simulate.rows import Rows

Key = tuple[str, int]
Row = dict[str, Any]


class AttemptRules:
    """Names what is against a rule."""

    def __init__(self, rows: "Rows") -> None:
        self._rows = rows
        self._attested: set[tuple[str, str]] = set()

    def attempt(self, key: Key, before: Row | None, row: Row) -> None:
        """An attempt's row was written."""
        if before is None:
            self._check_new_attempt(key, row)
        elif before["state"] != row["state"]:
            self._check_transition(key, before, row)

    def retired(self, worker: str, incarnation: str) -> None:
        """A human attested all that a lost life had left."""
        self._attested.add((worker, incarnation))

    def _check_new_attempt(self, key: Key, row: Row) -> None:
        self._expect((row["worker"], row["incarnation"]) not in self._attested, f"{key} is claimed for a retired life")

    def _check_transition(self, key: Key, before: Row, row: Row) -> None:
        was, state = before["state"], row["state"]
        life = (row["worker"], row["incarnation"])
        if state == "Admitted":
            self._expect(life not in self._attested, f"{key} is permitted to a retired life")
        if state == "Quiesced" and row["reason"] == "proved_quiet":
            work = self._rows._world.work_of(key)
            self._expect(work is None or not work.alive, f"{key} is proved quiet, and its work is alive")
            holds = self._rows.runs[key[0]]["on_unknown"] != "prove"
            self._expect(not holds, f"{key} is Quiesced by a proof, and its run waits for a human")
        elif state == "Quiesced":
            fits = was == "Unknown" or (was == "Cancelling" and before["unresolved"])
            self._expect(fits, f"{key} is attested while {was}, its stop may still be confirmed")
        if row["timeout_ms"] is not None:
            self._expect(state not in {"Unknown", "Quiesced"}, f"{key} is a delivery's, and waits for a human")

    def _expect(self, condition: object, message: str) -> None:
        self._rows._expect(condition, message)
