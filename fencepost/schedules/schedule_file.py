"""A schedule file (TOML) as the body of `apply`, with errors that say file, line, schedule, key and what is right."""

import re
from collections.abc import Callable, Iterator
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any, BinaryIO, Final, TypeVar

from msgspec import Struct

from fencepost.config.nearest import quoted, suggestion
from fencepost.config.toml_file import NAME_FORM, Misplaced, TomlFile, home_of
from fencepost.config.toml_lines import Keys
from fencepost.errors import Mistake, Mistakes
from fencepost.models.common import MAX_ENDPOINTS, MAX_POOLS, MAX_RULES, MAX_SCHEDULES
from fencepost.models.requests import ApplyBody, EndpointBody, NotifyBody, PoolBody, ScheduleBody
from fencepost.runner.calendar.duration import MS_PER, BadDuration, parse_duration_ms
from fencepost.runner.ids import NAME
from fencepost.runner.management.definitions.endpoint import endpoint_of
from fencepost.runner.management.definitions.notify import rule_of
from fencepost.runner.management.definitions.policies import MOST, BadPolicy
from fencepost.runner.management.definitions.schedule import spec_of
from fencepost.runner.management.definitions.triggers import Calendars
from fencepost.schedules.calendar_files import CalendarForm, load_calendars

# A body's lengths of time are numbers and say their unit; a file's are texts and do not.
LENGTHS: Final = {
    "backoff_ms": "backoff",
    "cpu_s": "cpu",
    "deadline_s": "deadline",
    "every_s": "every",
    "expect_s": "expect",
    "jitter_ms": "jitter",
    "max_ms": "max",
    "retention_s": "retention",
    "timeout_ms": "timeout",
    "window_s": "window",
}
IN_A_FILE: Final = {**LENGTHS, "triggers": "trigger"}
"""What a file calls a key of a body, where the two differ."""

_IN_A_BODY: Final = {theirs: ours for ours, theirs in IN_A_FILE.items()}
_MAY_BE_NOTHING: Final = frozenset({"backoff_ms", "jitter_ms", "max_ms"})
MOST_MISTAKES: Final = 20  # that are told at once
B = TypeVar("B")

_TABLES: Final = frozenset({"call", "catch_up", "command", "remote", "retry", "trigger"})
_FREE: Final = frozenset({"env", "headers"})
_FORMS: Final = {"pool": PoolBody, "schedule": ScheduleBody, "endpoint": EndpointBody, "notify": NotifyBody}
_NAMES: Final = frozenset({"namespace", "name", "pool", "after"})
_TRIGGERS: Final = frozenset({"cron", "every_s", "at", "triggers", "after"})
_PLAIN: Final = re.compile(r"[a-z0-9._/ -]{1,129}")


class _FileForm(Struct, forbid_unknown_fields=True):
    """A schedule file; each of its schedules becomes a `ScheduleBody`, each endpoint an `EndpointBody`, and so on."""

    schedule: list[Any] = []
    endpoint: list[Any] = []
    notify: list[Any] = []
    pool: list[Any] = []
    calendar: list[CalendarForm] = []


def load_schedules(path: Path, stream: BinaryIO | None = None) -> ApplyBody:
    """Read a schedule file whole, or a stream in its place; nothing of it is taken unless all of it is right.

    Raises:
        Mistake: for each thing that is wrong one line: file, line, schedule, key, and what would be right.
    """
    file = TomlFile.read(path, stream)
    form = file.convert(_FileForm, partial(_called, file.table))
    if not (form.schedule or form.pool or form.endpoint or form.notify):
        raise file.mistake((), "names nothing; write at least one [[schedule]], [[notify]], [[endpoint]] or [[pool]]")
    if len(form.pool) > MAX_POOLS:
        raise file.mistake(("pool", MAX_POOLS), f"more than {MAX_POOLS} pools in one file; split it")
    if len(form.endpoint) > MAX_ENDPOINTS:
        raise file.mistake(("endpoint", MAX_ENDPOINTS), f"more than {MAX_ENDPOINTS} endpoints in one file; split it")
    if len(form.notify) > MAX_RULES:
        raise file.mistake(("notify", MAX_RULES), f"more than {MAX_RULES} rules in one file; split it")
    if len(form.schedule) > MAX_SCHEDULES:
        raise file.mistake(("schedule", MAX_SCHEDULES), f"more than {MAX_SCHEDULES} schedules in one file; split it")
    calendars, ready = load_calendars(file, form.calendar)
    wrong = list(islice(_twice(file), MOST_MISTAKES))
    pools = _all_right(wrong, form.pool, lambda i, each: _Entry(file, "pool", i).pool(each))
    schedules = _all_right(
        wrong, form.schedule, lambda i, each: _Entry(file, "schedule", i).schedule(each, ready), _completed
    )
    endpoints = _all_right(wrong, form.endpoint, lambda i, each: _Entry(file, "endpoint", i).endpoint(each))
    rules = _all_right(wrong, form.notify, lambda i, each: _Entry(file, "notify", i).rule(each))
    if wrong:
        wrong.sort(key=lambda each: each.line)
        raise Mistakes(wrong) if len(wrong) > 1 else wrong[0]
    return ApplyBody(pools=pools, schedules=schedules, endpoints=endpoints, notify=rules, calendars=calendars)


