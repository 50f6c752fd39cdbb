"""The old and new values that the audit log records for an edit.

The log outlives definitions, so it omits values that may be secret. Voters hash the result: any change here, also to a
limit or pattern, needs a cluster version.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache
from itertools import compress, takewhile
from operator import eq, ne
from typing import Final

import msgspec
from msgspec import UNSET, Struct
from msgspec.structs import asdict, astuple

from fencepost.models.facts import ValueChange
from fencepost.runner.checkpoint.limits import NO_POOL_LIMIT
from fencepost.runner.checkpoint.records import Endpoint
from fencepost.runner.ids import format_timestamp
from fencepost.runner.schedule_spec import (
    DERIVED_FIELDS,
    After,
    AnyOf,
    At,
    Cron,
    EndpointSpec,
    Every,
    Manual,
    PoolSpec,
    ScheduleSpec,
    Throttle,
    TriggerSpec,
)
from fencepost.worker.protocol.frozen_target import target_bytes
from fencepost.worker.protocol.kinds import TARGET_KINDS, kind_of
from fencepost.worker.protocol.targets import SecretName

MAX_CHANGES: Final = 20
MAX_VALUE_CHARS: Final = 240
MAX_KEY_CHARS: Final = 80
_CONTEXT_CHARS: Final = 60
ELLIPSIS: Final = "…"

_NEVER_STORED: Final = re.compile(r"(url|headers|\w+\.(env|body|spec|annotations))(\.|\Z)", re.ASCII)
_ARGUMENTS: Final = re.compile(r"\w+\.(argv|args|command)(\.|\Z)", re.ASCII)
_SECRET_HINT: Final = re.compile(
    r"pass|pwd|secret|token|key|auth|bearer|credential|://|[a-z0-9]{20}|:[^\s:@]{1,64}@|[\" ]-p\w",
    re.ASCII | re.IGNORECASE,
)
_LOGIN: Final = re.compile(
    r"""
    ["\ ] (-[a-z]{0,8}u | -a | --[a-z-]{0,16}(user|login))  # -u, -fsSu, --proxy-user
    (","|[\ =]{1,8})?                                       # the next argument, or the rest of this one
    (\\")? [^\s"]{0,128} [:%,]                              # NAME:, or NAME% for smbclient and NAME, for lftp
    """,
    re.ASCII | re.IGNORECASE | re.VERBOSE,
)
_ORIGIN: Final = re.compile(r"https?://[^/?#@]*(?=[/?#]|\Z)")
_EMPTY: Final[tuple[object, ...]] = (None, UNSET, ())
_TARGET: Final = ScheduleSpec.__struct_fields__.index("target")

_encoder = msgspec.json.Encoder(order="deterministic")


def of_schedule(
    old: ScheduleSpec, new: ScheduleSpec, *, has_new_target: bool, hides_logins: bool
) -> tuple[ValueChange, ...]:
    """Compare two versions of a schedule or notification rule."""
    old, new = old.as_declared, new.as_declared
    differs = list(map(ne, astuple(old), astuple(new), strict=False))
    if has_new_target and not differs[_TARGET]:
        # Either `1` has become `true`, which Python finds equal, or only a parameter's default is new.
        differs[_TARGET] = target_bytes(old.target) != target_bytes(new.target)
    before: dict[str, object] = {}
    after: dict[str, object] = {}
    for name in compress(ScheduleSpec.__struct_fields__, differs):
        if name not in DERIVED_FIELDS:
            before |= _settings(old, name)
            after |= _settings(new, name)
    return compare(before, after, hides_logins=hides_logins)


def hide_login(change: ValueChange) -> ValueChange:
    """Hide arguments that contain a user's name and password, such as curl's `-u NAME:PASSWORD`."""
    if _ARGUMENTS.match(change.key) and _LOGIN.search(f"{change.old} {change.new}"):
        return ValueChange(change.key, hidden=True)
    return change


def of_endpoint(old: Endpoint, new: EndpointSpec) -> tuple[ValueChange, ...]:
    """Compare two versions of an endpoint. Of a URL, only the scheme, host and port are recorded."""

    def settings(row: Endpoint | EndpointSpec) -> dict[str, object]:
        origin = _ORIGIN.match(row.spec.url) if isinstance(row.spec.url, str) else None
        return _flatten(asdict(row.spec) | {"origin": origin and origin[0], "places": row.places})

    return compare(settings(old), settings(new))


def of_pools(old: Mapping[str, PoolSpec], changed: Sequence[PoolSpec]) -> tuple[ValueChange, ...]:
    def settings(pools: Iterable[PoolSpec]) -> dict[str, object]:
        return {f"{key} of {pool.name}": value for pool in pools for key, value in _pool_settings(pool).items()}

    return compare(settings(old[pool.name] for pool in changed if pool.name in old), settings(changed))


def _pool_settings(pool: PoolSpec) -> dict[str, object]:
    throttle = pool.throttle or Throttle()
    settings = {
        "limit": "unlimited" if pool.limit == NO_POOL_LIMIT else pool.limit,
        "rate": throttle.rate and str(throttle.rate),
        "per_group.limit": throttle.group_limit,
        "per_group.rate": throttle.group_rate and str(throttle.group_rate),
    }
    return {key: value for key, value in settings.items() if value is not None}


def compare(
    old: Mapping[str, object], new: Mapping[str, object], *, hides_logins: bool = False
) -> tuple[ValueChange, ...]:
    """Return the values that differ, by key. A last entry with the key `ELLIPSIS` stands for those over the limit."""
    old_json, new_json = _encode_values(old), _encode_values(new)
    keys = [key for key, text in new_json.items() if old_json.get(key) != text]
    keys += old_json.keys() - new_json.keys()
    keys.sort()
    changes: list[ValueChange] = []
    for key in keys[:MAX_CHANGES]:
        before, after = old_json.get(key), new_json.get(key)
        is_hidden = False
        if _may_hold_secret(key):
            is_literal = any(key in side and not isinstance(side[key], SecretName) for side in (old, new))
            is_suspect = _ARGUMENTS.match(key) and _SECRET_HINT.search(f"{key} {before} {after}")
            has_login = hides_logins and hide_login(ValueChange(key, before, after)).hidden
            is_hidden = bool(is_suspect or has_login or (is_literal and _NEVER_STORED.match(key)))
        if is_hidden:
            changes.append(ValueChange(key[:MAX_KEY_CHARS], hidden=True))
        else:
            changes.append(ValueChange(key[:MAX_KEY_CHARS], _excerpt(before, after), _excerpt(after, before)))
    if len(keys) > MAX_CHANGES:
        changes.append(ValueChange(ELLIPSIS, hidden=True))
    return tuple(changes)


def _encode_values(settings: Mapping[str, object]) -> dict[str, str]:
    """Return each value as JSON, in which `1`, `1.0` and `true` differ. One call encodes them all."""
    lines = _encoder.encode_lines(settings.values()).decode().split("\n")
    return dict(zip(settings, lines[:-1], strict=True))


@lru_cache(maxsize=256)  # the schedules of a large apply tend to have the same keys
def _may_hold_secret(key: str) -> bool:
    return bool(_ARGUMENTS.match(key) or _NEVER_STORED.match(key))


def _excerpt(text: str | None, other: str | None) -> str | None:
    """Cut a long value down to the part in which it first differs from the other."""
    if text is None or len(text) <= MAX_VALUE_CHARS:
        return text
    common_chars = sum(takewhile(bool, map(eq, text, other or "", strict=False)))
    start = max(0, common_chars - _CONTEXT_CHARS)
    end = start + MAX_VALUE_CHARS
    return f"{ELLIPSIS * (start > 0)}{text[start:end]}{ELLIPSIS * (end < len(text))}"


def _settings(spec: ScheduleSpec, name: str) -> dict[str, object]:
    """Return the dotted keys and the values that one field of a definition holds."""
    value = getattr(spec, name)
    match name:
        case "trigger":
            return _flatten(_trigger_settings(value))
        case "target":
            return _flatten({TARGET_KINDS[kind_of(value)].file_key: value})
        case "calendars":
            return _flatten({"calendar": {each.name: each.dates for each in value}})
        case "catch_up" if value.is_default:
            return _flatten({"policy": value.policy, "limit": value.limit}, "catch_up.")
        case "start_ms" | "end_ms":
            return _flatten({name.removesuffix("_ms"): None if value is None else format_timestamp(value)})
        case _:
            return _flatten({name: value})


def _trigger_settings(trigger: TriggerSpec) -> dict[str, object]:  # noqa: PLR0911 -- one for each kind
    match trigger:
        case Cron(expression):
            return {"cron": expression}
        case Every(interval_s, int(origin_ms)):
            return {"every_s": interval_s, "origin": format_timestamp(origin_ms)}
        case Every(interval_s):
            return {"every_s": interval_s}
        case At(instants_ms):
            return {"at": [*map(format_timestamp, instants_ms)]}
        case AnyOf(parts):
            return {"triggers": [*map(_trigger_settings, parts)]}
        case After(schedule):
            return {"after": schedule}
        case Manual():
            return {"manual": True}
        case _:
            return {"on" if name == "kinds" else name: value for name, value in asdict(trigger).items()}


def _flatten(fields: Mapping[str, object], prefix: str = "") -> dict[str, object]:
    """Return the fields that are set, expanding nested structs and the first level of tables."""
    flat: dict[str, object] = {}
    for name, value in fields.items():
        if isinstance(value, dict):
            flat.update(zip(_dotted_keys(prefix + name, tuple(value)), value.values(), strict=True))
        elif value in _EMPTY:
            continue
        elif isinstance(value, Struct) and not isinstance(value, SecretName):
            flat |= _flatten(asdict(value), f"{prefix}{name}.")
        else:
            flat[prefix + name] = value
    return flat


@lru_cache(maxsize=16)  # both versions of a table, and the schedules of a large apply, tend to have the same keys
def _dotted_keys(table: str, keys: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(f"{table}.{key}" for key in keys)
