"""Renders templates with autoescaping, and computes updates for live pages."""

import hashlib
import re
from collections.abc import Iterable, Mapping
from functools import cache
from importlib.resources import files
from typing import Any, Final

from jinja2 import Environment, PackageLoader, StrictUndefined
from jinja2.utils import missing
from markupsafe import Markup

from fencepost.client.formatting import plural
from fencepost.client.records import printed_name
from fencepost.client.review import STILL_WANTED, TRUNCATED, has_truncated_error
from fencepost.console.context import MissingParameter, Params
from fencepost.console.controls import strip_controls
from fencepost.console.dialogs.run_again import dialog_fields, run_button
from fencepost.console.panels.causes import run_time
from fencepost.console.panels.jobs import job_arguments, job_note, job_result, job_url, split_job_name, work_name
from fencepost.console.panels.output import plain
from fencepost.console.panels.run_rows import describe_contradiction
from fencepost.console.panels.tasks import task_bars, task_url
from fencepost.console.times import duration
from fencepost.models.skip_reasons import describe_skip
from fencepost.runner.ids import is_job

STATIC: Final = files("fencepost.console") / "static"

_AGES: Final = re.compile(r"(<time [^>]*data-age[^>]*>)[^<]*")


class _Undefined(StrictUndefined):
    """Using an undefined value is a bug, unless the request should have supplied it."""

    def __init__(self, hint: str | None = None, obj: object = missing, name: str | None = None, **rest: Any) -> None:  # noqa: ANN401 - Jinja's
        if isinstance(obj, Params):
            hint, rest["exc"] = name, MissingParameter
        super().__init__(hint, obj, name, **rest)


class Renderer:
    """The console's Jinja environment, which compiles each template on first use and renders it to HTML."""

    def __init__(self, shared: Mapping[str, object]) -> None:
        """Set up the console's templates, with HTML escaping and with `shared` available to all of them."""
        self._templates = Environment(
            loader=PackageLoader("fencepost.console"),
            autoescape=True,
            undefined=_Undefined,
            trim_blocks=True,
            lstrip_blocks=True,
            auto_reload=False,
            finalize=strip_controls,
        )
        self._templates.globals.update(shared, duration=duration, static=static, run_time=run_time, plural=plural)
        self._templates.globals.update(
            job_arguments=job_arguments,
            job_note=job_note,
            job_result=job_result,
            job_url=job_url,
            split_job_name=split_job_name,
        )
        self._templates.globals.update(task_bars=task_bars, task_url=task_url, contradiction=describe_contradiction)
        self._templates.globals.update(run_button=run_button, dialog_fields=dialog_fields, skip_reason=describe_skip)
        self._templates.globals.update(still_wanted=STILL_WANTED, truncated=TRUNCATED)
        self._templates.filters["printed_name"] = printed_name
        self._templates.filters["work_name"] = work_name
        self._templates.filters["plain"] = plain
        self._templates.tests["with_truncated_error"] = has_truncated_error
        self._templates.tests["job"] = is_job

    def render(self, template: str, data: Mapping[str, object]) -> str:
        """Render a template, which may be a whole page or a fragment, to HTML."""
        return self._templates.get_template(template).render(data, keep=_pass_through)

    def render_regions(self, template: str, data: Mapping[str, object]) -> dict[str, str]:
        """Render a page and return, by element ID, the HTML of the regions that are updated while it is open."""
        regions: dict[str, str] = {}

        def record_region(name: str, text: Markup) -> Markup:
            """Record a live part's HTML in `regions` under its unique name, and return it unchanged."""
            assert name not in regions, f"{template}: two live parts are named {name}"
            regions[name] = str(text)
            return text

        self._templates.get_template(template).render(data, keep=record_region)
        return regions


def sse_message(parts: Mapping[str, str]) -> bytes:
    """Encode HTML fragments, keyed by element ID, as one server-sent event that updates those elements in place.

    The browser morphs the elements rather than replacing them, which preserves user input.
    """
    partials = (
        f'<hx-partial hx-target="#{name}" hx-swap="innerMorph">{text}</hx-partial>' for name, text in parts.items()
    )
    lines = "".join(partials).split("\n")
    return "".join(f"data: {line}\n" for line in lines).encode() + b"\n"


def changed_regions(before: Mapping[str, str], now: Mapping[str, str], always: Iterable[str] = ()) -> dict[str, str]:
    """Return the regions that differ, ignoring ages, which the browser updates itself.

    Regions in `always` are included even if unchanged.
    """
    return {
        name: text
        for name, text in now.items()
        if name in always or _without_ages(before.get(name, "")) != _without_ages(text)
    }


@cache
def static(name: str) -> str:
    """Return a static file's URL, with a content hash for cache busting."""
    digest = hashlib.sha256((STATIC / name).read_bytes()).hexdigest()
    return f"static/{name}?{digest[:12]}"


def _without_ages(text: str) -> str:
    """Remove relative times from HTML, so that the passing of time does not count as a change."""
    return _AGES.sub(r"\1", text)


def _pass_through(_: str, text: Markup) -> Markup:
    """Return a live region's HTML unchanged; this is the templates' `keep` hook when regions are not collected."""
    return text
