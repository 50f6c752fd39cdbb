"""Validates schedule policies. Each function raises `InvalidDefinition` for an invalid value."""

from typing import Final, Literal

from msgspec import UNSET, UnsetType

from fencepost.models.common import Overlap
from fencepost.models.definitions import CatchUpBody, RetryBody, ScheduleBody
from fencepost.models.jobs import JobBody
from fencepost.runner.checkpoint.limits import MAX_BACKOFF_MS, MAX_JITTER_MS, MAX_WAITING, MAX_WINDOW_S
from fencepost.runner.schedule_spec import DEFAULT_DEADLINE_S, CatchUp, Retry

MAX_INTEGER: Final = 2**31 - 1
"""The largest integer in a definition."""
MAX_FACTOR: Final = 100
MAX_RETENTION_S: Final = 3_650 * 86_400
DEFAULT_CONCURRENT: Final = 10
DEFAULT_QUEUED: Final = 100
MIN_DEADLINE_S: Final = 60
IDEMPOTENT_ATTEMPTS: Final = 3

_MILLI: Final = 1_000
_MAX_SHOWN: Final = 10**30
_SIGNALS: Final = range(-64, 0)
_CODES: Final = range(1, 256)


class InvalidDefinition(ValueError):
    """An invalid value in a definition; `keys` is its path."""

    def __init__(self, keys: tuple[str | int, ...], message: str) -> None:
        super().__init__(message)
        self.keys = keys


def default_attempts(*, idempotent: bool | UnsetType) -> int:
    """Return the attempts of work other than a webhook whose retry policy does not set them."""
    return IDEMPOTENT_ATTEMPTS if idempotent is True else 1


def default_on_unknown(*, idempotent: bool | UnsetType) -> Literal["hold", "prove"]:
    return "prove" if idempotent is True else "hold"


def check_webhook_is_undeclared(*, idempotent: bool | UnsetType) -> None:
    """Raise InvalidDefinition if a webhook's schedule or job sets `idempotent`."""
    if idempotent is not UNSET:
        message = "does not apply to webhooks, which are sent at least once under one idempotency key; leave it out"
        raise InvalidDefinition(("idempotent",), message)


def checked_retry(
    body: RetryBody, *, is_webhook: bool = False, has_exit_code: bool = True, idempotent: bool | UnsetType = UNSET
) -> Retry:
    """Return a retry policy in its stored, integer form, or raise InvalidDefinition.

    Args:
        is_webhook: the target is a webhook, which by default retries until its deadline.
        has_exit_code: the target is a command.
    """
    attempts = body.attempts if is_webhook or body.attempts is not None else default_attempts(idempotent=idempotent)
    if attempts is not None and attempts > MAX_INTEGER:
        raise InvalidDefinition(("retry", "attempts"), f"{body.attempts} is too large; the maximum is {MAX_INTEGER}")
    if not 1 <= body.factor <= MAX_FACTOR:
        raise InvalidDefinition(("retry", "factor"), f"{body.factor} is out of range; use 1 to {MAX_FACTOR}")
    factor_milli = round(body.factor * _MILLI)
    if factor_milli / _MILLI != body.factor:
        raise InvalidDefinition(("retry", "factor"), f"{body.factor} has more than three decimals")
    for key, delay_ms in (("backoff_ms", body.backoff_ms), ("max_ms", body.max_ms)):
        if delay_ms > MAX_BACKOFF_MS:
            message = f"it is longer than {MAX_BACKOFF_MS // 86_400_000} days, the maximum backoff"
            raise InvalidDefinition(("retry", key), message)
    if body.backoff_ms > body.max_ms:
        raise InvalidDefinition(
            ("retry", "backoff_ms"), "the first delay is longer than max; raise max or lower backoff"
        )
    if body.on_exit_codes is not None and not has_exit_code:
        raise InvalidDefinition(("retry", "on_exit_codes"), "only a command has an exit code; leave it out")
    if (body.jitter_ms or 0) > MAX_JITTER_MS:
        raise InvalidDefinition(("retry", "jitter_ms"), f"{body.jitter_ms} ms is out of range; use 0 s to 24 h")
    exit_codes = _checked_exit_codes(body.on_exit_codes)
    return Retry(attempts, body.backoff_ms, factor_milli, body.max_ms, exit_codes, body.jitter_ms or UNSET)


def checked_duration(keys: tuple[str, ...], seconds: int, limit_s: int = MAX_RETENTION_S) -> int:
    """Return a duration unchanged; raise InvalidDefinition at the key path `keys` unless it is 1 s to `limit_s`."""
    if not 1 <= seconds <= limit_s:
        raise InvalidDefinition(keys, f"{seconds} s is out of range; use 1 s to {limit_s // 86_400} d")
    return seconds


