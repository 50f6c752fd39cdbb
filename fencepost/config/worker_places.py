"""Parses `slots` in worker.toml: one number, or a table of limits by job kind and pool."""

from collections.abc import Collection

from msgspec import Struct

from fencepost.config.toml_file import TomlFile
from fencepost.config.toml_lines import Keys
from fencepost.worker.protocol.slots import KINDS, MAX_PLACES, Kind, Places


class SlotsForm(Struct, forbid_unknown_fields=True):
    """The `slots` table; `other` is shared by all kinds that are not listed."""

    command: int | None = None
    webhook: int | None = None
    task: int | None = None
    remote: int | None = None
    other: int | None = None
    pool: dict[str, int] = {}


def places_of(
    file: TomlFile, slots: int | SlotsForm, pools: Collection[str], serves: Collection[Kind] | None
) -> Places:
    """Validate `slots` against the worker's pools and job kinds (`serves`, None for all). Raises Mistake."""
    if isinstance(slots, int):
        return Places(_count(file, ("slots",), slots))
    stated: dict[Kind, int | None] = {kind: getattr(slots, kind) for kind in KINDS}
    kinds: dict[str, int] = {
        kind: _count(file, ("slots", kind), most) for kind, most in stated.items() if most is not None
    }
    taken = KINDS if serves is None else serves
    for kind in kinds:
        if kind not in taken:
            raise file.mistake(("slots", kind), f'slots.{kind} has no effect, because serves does not list "{kind}"')
    unplaced = [kind for kind in taken if kind not in kinds]
    if unplaced and slots.other is None:
        raise file.mistake(
            ("slots",),
            f"slots has no entry for {' and '.join(unplaced)}: add other = 8 for all unlisted kinds, or restrict"
            " this worker with serves",
        )
    other = 0 if slots.other is None else _count(file, ("slots", "other"), slots.other)
    places = Places(
        other, kinds, {pool: _count(file, ("slots", "pool", pool), most) for pool, most in slots.pool.items()}
    )
    if places.in_all > MAX_PLACES:
        raise file.mistake(("slots",), f"slots has {places.in_all} in total; {MAX_PLACES} is the maximum")
    for pool, most in places.pools.items():
        if pool not in pools:
            raise file.mistake(
                ("slots", "pool", pool), f"slots.pool.{pool} has no effect, because pools does not list it"
            )
        if most > places.in_all:
            words = f"slots.pool.{pool} = {most}, but there are only {places.in_all} slots in total"
            raise file.mistake(("slots", "pool", pool), words)
    return places


def _count(file: TomlFile, keys: Keys, number: int) -> int:
    if not 1 <= number <= MAX_PLACES:
        name = ".".join(map(str, keys))
        raise file.mistake(keys, f"{name} = {number}; it must be from 1 to {MAX_PLACES}")
    return number
