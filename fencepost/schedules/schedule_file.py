"""Loads a schedule file as an apply request. Errors give the file, line, entry, key and fix."""

import re
from collections.abc import Callable, Iterator
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any, BinaryIO, Final

from msgspec import Struct

from fencepost.config.nearest import quoted
from fencepost.config.toml_file import NAME_FORM, TomlError, TomlFile
from fencepost.config.toml_lines import Keys
from fencepost.config.toml_types import TypeContext
from fencepost.errors import InputErrors
from fencepost.models.common import MAX_ENDPOINTS, MAX_POOLS, MAX_RULES, MAX_SCHEDULES
from fencepost.models.definitions import ApplyBody, EndpointBody, NotifyBody, PoolBody, ScheduleBody
from fencepost.models.file_keys import FILE_KEYS, TRIGGER_KEYS
from fencepost.runner.ids import NAME
from fencepost.runner.management.definitions.endpoint import endpoint_spec
from fencepost.runner.management.definitions.notify import rule_spec
from fencepost.runner.management.definitions.policies import InvalidDefinition
from fencepost.runner.management.definitions.pool import pool_spec
from fencepost.runner.management.definitions.schedule import spec_of
from fencepost.runner.management.definitions.spelling import Normalizer
from fencepost.runner.management.definitions.triggers import Calendars
from fencepost.schedules.calendar_files import load_calendars
from fencepost.worker.task_policy import with_task_defaults

MAX_ERRORS: Final = 20
MAX_ENTRIES: Final = {"pool": MAX_POOLS, "schedule": MAX_SCHEDULES, "endpoint": MAX_ENDPOINTS, "notify": MAX_RULES}


_PLACEHOLDER_TRIGGER: Final = {"cron": "0 0 * * *"}
"""No other setting conflicts with it, so it causes no error of its own."""
_NAME_KEYS: Final = ("namespace", "name", "pool", "after")
_STRING_MAP_PATHS: Final = (("command", "env"), ("headers",))
_PLAIN_LABEL: Final = re.compile(r"[a-z0-9._/ -]{1,129}")
_SCHEDULE_HINTS: Final = {
    **dict.fromkeys(
        ("enabled", "disabled", "paused", "suspend"), "remove it, and use `fencepost disable` or `fencepost enable`"
    ),
    **dict.fromkeys(("description", "comment"), "use a # comment"),
    **dict.fromkeys(("retries", "max_retries"), 'use "retry.attempts", which also counts the first attempt'),
    "environment": 'did you mean "command.env"?',
    "interval": 'did you mean "every"?',
    "schedule": 'did you mean "cron" or "every"?',
    "time": 'did you mean "at" or "cron"?',
    "tz": 'did you mean "timezone"?',
}
"""Keys from other schedulers, for which the closest spelling would be misleading."""


class _Sections(Struct, forbid_unknown_fields=True):
    """The top level of a file. Entries are converted one by one, so that errors in several can be reported."""

    schedule: list[Any] = []
    endpoint: list[Any] = []
    notify: list[Any] = []
    pool: list[Any] = []
    calendar: list[Any] = []


def load_schedules(path: Path, stream: BinaryIO | None = None, *, allow_empty: bool = False) -> ApplyBody:
    """Read and validate a schedule file. If `stream` is given, `path` only names it in errors.

    Raises:
        InputError: with one line per error, up to `MAX_ERRORS`.
    """
    return convert_schedules(TomlFile.read(path, stream), allow_empty=allow_empty)


