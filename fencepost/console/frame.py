"""What stands around every page: whose data it is, how old, and what concerns all of it. Pure."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final, Literal

from fencepost.console.account import Fetched
from fencepost.runner.ids import instant_text

LIVE_S: Final = 3.0
"""An answer that is older is not live any more."""


@dataclass(frozen=True, slots=True)
class Post:
    """One voter; the owner's post is the tall one, and one that is away is an outline."""

    name: str
    connected: bool
    owns: bool


@dataclass(frozen=True, slots=True)
class Banner:
    """A line above the page, since all of it is concerned.

    Attributes:
        lead: what is so, in bold.
        says: what that means.
        since: an instant that belongs to it.
    """

    mark: Literal["pending", "unknown", "cancelled"]
    lead: str
    says: str
    since: str | None = None


@dataclass(frozen=True, slots=True)
class Frame:
    """How the cluster stands as a whole.

    Attributes:
        node: the voter that was asked; None before the first answer.
        old_s: how old its answer is.
        heard_at: when it gave it; None likewise.
        unresolved: attempts that wait for a human; None if nobody could be asked.
        owner: the voter that decides; None if there is none, or nobody could be asked.
        starts: whether new runs start, in words.
    """

    node: str | None
    old_s: float
    posts: Sequence[Post]
    bands: Sequence[Banner]
    unresolved: int | None
    owner: str | None = None
    starts: str = "not known"
    heard_at: str | None = None

    @property
    def live(self) -> bool:
        """Whether the page says how things stand now."""
        return self.node is not None and self.old_s < LIVE_S

    @property
    def posts_text(self) -> str:
        """The posts in words."""
        away = [each.name for each in self.posts if not each.connected]
        here = f"{len(self.posts) - len(away)} of {len(self.posts)}"
        owner = next((each.name for each in self.posts if each.owns), None)
        return f"{here}, {owner or 'nobody'} decides" + (f", away: {', '.join(away)}" if away else "")


def build_frame(status: Fetched, now: datetime) -> Frame:
    """Return the frame as the newest answer to `/v1/status` has it."""
    if status.content is None or status.at_ms is None:
        band = Banner("unknown", "No voter answers.", f"Nothing on this page is known. {status.trouble or ''}".strip())
        return Frame(None, 0.0, (), (band,), None)
    told: Mapping[str, Any] = status.content
    posts = [Post(each["name"], each["connected"], each["name"] == told["owner"]) for each in told["voters"]]
    old_s = max(0.0, now.timestamp() - status.at_ms / 1_000)
    starts = "no, nobody decides" if told["owner"] is None else "yes" if told["frozen"] is None else "no, frozen"
    starts = starts if old_s < LIVE_S else "not known"
    heard_at = instant_text(status.at_ms // 1_000 * 1_000)
    bands = tuple(_bands(told, status, posts, old_s))
    return Frame(told["node"], old_s, posts, bands, told["unresolved"], told["owner"], starts, heard_at)


def _bands(told: Mapping[str, Any], status: Fetched, posts: Sequence[Post], old_s: float) -> Iterator[Banner]:
    if old_s >= LIVE_S:
        yield Banner("pending", "Not live.", f"This is what {told['node']} said. {status.trouble or 'Trying again.'}")
    elif told["owner"] is None:
        here = sum(each.connected for each in posts)
        says = f"{here} of {len(posts)} voters are linked. Nothing new starts; what runs goes on."
        yield Banner("unknown", "The cluster cannot decide.", says)
    if (frozen := told["frozen"]) is not None:
        yield Banner(
            "cancelled", "Frozen.", f"Nothing is started until somebody unfreezes. By {frozen['by']},", frozen["since"]
        )