def checked_count(key: str, count: int | None) -> int | None:
    """Return an optional number of runs unchanged; raise InvalidDefinition if it is out of range."""
    if count is not None:
        _require_in_range((key,), count, MAX_INTEGER)
    return count


def checked_catch_up(body: CatchUpBody) -> CatchUp:
    """Convert a catch-up policy; raise InvalidDefinition if its window or limit is out of range."""
    _require_in_range(("catch_up", "limit"), body.limit, MAX_WAITING)
    if body.window_s is UNSET:
        return CatchUp(policy=body.policy, limit=body.limit, is_default=True)
    return CatchUp(checked_duration(("catch_up", "window_s"), body.window_s, MAX_WINDOW_S), body.policy, body.limit)


def checked_jitter(jitter_ms: int) -> int:
    """Return `jitter_ms` unchanged; raise InvalidDefinition unless it is 0 to 24 hours."""
    if not 0 <= jitter_ms <= MAX_JITTER_MS:
        raise InvalidDefinition(("jitter_ms",), f"{jitter_ms} ms is out of range; use 0 s to 24 h")
    return jitter_ms


def checked_deadline(deadline_s: int | None) -> int:
    """Return a delivery's deadline, or the default for None; raise InvalidDefinition if it is out of range."""
    if deadline_s is None:
        return DEFAULT_DEADLINE_S
    if not MIN_DEADLINE_S <= deadline_s <= MAX_WINDOW_S:
        raise InvalidDefinition(
            ("deadline_s",), f"{deadline_s} s is out of range; use 1 m to {MAX_WINDOW_S // 86_400} d"
        )
    return deadline_s


def declared_required(body: JobBody | ScheduleBody) -> bool | UnsetType:
    """Return the setting `required`, which a `required_within` implies."""
    return True if body.required is UNSET and body.required_within_s is not UNSET else body.required


def checked_required_within(within_s: int | UnsetType, *, required: bool | UnsetType) -> int | UnsetType:
    """Return `within_s` unchanged; raise InvalidDefinition if it is out of range, or set for work that is not required."""
    if within_s is UNSET:
        return UNSET
    if required is False:
        raise InvalidDefinition(
            ("required_within_s",), "applies only to required work, but required is false; remove one"
        )
    return checked_duration(("required_within_s",), within_s)


def checked_max_concurrent(overlap: Overlap, max_concurrent: int | None) -> int | None:
    """Return the concurrency limit or its default under `allow`, else None; raise `InvalidDefinition` if invalid."""
    if overlap != "allow":
        _require_unset("max_concurrent", max_concurrent, "allow", overlap)
        return None
    if max_concurrent is None:
        return DEFAULT_CONCURRENT
    _require_in_range(("max_concurrent",), max_concurrent, MAX_WAITING)
    return max_concurrent


def checked_queue_limit(overlap: Overlap, queue_limit: int | None) -> int:
    """Return the queue limit or its default; raise `InvalidDefinition` if out of range or set without `queue_all`."""
    if overlap != "queue_all":
        _require_unset("queue_limit", queue_limit, "queue_all", overlap)
    if queue_limit is None:
        return DEFAULT_QUEUED
    _require_in_range(("queue_limit",), queue_limit, MAX_WAITING)
    return queue_limit


def _require_in_range(keys: tuple[str, ...], value: int, limit: int) -> None:
    """Raise InvalidDefinition at the key path `keys` unless `value` is 1 to `limit`."""
    if not 1 <= value <= limit:
        shown = value if abs(value) < _MAX_SHOWN else "the number"
        raise InvalidDefinition(keys, f"{shown} is out of range; use 1 to {limit}")


def _require_unset(key: str, value: int | None, required: Overlap, overlap: Overlap) -> None:
    """Raise InvalidDefinition if `value` is set, explaining that `key` requires the overlap policy `required`."""
    if value is not None:
        message = f'{value} requires overlap = "{required}", not "{overlap}"; leave it out or change overlap'
        raise InvalidDefinition((key,), message)


def _checked_exit_codes(given: tuple[int, ...] | None) -> tuple[int, ...] | None:
    """Validate, sort and deduplicate exit codes, so that reordering them is not an edit."""
    if given is None:
        return None
    for code in given:
        if code not in _CODES and code not in _SIGNALS:
            raise InvalidDefinition(
                ("retry", "on_exit_codes"),
                f"{code} is not a failure exit code; use 1 to 255, or -N for signal N",
            )
    return tuple(sorted(set(given)))
