"""Builds each poll's list of held attempts: first all of them, then only changes, in bounded batches."""

from collections.abc import Callable, Container

from fencepost.worker.ledger.ledger import Key, Ledger
from fencepost.worker.ledger.row import LedgerRow, RowState
from fencepost.worker.protocol import MAX_ITEMS, Held


class HeldListing:
    """Tracks rows whose current state the owner has not acknowledged.

    Each poll lists every change since the last acknowledged poll, so it does not matter which polls in between arrived.

    Attributes:
        since: the number of the last acknowledged poll; 0 if the next poll starts a full list.
    """

    def __init__(self, ledger: Ledger, to_entry: Callable[[LedgerRow], Held], live: Container[Key] = ()) -> None:
        """Subscribe to the ledger's changes and begin a full listing. `live` is a view of the attempts with a slot."""
        self._live = live
        self._ledger = ledger
        self._to_entry = to_entry
        self._changed = ledger.subscribe()
        self._due: dict[Key, None] = {}
        self._sent: list[Key] = []  # in the last poll
        self._listed: set[Key] = set()  # rows that the owner may believe are held
        self._unverified: set[Key] = set()  # rows that were listed as such
        self.since = 0
        self.restart()

    def restart(self) -> None:
        """Make the next polls list every unacknowledged attempt again, because the owner may have missed earlier ones."""
        self.since = 0
        self._changed.clear()
        self._sent.clear()
        self._listed.clear()
        self._due = dict.fromkeys((row.binding.run_id, row.binding.attempt) for row in self._ledger.unanswered())

    def add(self, key: Key) -> None:
        """List an offer from now on, because it has got a slot and may get a permit."""
        self._changed.add(key)

    def is_listed(self, key: Key) -> bool:
        """Return whether the owner may believe that an attempt is held."""
        return key in self._listed

    def _held_row(self, key: Key) -> LedgerRow | None:
        """Return a row to list. A waiting offer is left out, or the owner would withhold its run's real claim."""
        row = self._ledger.unanswered_row(key)
        if row is not None and row.offered and row.state is RowState.RESERVED and key not in self._live:
            return None
        return row

    def _note_verified(self) -> None:
        """List work again once it was seen running, which changes nothing in the ledger."""
        for key in tuple(self._unverified):
            row = self._held_row(key)
            if row is None or not self._to_entry(row).unverified:
                self._unverified.remove(key)
                self._changed.add(key)

    def next_entries(self) -> list[Held]:
        """Return the attempts changed since the last acknowledged poll, and remember them for `acknowledge`.

        A listed attempt whose final report was acknowledged has the phase `gone`. At `MAX_ITEMS`, more may remain.
        """
        self._note_verified()
        self._due.update(dict.fromkeys(sorted(self._changed)))
        self._changed.clear()
        self._sent.clear()
        found: list[Held] = []
        for key in tuple(self._due):
            row = self._held_row(key)
            if row is not None:
                entry = self._to_entry(row)
                found.append(entry)
                if entry.unverified:
                    self._unverified.add(key)
                self._listed.add(key)
            elif key in self._listed:
                found.append(Held(*key, phase="gone", observable=False))
            else:
                del self._due[key]
                continue
            self._sent.append(key)
            if len(found) == MAX_ITEMS:
                break
        return found

    def acknowledge(self, number: int) -> None:
        """Record poll `number` as acknowledged, and stop listing its entries unless they have changed since."""
        self.since = number
        for key in self._sent:
            if key not in self._changed:
                del self._due[key]
                if self._held_row(key) is None:
                    self._listed.discard(key)
        self._sent.clear()