def _all_right(
    wrong: list[Misplaced],
    tables: list[Any],
    body_of: Callable[[int, object], B],
    completed: Callable[[object], object] = lambda _: None,
) -> tuple[B, ...]:
    """Return the bodies of all tables that are right, and add to what is wrong all that can be said of the others.

    What is wrong is taken out, and the rest looked at again: one mistake does not hide the next.

    Args:
        completed: returns a table with what it lacked, to look at the rest of it; None if it cannot.
    """
    found: list[B] = []
    for i, table in enumerate(tables):
        if len(wrong) >= MOST_MISTAKES:
            break
        left, before, taken_out = table, len(wrong), list[list[str | int]]()
        while True:
            try:
                body = body_of(i, left)
            except Misplaced as fault:
                _, _, *inside = fault.keys
                if not any(each[: len(inside)] == inside for each in taken_out):  # else it may lack only that
                    wrong.append(fault)
                taken_out.append(inside)
                left = _without(left, inside) if inside else completed(left)
                if left is None:
                    break
            else:
                found.extend([body] if len(wrong) == before else [])
                break
    return tuple(found)


def _completed(schedule: object) -> object:
    """Return a schedule with a name and one trigger, whichever; None if it has them, or is no table."""
    if not isinstance(schedule, dict):
        return None
    triggers = schedule.keys() & {IN_A_FILE.get(key, key) for key in _TRIGGERS}
    rest = {key: value for key, value in schedule.items() if len(triggers) == 1 or key not in triggers}
    whole = {"namespace": "a", "name": "a", **({} if len(triggers) == 1 else {"every": "1h"}), **rest}
    return None if whole == schedule else whole


def _without(value: object, keys: list[str | int]) -> object:
    """Return a copy of a part of the file without what stands at a path; None if nothing stands there."""
    match value, keys:
        case dict(), [key] if key in value:
            return {name: each for name, each in value.items() if name != key}
        case dict(), [key, *inside] if key in value:
            left = _without(value[key], inside)
            return None if left is None else {**value, key: left}
        case _:
            return None


def _called(table: dict[str, Any], keys: Keys) -> str:
    """Return what to call the schedule, endpoint or pool that a path leads into, as far as the file names it."""
    match keys:
        case ("schedule" | "endpoint" | "notify" | "pool" | "calendar" as kind, int(index), *_):
            entry = table[kind][index]
            names = [entry.get("namespace"), entry.get("name")] if isinstance(entry, dict) else []
            shown = "/".join(name for name in names if isinstance(name, str)) or f"number {index + 1}"
            return f"{kind} {shown if _PLAIN.fullmatch(shown) else quoted(shown)}: "
        case _:
            return ""


def _twice(file: TomlFile) -> Iterator[Misplaced]:
    """Yield a mistake for each name that stands in the file before, whatever else is wrong with its entry."""
    for kind in _FORMS:
        seen: set[str] = set()
        for i, entry in enumerate(file.table.get(kind, ())):
            if isinstance(entry, dict) and "name" in entry:
                home = (
                    entry.get("namespace") or str(entry.get("endpoint", "")).partition("/")[0]
                )  # as of a `NotifyBody`
                name = f"{home}/{entry['name']}"
                if name in seen:
                    words = "it stands in the file twice; remove or rename one"
                    yield file.mistake((kind, i, "name"), _called(file.table, (kind, i)) + words)
                seen.add(name)


