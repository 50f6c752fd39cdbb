"""Route definitions for pages and downloads."""

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from dataclasses import dataclass

from fencepost.console.context import PageContext

PageData = Mapping[str, object]


@dataclass(frozen=True, slots=True)
class Page:
    """An HTML page.

    Attributes:
        path: relative to the console's root; `{name}` is a parameter.
        load: returns the template's data; called again for each live update.
        menu: the menu label; None to omit the page from the menu.
    """

    path: str
    template: str
    load: Callable[[PageContext], Awaitable[PageData]]
    menu: str | None = None


@dataclass(frozen=True, slots=True)
class File:
    """A download. `chunks` raises Failure if the content is or becomes unavailable."""

    path: str
    chunks: Callable[[PageContext], AsyncIterator[bytes]]
