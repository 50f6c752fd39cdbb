"""Fetches many definitions. Each read costs the voters a round trip, so they share requests."""

from collections.abc import Collection
from contextlib import suppress

from fencepost.client import api
from fencepost.client.sync import Client
from fencepost.errors import Failure
from fencepost.models.definitions import ApplyBody
from fencepost.models.queries import NAMES_PER_PAGE


def fetch_definitions(client: Client, names: Collection[str]) -> dict[str, ApplyBody]:
    """Return the stored definition of each NAMESPACE/NAME, omitting those that cannot be read."""
    ordered = sorted(names)
    found: dict[str, ApplyBody] = {}
    for first in range(0, len(ordered), NAMES_PER_PAGE):
        batch = ordered[first : first + NAMES_PER_PAGE]
        with suppress(Failure):
            rows = client.read_all(api.definitions(names=",".join(batch))).value
            found |= {f"{row.namespace}/{row.name}": row.definition for row in rows}
    return found
