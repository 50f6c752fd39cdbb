"""Describes the dependants of one rerun or of many, for the CLI, the console and the Python client."""

from collections import Counter
from collections.abc import Iterable

from fencepost.client.formatting import plural
from fencepost.models.runs import DependantForm


def describe_starts(dependants: Iterable[DependantForm]) -> list[str]:
    """Return a clause for each schedule that starts. `dependants` has an item for each rerun that concerns it."""
    counts = Counter(each.schedule for each in dependants if each.starts)
    return [
        f"on success, the dependant {schedule} starts too ({plural(count, 'occurrence')})"
        for schedule, count in counts.items()
    ]


def describe_warnings(dependants: Iterable[DependantForm]) -> list[str]:
    """Return a warning for each schedule that is newer than an occurrence."""
    counts = Counter(each for each in dependants if each.is_newer)
    return [each.warning(count) for each, count in counts.items()]
