"""Templates to pages. What comes from outside is text: everything is escaped unless a template of ours wrote it."""

import hashlib
import re
from collections.abc import Iterable, Mapping
from functools import cache
from importlib.resources import files
from typing import Final

from jinja2 import Environment, PackageLoader, StrictUndefined
from markupsafe import Markup

from fencepost.console.times import duration
from fencepost.console.words import without_commands

STATIC: Final = files("fencepost.console") / "static"

_CONTROL_CODES: Final = (
    range(0x20),
    range(0x7F, 0xA0),
    (0x61C, 0x200E, 0x200F),
    range(0x202A, 0x202F),
    range(0x2066, 0x206A),
)
_REPLACEMENTS: Final = {code: "\N{REPLACEMENT CHARACTER}" for codes in _CONTROL_CODES for code in codes} | {
    ord("\t"): "\t",
    ord("\n"): "\n",
    ord("\r"): "",  # an event of the stream would end there
}
"""Control characters, and those that change the direction of writing: what stands there instead."""
_AGES: Final = re.compile(r"(<time [^>]*data-age[^>]*>)[^<]*")


class Renderer:
    """All templates, compiled once."""

    def __init__(self, shared: Mapping[str, object]) -> None:
        """Read them; `shared` is what each of them may use."""
        self._templates = Environment(
            loader=PackageLoader("fencepost.console"),
            autoescape=True,
            undefined=StrictUndefined,
            trim_blocks=True,
            lstrip_blocks=True,
            auto_reload=False,
            finalize=strip_controls,
        )
        self._templates.globals.update(shared, length=duration, static=static, plainly=without_commands)

    def page(self, template: str, facts: Mapping[str, object]) -> str:
        """Return a whole page, or a fragment."""
        return self._templates.get_template(template).render(facts, keep=_shown)

    def parts(self, template: str, facts: Mapping[str, object]) -> dict[str, str]:
        """Return the live parts of a page by their ids: what its template puts into `live`."""
        kept: dict[str, str] = {}

        def keep(name: str, text: Markup) -> Markup:
            assert name not in kept, f"{template}: two live parts are named {name}"
            kept[name] = str(text)
            return text

        self._templates.get_template(template).render(facts, keep=keep)
        return kept


def sse_message(parts: Mapping[str, str]) -> bytes:
    """Return an event of the stream that puts new text into these parts of the page, and leaves what a person did there."""
    partials = (
        f'<hx-partial hx-target="#{name}" hx-swap="innerMorph">{text}</hx-partial>' for name, text in parts.items()
    )
    lines = "".join(partials).split("\n")
    return "".join(f"data: {line}\n" for line in lines).encode() + b"\n"


def changed_regions(before: Mapping[str, str], now: Mapping[str, str], always: Iterable[str] = ()) -> dict[str, str]:
    """Return the parts that say something new. An age that grew is not new: the page counts on by itself."""
    return {
        name: text for name, text in now.items() if name in always or _ageless(before.get(name, "")) != _ageless(text)
    }


def strip_controls(value: object) -> object:
    """Return a value without what would turn the rest of a page around, or hide a part of it; templates write nothing else."""
    return value.translate(_REPLACEMENTS) if type(value) is str else value


@cache
def static(name: str) -> str:
    """Return the address of a file below `static/`, which is another one whenever the file is."""
    digest = hashlib.sha256((STATIC / name).read_bytes()).hexdigest()
    return f"static/{name}?{digest[:12]}"


def _ageless(text: str) -> str:
    return _AGES.sub(r"\1", text)


def _shown(_: str, text: Markup) -> Markup:
    return text
