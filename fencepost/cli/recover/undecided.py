"""Reads the cluster's list of what awaits a decision."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from fencepost.cli.recover.session import PROGRESS_ROWS, Session
from fencepost.client import api
from fencepost.client.lost_hosts import UNKNOWN_PAGE
from fencepost.errors import Failure
from fencepost.models.outstanding.decisions import DecisionForm, LikeJob
from fencepost.models.queries import MAX_ROWS
from fencepost.models.runs import ShowForm, UnknownForm

ITEMS_PER_REQUEST: Final = 10
"""About how many items of the list cost as much as one run's details."""
LIKE_JOBS_PER_ITEM: Final = 10
"""Likewise, how many jobs in an item's `alike` cost as much as an item."""


class Listed(NamedTuple):
    """The work of an item, or with `like`, one of the further jobs for which the item stands."""

    item: DecisionForm
    like: LikeJob | None = None

    @property
    def key(self) -> str:
        return self.like.run_id if self.like else self.item.key

    @property
    def name(self) -> str:
        return f"{self.item.namespace}/job:{self.like.job_id}" if self.like else self.item.name

    @property
    def at(self) -> str:
        return (self.like or self.item).at


def unfold(items: Iterable[DecisionForm]) -> Iterator[Listed]:
    return (Listed(item, like) for item in items for like in (None, *item.alike))


def list_decisions(session: Session, *states: str, brief: bool = False, progress: str = "") -> list[DecisionForm]:
    """Fetch the items in the session's scope that have one of these states, with like jobs folded.

    Args:
        progress: what to call them in progress lines; empty for none.
    """
    scope = session.scope
    call = api.decisions(
        namespace=scope.namespace,
        schedule=scope.schedule,
        state=",".join(states),
        brief=brief,
        fold=True,
        limit=MAX_ROWS,
    )
    listed = unfold(item for page in session.client.read_pages(call) for item in page.value)
    if progress:
        listed = session.report_progress(listed, progress)
    # An item that changes between two pages may appear on both.
    return list({each.key: each.item for each in listed if each.like is None}.values())


def list_unconfirmed(session: Session) -> list[UnknownForm]:
    """Fetch all attempts that can be attested, including those outside the scope."""
    return session.client.read_all(api.unknown(limit=UNKNOWN_PAGE)).value


def find_unconfirmed(session: Session) -> list[UnknownForm]:
    """Fetch the attempts in the scope that need an attestation. A released one does only while its run is listed."""
    rows = [row for row in list_unconfirmed(session) if session.scope.includes(f"{row.namespace}/{row.schedule}")]
    if not any(row.released for row in rows):
        return rows
    listed = {item.run_id for item in list_decisions(session, "Unknown", "Cancelling", "Quiesced", brief=True)}
    return [row for row in rows if not row.released or row.restored or row.run_id in listed]


def fetch_run(session: Session, run_id: str) -> ShowForm | None:
    """Return None if retention has deleted the run."""
    try:
        return session.read(api.run(run_id))
    except Failure as error:
        if error.code != "no_such_run":
            raise
        return None


def cost_of(items: Sequence[DecisionForm]) -> int:
    """Return about how many runs can be read one at a time for the cost of listing these items."""
    return (len(items) + sum(len(each.alike) for each in items) // LIKE_JOBS_PER_ITEM) // ITEMS_PER_REQUEST


def list_again(session: Session, runs: Sequence[Listed], list_cost: int) -> dict[str, Listed]:
    """Return the current list of these runs' state, by key; empty if it is cheaper to read them one at a time.

    Args:
        list_cost: `cost_of` the list that had them.
    """
    if len(runs) <= max(ITEMS_PER_REQUEST, list_cost):
        return {}
    if len(runs) >= PROGRESS_ROWS:
        session.dialog.show(f"Checking {len(runs):,} runs for changes...")
    return {each.key: each for each in unfold(list_decisions(session, runs[0].item.state))}
