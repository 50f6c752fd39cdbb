"""Keeps a dialog from changing a pause that it did not show, such as one that a colleague has made since."""

from collections.abc import Callable, Mapping
from typing import TypeAlias

from fencepost.client import api
from fencepost.console.chains import Fetch
from fencepost.console.filters import to_utc
from fencepost.console.times import parse_time
from fencepost.models.schedules import ScheduleForm

Form: TypeAlias = Mapping[str, str]
_IsExpected: TypeAlias = Callable[[str, ScheduleForm | None], bool]
"""Takes a schedule's name, and its row if it is paused."""


def pause_mark(row: ScheduleForm) -> str:
    """Return text without commas that changes when a schedule's pause does."""
    return "" if row.enabled else f"{row.pause.at if row.pause else ''}|{row.disabled_until or ''}|{bool(row.held)}"


def end_of(form: Form) -> str | None:
    """Return the form's `until` in UTC, converted from the zone `in`."""
    return to_utc(form["until"], form.get("in")) if form.get("until") else None


async def recheck_disable(form: Form, fetch: Fetch) -> str | None:
    """Object if a schedule is paused with another end. One with the same end may be this form's earlier submission."""
    return await _recheck(form, fetch, lambda _, row: row is None or _has_end(row, form))


async def recheck_hold(form: Form, fetch: Fetch) -> str | None:
    return await _recheck(form, fetch, lambda _, row: row is not None and _has_end(row, form))


async def recheck_enable(form: Form, fetch: Fetch) -> str | None:
    if "shown_pauses" not in form:
        return None
    shown = dict(zip(form.get("schedule", "").split(","), form["shown_pauses"].split(","), strict=False))
    return await _recheck(form, fetch, lambda name, row: row is None or pause_mark(row) == shown.get(name))


def _has_end(row: ScheduleForm, form: Form) -> bool:
    try:
        wanted = end_of(form)
        return (wanted and parse_time(wanted)) == (parse_time(row.disabled_until) if row.disabled_until else None)
    except ValueError:
        return False


async def _recheck(form: Form, fetch: Fetch, is_expected: _IsExpected) -> str | None:
    names = form.get("schedule", "").split(",")
    query = api.schedules(schedule=names[0]) if len(names) == 1 else api.schedules(only="disabled")
    paused: dict[str, ScheduleForm] = {}
    after = None
    while True:
        page = await fetch(query.with_query(after=after))
        if page.value is None:
            return page.error
        paused |= {f"{row.namespace}/{row.name}": row for row in page.rows if not row.enabled}
        if (after := page.next_page) is None:
            break
    for name in names:
        if not is_expected(name, row := paused.get(name)):
            return f"The pause of {name} has changed: it is now {_describe(row)}. Reload the page."
    return None


def _describe(row: ScheduleForm | None) -> str:
    if row is None:
        return "enabled"
    end = f"until {row.disabled_until}" if row.disabled_until else "without an end"
    return f"paused {end}, by {row.pause.by}" if row.pause else f"paused {end}"