class _Entry:
    """One schedule, endpoint, rule or pool of a file, on its way to the wire."""

    def __init__(self, file: TomlFile, kind: str, index: int) -> None:
        self._file = file
        self._at: Keys = (kind, index)
        self._name = partial(_called, file.table)

    def pool(self, table: object) -> PoolBody:
        """Return the body of a pool."""
        body = self._file.convert(PoolBody, self._name, at=self._at, value=self._as_in_a_body((), table))
        if body.limit > MOST:
            raise self._wrong(("limit",), f"{body.limit} is too large; {MOST} is the most")
        return body

    def endpoint(self, table: object) -> EndpointBody:
        """Return the body of an endpoint, checked as a voter will check it."""
        value = self._as_in_a_body((), table)
        body = self._file.convert(EndpointBody, self._name, at=self._at, value=value, called=IN_A_FILE)
        try:
            endpoint_of(body)
        except BadPolicy as fault:
            raise self._wrong(tuple(IN_A_FILE.get(str(key), key) for key in fault.keys), str(fault)) from fault
        return body

    def rule(self, table: object) -> NotifyBody:
        """Return the body of a rule, checked as a voter will check it."""
        value = self._as_in_a_body((), table)
        body = self._file.convert(NotifyBody, self._name, at=self._at, value=value)
        try:
            rule_of(body)
        except BadPolicy as fault:
            raise self._wrong(fault.keys, str(fault)) from fault
        return body

    def schedule(self, table: object, calendars: Calendars) -> ScheduleBody:
        """Return the body of a schedule, checked as a voter will check it."""
        value = self._as_in_a_body((), table)
        body = self._file.convert(ScheduleBody, self._name, at=self._at, value=value, called=IN_A_FILE)
        if sum(getattr(body, key) is not None for key in _TRIGGERS) != 1:
            right = 'cron = "…", every = "…", at = "…" and after = "…", or several [[schedule.trigger]]'
            raise self._wrong((), f"write exactly one of {right}")
        try:
            spec_of(body, calendars, "")
        except BadPolicy as fault:
            is_variable = fault.keys[:2] == ("command", "env")
            keys = fault.keys if is_variable else tuple(IN_A_FILE.get(str(key), key) for key in fault.keys)
            raise self._wrong(keys, str(fault)) from fault
        return body

    def _as_in_a_body(self, keys: Keys, value: object) -> object:
        """Return a part of the schedule with lengths of time as numbers, under names that say their unit."""
        match value:
            case dict():
                return dict(self._member((*keys, key), each) for key, each in value.items())
            case list():
                return [self._as_in_a_body((*keys, i), each) for i, each in enumerate(value)]
            case _:
                return value

    def _member(self, keys: Keys, value: object) -> tuple[str, object]:
        key = str(keys[-1])
        if key in IN_A_FILE:
            words = f"unknown key {quoted(key)}; {suggestion(key, _IN_A_BODY)}"
            raise self._file.mistake((*self._at, *keys), self._name(self._at) + words)
        if keys[:-1] == () and key in _NAMES and isinstance(value, str) and NAME.fullmatch(value) is None:
            raise self._wrong(keys, f"{quoted(value)} is not a name: {NAME_FORM}")
        if key == "argv" and isinstance(value, str):
            raise self._wrong(keys, 'write ["sh", "-c", "…"], or a list of the program and each of its arguments')
        if key in _FREE and isinstance(value, dict):
            self._demand_free_keys(keys, value)
        name = _IN_A_BODY.get(key, key)
        if name in LENGTHS:
            return name, self._length(keys, value, name)
        return name, self._as_in_a_body(keys, value) if key in _TABLES else value

    def _demand_free_keys(self, keys: Keys, table: dict[str, object]) -> None:
        """Refuse a key that was added at the end of an entry, where the header above it makes a variable of it."""
        for key in table:
            home = home_of(key, _FORMS[str(self._at[0])], self._at, keys, IN_A_FILE)
            if home is not None and (*self._at, *keys, key) in self._file.below_headers:
                words = f"it belongs {home}; if it is meant for {keys[-1]}, write {keys[-1]} = {{ {key} = … }}"
                raise self._wrong((*keys, key), words)

    def _length(self, keys: Keys, value: object, name: str) -> int:
        text = self._file.convert(str, self._name, at=(*self._at, *keys), value=value)
        try:
            length_ms = parse_duration_ms(text, min_ms=0 if name in _MAY_BE_NOTHING else 1)
        except BadDuration as fault:
            raise self._wrong(keys, f"{quoted(text)}: {fault}") from fault
        length, rest = divmod(length_ms, MS_PER[name.rpartition("_")[2]])
        if rest:
            raise self._wrong(keys, f"{keys[-1]} is in whole seconds, at least 1s")
        return length

    def _wrong(self, keys: Keys, words: str) -> Mistake:
        key = ".".join(str(each) for each in keys if not isinstance(each, int))
        return self._file.mistake((*self._at, *keys), self._name(self._at) + (f"{key}: " if key else "") + words)
