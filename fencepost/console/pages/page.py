"""What a page is."""

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from dataclasses import dataclass

from fencepost.console.context import PageContext

Facts = Mapping[str, object]


@dataclass(frozen=True, slots=True)
class Page:
    """One page.

    Attributes:
        path: after the console's own address, without a slash in front; `{name}` is a parameter.
        template: below `templates/`.
        facts: asks for what the template is given; it is called again for each message of the live page.
        menu: how the menu calls it; None if the page is reached from others.
    """

    path: str
    template: str
    facts: Callable[[PageContext], Awaitable[Facts]]
    menu: str | None = None


@dataclass(frozen=True, slots=True)
class File:
    """Something to keep, as it is.

    Attributes:
        path: as of a page.
        pieces: yields its bytes; raises Failure if there are none to have, or no more.
    """

    path: str
    pieces: Callable[[PageContext], AsyncIterator[bytes]]
