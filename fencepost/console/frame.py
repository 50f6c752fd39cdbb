"""The header and banners on every page: the data's source and age, and cluster-wide conditions."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Final, Literal

from fencepost.conditions import health
from fencepost.conditions.health import describe_no_owner, describe_seeking_owner
from fencepost.console.account import Fetched
from fencepost.models.status.cluster import StatusForm
from fencepost.runner.ids import format_timestamp

LIVE_S: Final = 3.0
"""Data older than this is marked as not live."""
ASK_ANOTHER_VOTER: Final = "Only the other voters know whether runs start."


@dataclass(frozen=True, slots=True)
class VoterMarker:
    """A voter in the header: tall for the owner, outlined if unreachable."""

    name: str
    connected: bool
    is_owner: bool


@dataclass(frozen=True, slots=True)
class Banner:
    """A notice above the page; `since` is when the condition began."""

    mark: Literal["pending", "unknown", "cancelled"]
    title: str
    detail: str
    since: str | None = None


@dataclass(frozen=True, slots=True)
class Frame:
    """The cluster's overall state.

    Attributes:
        node: the responding voter; None, like the other optional fields, before the first response.
        unresolved: number of attempts awaiting attestation.
        starts: whether new runs start, as display text.
        is_joining: the responding voter is a replacement that has not found the owner, so it cannot judge the others.
    """

    node: str | None
    age_s: float
    posts: Sequence[VoterMarker]
    banners: Sequence[Banner]
    unresolved: int | None
    owner: str | None = None
    starts: str = "unknown"
    fetched_at: str | None = None
    has_quorum: bool = False
    is_joining: bool = False

    @property
    def live(self) -> bool:
        """Whether a voter has responded within the last `LIVE_S`."""
        return self.node is not None and self.age_s < LIVE_S

    @property
    def voters_text(self) -> str:
        """The voters' state for screen readers, as in "2 of 3, owner: node1, unreachable: node3"."""
        unreachable = [each.name for each in self.posts if not each.connected]
        connected = f"{len(self.posts) - len(unreachable)} of {len(self.posts)}"
        owner = next((each.name for each in self.posts if each.is_owner), None)
        if self.is_joining:
            return f"{connected} connected to {self.node}, owner: unknown"
        return f"{connected}, owner: {owner or 'none'}" + (
            f", unreachable: {', '.join(unreachable)}" if unreachable else ""
        )


def build_frame(status: Fetched[StatusForm], now: datetime) -> Frame:
    """Build every page's header data from a status response: voters, owner, quorum, data age and banners."""
    if status.value is None or status.at_ms is None:
        banner = Banner("unknown", "No voter responds.", f"No data is available. {status.error or ''}".strip())
        return Frame(None, 0.0, (), (banner,), None)
    view = status.value
    posts = [VoterMarker(each.name, each.connected, each.name == view.owner) for each in view.voters]
    age_s = max(0.0, now.timestamp() - status.at_ms / 1_000)
    starts = "no, there is no owner" if view.owner is None else "yes" if view.frozen is None else "no, frozen"
    if age_s >= LIVE_S or health.is_seeking_owner(view) or health.may_have_unseen_owner(view):
        starts = "unknown"
    fetched_at = format_timestamp(status.at_ms // 1_000 * 1_000)
    banners = tuple(_banners(view, status, posts, age_s))
    return Frame(
        view.node,
        age_s,
        posts,
        banners,
        view.unresolved,
        view.owner,
        starts,
        fetched_at,
        not health.quorum(view).is_lost,
        health.is_seeking_owner(view),
    )


def _banners(
    view: StatusForm, status: Fetched[StatusForm], posts: Sequence[VoterMarker], age_s: float
) -> Iterator[Banner]:
    """Yield banners for stale data or a missing owner, and for a frozen cluster."""
    if age_s >= LIVE_S:
        yield Banner(
            "pending", "Not live.", f"Showing the last response from {view.node}. {status.error or 'Retrying.'}"
        )
    elif health.is_seeking_owner(view):
        yield Banner("pending", f"{describe_seeking_owner(view)}.", ASK_ANOTHER_VOTER)
    elif view.owner is None:
        connected = sum(each.connected for each in posts)
        detail = f"{connected} of {len(posts)} voters are connected. {describe_no_owner(view)} Running jobs continue."
        yield Banner("unknown", f"{view.node} sees no owner.", detail)
    if view.rollback is not None:
        yield Banner("unknown", "Rolled back.", "No new runs start until a restore. Detected", view.rollback.detected)
    elif (frozen := view.frozen) is not None:
        yield Banner("cancelled", "Frozen.", f"No new runs start. Frozen by {frozen.by},", frozen.since)
