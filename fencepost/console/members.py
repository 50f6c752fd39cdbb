"""Who makes up the cluster, and what is special about each: voters and workers as a person reads them. Pure."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from types import MappingProxyType
from typing import Any, Final

from fencepost.console.times import duration

Row = Mapping[str, Any]

BEHIND: Final = 1_000
"""Fewer entries than that are on their way."""
CLOCK_OFF_S: Final = 1.0
"""Voters hear of each other's clock once a second, and a little late."""
SILENT_POLLS: Final = 2
"""A worker that let so many of its polls pass is silent."""
_SUFFRAGE: Final = MappingProxyType(
    {
        "catching_up": "it catches up, and does not count yet",
        "not_accepted": "its disk is not accepted: docs/how-to/replace-a-voter.md",
        "retired": "its disk was replaced",
    }
)


@dataclass(frozen=True, slots=True)
class VoterRow:
    """One voter.

    Attributes:
        word: what it does: `Decides`, `Follows` or `Away`.
        log: how far it is.
        clock: how its clock stands to that of the asked voter; nothing for that one.
        remarks: what else somebody should know.
    """

    name: str
    word: str
    log: str
    clock: str
    remarks: Sequence[str]


@dataclass(frozen=True, slots=True)
class WorkerRow:
    """One worker.

    Attributes:
        word: `Takes work`, or what keeps it from that.
        silent_s: for how long nobody has heard of it; None if that is not worth a word, or nobody knows.
        drained: since when; None if it is not.
        running: how many attempts it has, of how many at once.
        pools: those that it serves, if not all.
        well: it does what it is there for.
    """

    name: str
    word: str
    silent_s: float | None
    drained: str | None
    running: str
    pools: str
    well: bool


def bears(status: Row) -> int:
    """Return how many more voters may be lost before nobody can decide; less than 0 if nobody can now."""
    voters: Sequence[Row] = status["voters"]
    counting = [each for each in voters if each["connected"] and each["suffrage"] == "voter"]
    return len(counting) - len(voters) // 2 - 1


def voter_rows(status: Row) -> list[VoterRow]:
    """Return the voters as the asked one sees them."""
    newest = max(each["applied_index"] for each in status["voters"])
    return [_voter(each, status, newest) for each in status["voters"]]


def worker_rows(workers: Row, poll_s: float) -> list[WorkerRow]:
    """Return who takes work, and who should: first those that do not, then by name."""
    heard = [_worker(each, poll_s * SILENT_POLLS) for each in workers["workers"]]
    unheard = [WorkerRow(name, "Not heard", None, None, "", "", well=False) for name in workers["unheard"]]
    return sorted([*heard, *unheard], key=lambda each: (each.well, each.name))


def untaken(pool: str, told: Row | None) -> str | None:
    """Return why no worker takes work of a pool, in words; None if one does.

    Args:
        told: what the owner hears of its workers. Without any there is more amiss than a pool, and None is returned too.
    """
    workers = (told or {}).get("workers") or ()
    serving = [each for each in workers if each["pools"] is None or pool in each["pools"]]
    if not workers or any(not each["drained"] and not each["takes_nothing"] for each in serving):
        return None
    return f"no worker of pool {pool} takes work" if serving else f"no worker serves pool {pool}"


def _voter(row: Row, status: Row, newest: int) -> VoterRow:
    if not row["connected"]:
        return VoterRow(row["name"], "Away", "not known", "not known", ())
    behind, ahead_s = newest - row["applied_index"], row["clock_ahead_s"]
    clock = "" if row["name"] == status["node"] else "not known"
    if ahead_s is not None:
        off = f"{duration(abs(ahead_s))} {'ahead' if ahead_s > 0 else 'behind'}"
        clock = "agrees" if abs(ahead_s) < CLOCK_OFF_S else off
    word = "Decides" if row["name"] == status["owner"] else "Follows"
    log = "up to date" if behind < BEHIND else f"{behind:,} entries behind"
    return VoterRow(row["name"], word, log, clock, tuple(_remarks(row)))


def _remarks(row: Row) -> Iterator[str]:
    if row["suffrage"] in _SUFFRAGE:
        yield _SUFFRAGE[row["suffrage"]]
    if row["disk_low"]:
        yield "its disk is nearly full"


def _worker(row: Row, silent_s: float) -> WorkerRow:
    silent = row["last_contact_s"] if row["last_contact_s"] > silent_s else None
    word = "Takes work"
    if row["drained"]:
        word = "Drained"
    elif silent is not None:
        word = "Silent"
    elif row["takes_nothing"]:
        word = "Takes nothing"
    return WorkerRow(
        name=row["name"],
        word=word,
        silent_s=silent,
        drained=row["drained"],
        running=_running(row["places"]),
        pools="" if row["pools"] is None else ", ".join(row["pools"]) or "none",
        well=word == "Takes work",
    )


def _running(places: Sequence[Row]) -> str:
    """Return how many attempts a worker has: `3 of 8`, or of each kind and pool that has places of its own and some taken."""
    if len(places) == 1 and places[0]["kind"] is None and places[0]["pool"] is None:
        return f"{places[0]['taken']} of {places[0]['most']}"
    return ", ".join(f"{_group(each)} {each['taken']:,} of {each['most']:,}" for each in places if each["taken"])


def _group(places: Row) -> str:
    return f"pool {places['pool']}" if places["pool"] else places["kind"] or "other"