def convert_schedules(file: TomlFile, *, allow_empty: bool = False) -> ApplyBody:
    """Validate a parsed schedule file, adding the defaults of any imported tasks. Raises like `load_schedules`."""
    sections = file.convert(_Sections)
    if not (allow_empty or sections.schedule or sections.pool or sections.endpoint or sections.notify):
        raise file.error_at((), "no definitions; add a [[schedule]], [[notify]], [[endpoint]] or [[pool]]")
    for kind, limit in MAX_ENTRIES.items():
        if len(getattr(sections, kind)) > limit:
            plural = "rules" if kind == "notify" else f"{kind}s"
            raise file.error_at((kind, limit), f"more than {limit} {plural} in one file; split it")
    calendar_bodies, calendars = load_calendars(file, partial(_entry_label, file))
    loader = _Loader(file)
    body = ApplyBody(
        pools=loader.load("pool", PoolBody, pool_spec),
        schedules=loader.load("schedule", ScheduleBody, partial(_check_schedule, calendars)),
        endpoints=loader.load("endpoint", EndpointBody, endpoint_spec),
        notify=loader.load("notify", NotifyBody, rule_spec),
        calendars=calendar_bodies,
    )
    if errors := sorted(loader.errors, key=lambda each: each.line):
        raise InputErrors(errors) if len(errors) > 1 else errors[0]
    return body


class _Loader:
    """Converts the TOML entries of one schedule file to request bodies, collecting up to `MAX_ERRORS` in `errors`."""

    def __init__(self, file: TomlFile) -> None:
        """Start `errors` with the file's duplicate names."""
        self._file = file
        self._normalizer = Normalizer(file.literal, file_keys_only=True)
        self.errors = list(islice(_duplicate_names(file), MAX_ERRORS))

    def load[B: Struct](self, kind: str, struct: type[B], check: Callable[[B], object]) -> tuple[B, ...]:
        """Convert all entries of one kind, appending to `errors`. The result is meaningful only while that is empty.

        After an error, the offending key is removed and the entry checked again, so one error does not hide the next.

        Args:
            check: the voter's own validation; raises InvalidDefinition.
        """
        bodies: list[B] = []
        for index, entry in enumerate(self._file.table.get(kind, ())):
            context = TypeContext(struct, (kind, index), FILE_KEYS, _SCHEDULE_HINTS if kind == "schedule" else {})
            remaining, removed = (
                self._with_task_defaults(entry, context.at) if kind == "schedule" else entry,
                list[Keys](),
            )
            while remaining is not None and len(self.errors) < MAX_ERRORS:
                try:
                    bodies.append(self._convert(remaining, struct, check, context))
                    break
                except TomlError as error:
                    keys = error.keys[len(context.at) :]
                    if not any(each[: len(keys)] == keys for each in removed):  # else the removal may be its cause
                        self.errors.append(error)
                    removed.append(keys)
                    is_incomplete = kind == "schedule" and not keys
                    remaining = _with_placeholders(remaining) if is_incomplete else _without_key(remaining, keys)
        return tuple(bodies)

    def _with_task_defaults(self, entry: object, at: Keys) -> Any:  # noqa: ANN401 - not validated yet
        """Return a schedule with its task's settings, or unchanged after recording that it contradicts them."""
        try:
            return with_task_defaults(entry)
        except ValueError as error:
            self.errors.append(self._error((*at, "idempotent"), str(error)))
            return entry

    def _convert[B: Struct](
        self, entry: object, struct: type[B], check: Callable[[B], object], context: TypeContext
    ) -> B:
        """Check an entry's names and key placement, normalize it, convert it to `struct` and run `check`.

        Raises a TomlError that points to the line of the first problem.
        """
        if isinstance(entry, dict):
            self._check_names(entry, context.at)
            self._check_misplaced_keys(entry, context)
        try:
            value = self._normalizer.normalize(entry, struct, context.at)
        except InvalidDefinition as error:
            raise self._error(error.keys, str(error)) from error
        body = self._file.convert(struct, partial(_entry_label, self._file), value=value, context=context)
        try:
            check(body)
        except InvalidDefinition as error:
            is_user_key = error.keys[:-1] in _STRING_MAP_PATHS
            keys = error.keys if is_user_key else tuple(FILE_KEYS.get(str(key), key) for key in error.keys)
            raise self._error((*context.at, *keys), str(error)) from error
        return body

    def _check_names(self, entry: dict[str, Any], at: Keys) -> None:
        """Raise an error for the entry's first invalid name; a notification rule may use the namespace `*`."""
        for key in _NAME_KEYS:
            if (at[0], key, entry.get(key)) == ("notify", "namespace", "*"):
                continue
            if isinstance(name := entry.get(key), str) and NAME.fullmatch(name) is None:
                raise self._error((*at, key), f"{quoted(name)} is not a name: {NAME_FORM}")

    def _check_misplaced_keys(self, entry: dict[str, Any], context: TypeContext) -> None:
        """Reject a setting appended below `[schedule.command.env]`, where it would silently become a variable."""
        for path in _STRING_MAP_PATHS:
            table: object = entry
            for step in path:
                table = table.get(step) if isinstance(table, dict) else None
            if not isinstance(table, dict):
                continue
            for key, location in context.enclosing_keys(path).items():
                # A variable named `shell` was valid before `command.shell` existed.
                if key in table and key != "shell" and self._file.lines.is_below_header((*context.at, *path), key):
                    message = (
                        f"it belongs {location}; if it is meant for {path[-1]}, write {path[-1]} = {{ {key} = … }}"
                    )
                    raise self._error((*context.at, *path, key), message)

    def _error(self, keys: Keys, message: str) -> TomlError:
        """Return an error located at `keys`, prefixed with the entry's label and the key."""
        key = ".".join(each for each in keys[2:] if isinstance(each, str))
        prefix = f"{key if key.isprintable() else quoted(key)}: " if key and not message.startswith(f"{key} ") else ""
        return self._file.error_at(keys, _entry_label(self._file, keys) + prefix + message)


