"""Validates a pool's definition, and the name of a group."""

from msgspec import UNSET, UnsetType

from fencepost.models.definitions import PerGroupBody, PoolBody
from fencepost.models.rates import Rate
from fencepost.runner.checkpoint.limits import NO_POOL_LIMIT
from fencepost.runner.management.definitions.policies import MAX_INTEGER, InvalidDefinition
from fencepost.runner.schedule_spec import PoolSpec, Throttle


def pool_spec(body: PoolBody) -> PoolSpec:
    """Return a pool's stored form; raise `InvalidDefinition` if it is invalid."""
    per_group = body.per_group or PerGroupBody()
    throttle = Throttle(
        rate=_checked_rate(body.rate, "rate"),
        group_limit=_checked_limit(per_group.limit, "per_group", "limit"),
        group_rate=_checked_rate(per_group.rate, "per_group", "rate"),
    )
    limit = _checked_limit(body.limit, "limit")
    return PoolSpec(body.name, NO_POOL_LIMIT if limit is None else limit, UNSET if throttle == Throttle() else throttle)


def checked_group(group: str | UnsetType) -> str | UnsetType:
    """Return a group's name unchanged; raise `InvalidDefinition` if it cannot be printed."""
    if group is not UNSET and not group.isprintable():
        raise InvalidDefinition(
            ("group",), "contains a line break or another unprintable character; remove or encode it"
        )
    return group


def _checked_limit(limit: int | UnsetType, *keys: str) -> int | None:
    if limit is UNSET:
        return None
    if limit > MAX_INTEGER:
        raise InvalidDefinition(keys, f"{limit} is too large; the maximum is {MAX_INTEGER}")
    return limit


def _checked_rate(text: str | UnsetType, *keys: str) -> Rate | None:
    try:
        return None if text is UNSET else Rate.parse(text)
    except ValueError as error:
        raise InvalidDefinition(keys, str(error)) from None
