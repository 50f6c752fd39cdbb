"""Parses `slots` in worker.toml: one number, or a table of limits by job kind and pool."""

from collections.abc import Collection

from msgspec import Struct

from fencepost.config.toml_file import TomlFile
from fencepost.config.toml_lines import Keys
from fencepost.worker.protocol.kinds import DEFAULT_KINDS, TARGET_KINDS, Kind
from fencepost.worker.protocol.slots import MAX_SLOTS, Places


class SlotsForm(Struct, forbid_unknown_fields=True):
    """The `slots` table."""

    command: int | None = None  # Slots for commands.
    webhook: int | None = None  # Slots for webhooks.
    task: int | None = None  # Slots for Python tasks.
    remote: int | None = None  # Slots for remote jobs.
    pod: int | None = None  # Slots for Kubernetes pods.
    other: int | None = None  # Shared by unlisted types. Required unless every served type is listed.
    pool: dict[str, int] = {}  # Slots for each pool, of any type.


def parse_slots(
    file: TomlFile, slots: int | SlotsForm, pools: Collection[str] | None, serves: Collection[Kind] | None
) -> Places:
    """Convert a worker's `slots` setting, a total or a table by job kind and pool, into its slot limits.

    Raises InputError unless they fit the worker's `pools` and the kinds that it `serves` (None for all).
    """
    if isinstance(slots, int):
        return Places(_check_slot_count(file, ("slots",), slots))
    configured: dict[Kind, int | None] = {kind: getattr(slots, kind) for kind in TARGET_KINDS}
    kinds: dict[str, int] = {
        kind: _check_slot_count(file, ("slots", kind), limit) for kind, limit in configured.items() if limit is not None
    }
    served = DEFAULT_KINDS if serves is None else serves
    for kind in kinds:
        if kind not in served:
            raise file.error_at(("slots", kind), f'slots.{kind} has no effect, because serves does not list "{kind}"')
    unlisted = [kind for kind in served if kind not in kinds]
    if unlisted and slots.other is None:
        raise file.error_at(
            ("slots",),
            f"slots has no entry for {' and '.join(unlisted)}: add other = 8 for all unlisted kinds, or restrict"
            " this worker with serves",
        )
    other = 0 if slots.other is None else _check_slot_count(file, ("slots", "other"), slots.other)
    limits = Places(
        other,
        kinds,
        {pool: _check_slot_count(file, ("slots", "pool", pool), limit) for pool, limit in slots.pool.items()},
    )
    if limits.total > MAX_SLOTS:
        raise file.error_at(("slots",), f"slots has {limits.total} in total; {MAX_SLOTS} is the maximum")
    for pool, limit in limits.pools.items():
        if pools is not None and pool not in pools:
            raise file.error_at(
                ("slots", "pool", pool), f"slots.pool.{pool} has no effect, because pools does not list it"
            )
        if limit > limits.total:
            message = f"slots.pool.{pool} = {limit}, but there are only {limits.total} slots in total"
            raise file.error_at(("slots", "pool", pool), message)
    return limits


def _check_slot_count(file: TomlFile, keys: Keys, number: int) -> int:
    """Return `number`; raise a configuration error unless it is from 1 to MAX_SLOTS."""
    if not 1 <= number <= MAX_SLOTS:
        name = ".".join(map(str, keys))
        raise file.error_at(keys, f"{name} = {number}; it must be from 1 to {MAX_SLOTS}")
    return number
