"""Words the page for conditions of one type that are announced together."""

from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import Final

from fencepost.conditions import TYPES
from fencepost.conditions.definition import RUN_RECOVER, Condition
from fencepost.conditions.titles import title_of
from fencepost.models.conditions import ConditionKey
from fencepost.models.wording import abbreviate

MAX_TEXT_CHARS: Final = 900
_LISTS: Final = {
    "unhealthy_schedules": "schedules?only=troubled",
    "pause_overdue": "schedules?only=disabled",
    "paused_schedules": "schedules?only=disabled",
    "unresolved": "unknown",
    "endpoint": "deliveries",
}


def page_names(found: Sequence[Condition]) -> str:
    """Return the names in the page for these conditions, for its ending to repeat."""
    names = abbreviate(list(dict.fromkeys(each.names for each in found)))
    if not found or (first := found[0].finding).run_id is None:
        return names
    raised = f" raised {first.exception}" if first.exception else ""
    return f"{names}; run {first.run_id}{raised}"


def page_text(key: ConditionKey, found: Sequence[Condition], *, is_reminder: bool = False, names: str = "") -> str:
    """Name or count every condition, and give the details and next step of the first.

    Without any, the problem is no longer listed, but no success has shown that it is fixed. `names` are then
    those of its last page.
    """
    if not found:
        about = names or "/".join(filter(None, key[1:]))
        return (
            f"Still open: {title_of(key.name)} ({about}). Its work has not succeeded since. {TYPES[key.name].next_step}"
        )
    text = ""
    for parts in _versions(found):
        text = " ".join(filter(None, ("Still open:" if is_reminder else "", *parts)))
        if len(text) <= MAX_TEXT_CHARS:
            return text
    return _shortened(text)


def _versions(found: Sequence[Condition]) -> Iterator[tuple[str, ...]]:
    """Yield the parts of the whole page, and then of ever shorter ones that keep its commands."""
    first = found[0].finding
    labels = [each.finding.label for each in found if first.label and each.finding.cause == first.cause]
    others = [each.names for each in found[1:] if not first.label or each.finding.cause != first.cause]
    cause = first.cause.replace("{}", abbreviate(labels)) if labels else first.cause
    also = f"Also affected: {abbreviate(others)}." if others else ""
    subjects: list[tuple[str, ...]] = [(cause, also)]
    if len(found) > 1:
        only_first = first.cause.replace("{}", first.label) if labels else first.cause
        subjects.append((only_first, f"Also affected: {len(found) - 1} more."))
    # The action comes early, because a phone shows only the start of a page.
    action = RUN_RECOVER if any(each.finding.awaits_decision for each in found) else ""
    when = f"It last happened at {datetime.fromisoformat(first.at):%Y-%m-%dT%H:%M:%SZ}." if first.at else ""
    for subject in subjects:
        yield *subject, when, action, first.detail, found[0].next_step
        yield *subject, action, first.detail, found[0].next_step
        for detail in first.shorter_details():
            yield *subject, action, detail  # which says where to read on


def _shortened(text: str) -> str:
    """Cut from the end, where a command goes before its caution does. Half a command could select more than all of it."""
    suffix = "… See `fencepost status`."
    kept = text[: MAX_TEXT_CHARS - len(suffix)]
    return (kept.rpartition("`")[0] if kept.count("`") % 2 else kept) + suffix


def console_path(found: Sequence[Condition]) -> str:
    """Return the console page that shows these conditions."""
    if len(found) == 1 and found[0].finding.run_id is not None and found[0].name != "unresolved":
        return f"runs/{found[0].finding.run_id}"
    return _LISTS.get(found[0].name, "") if found else ""