def _check_schedule(calendars: Calendars, body: ScheduleBody) -> None:
    """Raise unless the schedule has exactly one kind of trigger and converts to a valid specification."""
    triggers = (body.cron, body.every_s, body.at, body.triggers, body.after, body.manual or None)
    if sum(each is not None for each in triggers) != 1:
        choices = 'cron = "…", every = "…", at = "…" and after = "…", or several [[schedule.trigger]], or manual = true'
        raise InvalidDefinition((), f"write exactly one of {choices}")
    spec_of(body, calendars, "")


def _with_placeholders(schedule: object) -> object:
    """Give a schedule a name and exactly one trigger, so that the rest can be checked; None if that changes nothing."""
    if not isinstance(schedule, dict):
        return None
    triggers = schedule.keys() & TRIGGER_KEYS
    rest = {key: value for key, value in schedule.items() if len(triggers) == 1 or key not in triggers}
    complete = {"namespace": "a", "name": "a", **({} if len(triggers) == 1 else _PLACEHOLDER_TRIGGER), **rest}
    return None if complete.keys() == schedule.keys() else complete


def _without_key(value: object, keys: Keys) -> object:
    """Return a copy of nested tables without one key path; None if the path is absent."""
    if not (keys and isinstance(value, dict) and keys[0] in value):
        return None
    if len(keys) == 1:
        return {name: each for name, each in value.items() if name != keys[0]}
    inner = _without_key(value[keys[0]], keys[1:])
    return None if inner is None else {**value, keys[0]: inner}


def _entry_label(file: TomlFile, keys: Keys) -> str:
    """Return the error prefix for the entry that contains a path, such as `schedule demo/close: `."""
    kind, index = str(keys[0]), int(keys[1])
    entry = file.table[kind][index]
    names = [entry.get("namespace"), entry.get("name")] if isinstance(entry, dict) else []
    label = "/".join(name for name in names if isinstance(name, str)) or f"number {index + 1}"
    return f"{kind} {label if _PLAIN_LABEL.fullmatch(label) else quoted(label)}: "


def _duplicate_names(file: TomlFile) -> Iterator[TomlError]:
    """Yield an error for each repeated name, even in an entry that is otherwise invalid."""
    for kind in MAX_ENTRIES:
        seen: set[tuple[str, str]] = set()
        for index, entry in enumerate(file.table.get(kind, ())):
            if isinstance(entry, dict) and isinstance(entry.get("name"), str):
                own = entry.get("run_in" if entry.get("namespace") == "*" else "namespace")
                scope = own or entry.get("endpoint")  # see `NotifyBody.storage_namespace`
                name = scope.partition("/")[0] if isinstance(scope, str) else "", entry["name"]
                if name in seen:
                    keys = (kind, index, "name")
                    yield file.error_at(keys, _entry_label(file, keys) + "defined twice; remove or rename one")
                seen.add(name)
