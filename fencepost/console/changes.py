"""Who changed what, as sentences: however many lines of the trail one change has left. Pure."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby
from types import MappingProxyType
from typing import Any, Final

Row = Mapping[str, Any]

_VERBS: Final = MappingProxyType(
    {
        "accept_clock": "accepted the clocks",
        "acquire": "took over",
        "add": "invited",
        "apply": "applied",
        "attest": "attested",
        "backfill": "backfilled",
        "cancel": "cancelled",
        "delete": "deleted",
        "disable": "disabled",
        "drain": "drained",
        "enable": "enabled",
        "freeze": "froze the cluster",
        "join": "joined",
        "redeliver": "sent again",
        "rerun": "ran again",
        "restore": "restored",
        "revoke": "revoked",
        "rotate": "renewed",
        "trigger": "triggered",
        "undrain": "gave work again to",
        "unfreeze": "let the cluster start work again",
    }
)
_WORD_OF: Final = "attested by "
_OF_ALL: Final = ", with all of incarnation "
"""What stands around a person's name on the trail."""
_POOLS: Final = "pools"
"""What the line of an apply says that is about pools; its evidence tells how large they are."""
_OF_RUNS: Final = frozenset({"attest", "backfill", "cancel", "redeliver", "rerun", "trigger"})


@dataclass(frozen=True, slots=True)
class Change:
    """One thing that somebody asked for.

    Attributes:
        revision: of the checkpoint that it made; later changes have higher ones.
        what: a name, `3 schedules`, or nothing where the verb says it all.
        names: what it was about, if that is more than one.
        run_id: the run that it was about, if it was one.
        because: in their own words; None if they gave none.
        by_voter: nobody asked for it: a voter came to own.
    """

    revision: int
    at: str
    who: str
    verb: str
    what: str
    names: Sequence[str]
    run_id: str | None
    because: str | None
    by_voter: bool


def changes(rows: Iterable[Row]) -> list[Change]:
    """Return what `/v1/events?changes=true` lists, newest first as it came.

    Whoever may not read the evidence is told of the same changes.
    """
    found = groupby(rows, key=lambda row: (row["revision"], actor_name(row), row["op"]))
    return [_change(list(group)) for _, group in found]


def actor_name(event: Row) -> str:
    """Return who did something: of an attest the person whose word it is, with the credential that it came by."""
    name = (event["why"] or "").partition(_WORD_OF)[2].partition(_OF_ALL)[0] if event["op"] == "attest" else ""
    return f"{name} ({event['actor']})" if name else str(event["actor"])


def _change(group: Sequence[Row]) -> Change:
    first, count = group[0], len(group)
    op, of_run = first["op"], first["op"] in _OF_RUNS
    what = (first["schedule"] or "a run") if of_run else (first["why"] or "")
    if op == "acquire":
        what = f"from {first['from']}" if first["from"] and first["from"] != first["to"] else ""
    elif count > 1:
        what = _counted(group) if op == "apply" else f"{count} {'runs' if of_run else 'of them'}"
    reasons = (row["evidence"] for row in reversed(group) if count == 1 or row["why"] != _POOLS)
    named = (row["schedule"] if of_run else row["why"] for row in reversed(group))
    return Change(
        revision=first["revision"],
        at=first["at"],
        who=actor_name(first),
        verb=_VERBS.get(op, op.replace("_", " ")),
        what=what,
        names=tuple(dict.fromkeys(name for name in named if name)) if count > 1 else (),
        run_id=first["run_id"] if of_run and count == 1 else None,
        because="; ".join(dict.fromkeys(filter(None, reasons))) or None,
        by_voter=op == "acquire",
    )


def _counted(group: Sequence[Row]) -> str:
    """Return of what somebody applied how much: `9 schedules, 1 endpoint and pools`."""
    endpoints = sum((row["why"] or "").startswith("endpoint ") for row in group)
    pools = sum(row["why"] == _POOLS for row in group)
    counts = {"schedule": len(group) - endpoints - pools, "endpoint": endpoints}
    told = [f"{count} {kind}{'' if count == 1 else 's'}" for kind, count in counts.items() if count]
    told += [_POOLS] if pools else []
    return " and ".join(filter(None, (", ".join(told[:-1]), told[-1])))
