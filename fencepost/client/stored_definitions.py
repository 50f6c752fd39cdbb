"""Fetches many definitions. Each read costs the voters a round trip, so they share requests."""

from collections.abc import Collection
from contextlib import suppress
from itertools import batched

from fencepost.client import api
from fencepost.client.sync import Client
from fencepost.errors import Failure
from fencepost.models.definitions import ApplyBody
from fencepost.models.queries import NAMES_PER_PAGE


def fetch_definitions(client: Client, names: Collection[str]) -> dict[str, ApplyBody]:
    """Return the stored definition of each NAMESPACE/NAME, omitting those that cannot be read."""
    found: dict[str, ApplyBody] = {}
    for batch in batched(sorted(names), NAMES_PER_PAGE, strict=False):
        with suppress(Failure):
            rows = client.read_all(api.definitions(names=",".join(batch))).value
            found |= {f"{row.namespace}/{row.name}": row.definition for row in rows}
    return found
