"""The view of a voter, for people: first whether the cluster can decide, then what needs a human, then the rest."""

from collections.abc import Iterator, Mapping, Sequence
from itertools import groupby
from math import inf
from typing import Any, Final

from fencepost.cli.output import Bad, Good, Page, Part, Table, Warn, cell, format_duration

Row = Mapping[str, Any]
MOST_NAMED: Final = 5
MOST_COPIES: Final = 20
"""Of one credential; more are counted."""
ENDS_SOON_DAYS: Final = 60
_COUNTS: Final = {"voter": "yes", "catching_up": "catches up", "not_accepted": "not accepted", "retired": "replaced"}
_CLOCKS: Final = {
    "clock_stepped": (
        "The clocks jumped (clock_stepped): nothing is planned. Compare `date -u` on the voters with a clock that you trust."
        " Set wrong ones right. If they are right, run `fencepost clock accept`: it cannot be taken back."
    ),
    "clock_behind": (
        "The clocks are behind what is on record (clock_behind): nothing is planned until they reach {now}."
        " Set wrong ones right. If they are right, `fencepost trigger` runs what cannot wait."
    ),
}
_NO_BACKUP: Final = "No backup is on record: docs/how-to/backup.md says how to have one taken each night."
_DETAILS: Final = (
    "cluster_id",
    "generation",
    "cluster_version",
    "role",
    "epoch",
    "revision",
    "term",
    "applied_index",
    "tzdata",
)


def status(answer: Row) -> Page:
    """Return one voter's view of the cluster."""
    voters = [
        (
            *(each["name"], each["connected"], _counts(each)),
            *(each["applied_index"], each.get("disk_id")),
        )
        for each in answer["voters"]
    ]
    runs = ", ".join(f"{count} {name}" for name, count in sorted(answer["runs"].items()) if count)
    details = ", ".join(f"{key.replace('_', ' ')} {cell(answer[key])}" for key in _DETAILS if key in answer)
    return [
        *headline(answer),
        *_upgrading(answer),
        *_mixed_tzdata(answer),
        "",
        Table(("VOTER", "CONNECTED", "COUNTS", "APPLIED INDEX", "DISK"), voters, spare=("DISK",)),
        "",
        _workers(answer),
        *_unheard(answer),
        "",
        f"Runs on record: {runs or 'none'}.",
        f"Last backup: {cell(answer['backup'])}." if answer.get("backup") else _NO_BACKUP,
        f"{cell(answer['node'])} was asked: {details}.",
    ]


def _counts(voter: Row) -> object:
    return "no, disk full" if voter.get("disk_full") else _COUNTS.get(voter.get("suffrage", ""), voter.get("suffrage"))


def headline(answer: Row) -> list[Part]:
    """Return whether the cluster can decide, as far as the asked voter knows, and what needs a human."""
    needs = list(_needs(answer))
    calm: list[Part] = [Good("Nothing needs a human.")]
    return [_decides(answer), *(needs or (calm if answer["owner"] else []))]


def _decides(answer: Row) -> str:
    away = [cell(each["name"]) for each in answer["voters"] if not each["connected"]]
    here = f"{len(answer['voters']) - len(away)} of {len(answer['voters'])} voters are linked to {cell(answer['node'])}"
    here += f"; away: {', '.join(away)}" if away else ""
    if answer["owner"] is None:
        return Bad(f"Nobody decides now: nothing is started. {here}.")
    return (Warn if away else Good)(f"{cell(answer['owner'])} decides. {here}.")


def _needs(answer: Row) -> Iterator[str]:
    """Yield what needs a human, or keeps work from being started."""
    yield from map(Bad, of_cluster(answer))
    if unresolved := answer["unresolved"]:
        whose = "1 run waits" if unresolved == 1 else f"{unresolved} runs wait"
        ended = "it" if unresolved == 1 else "they"
        yield Bad(
            f"- {whose} for a human, since nobody can tell how {ended} ended: `fencepost unknown` says what to do."
        )
    if troubled := answer["troubled"]:
        named = [f"{each['name']} ({each['by']})" for each in troubled[:MOST_NAMED]]
        more = f" and {len(troubled) - MOST_NAMED} more" if len(troubled) > MOST_NAMED else ""
        yield Bad(f"- Not well: {', '.join(named)}{more}. `fencepost schedules` says since when.")
    yield from map(Bad, _held_up(answer.get("held_up") or ()))
    yield from map(Bad, untold(answer))


def _held_up(endpoints: Sequence[Row]) -> Iterator[str]:
    """Yield for which endpoints deliveries wait that may never come to be sent."""
    for each in endpoints[:MOST_NAMED]:
        wait = "1 delivery waits" if each["waiting"] == 1 else f"{each['waiting']} deliveries wait"
        yield f"- {wait} for endpoint {each['name']}: {each['says']}."
    if len(endpoints) > MOST_NAMED:
        yield f"- So it is with {len(endpoints) - MOST_NAMED} more endpoints: `fencepost endpoints` says why."


def untold(answer: Row) -> Iterator[str]:
    """Yield by which rules somebody may not have been told."""
    return (f"- Somebody may not have been told by {each}" for each in answer.get("untold", ()))


def of_cluster(answer: Row) -> Iterator[str]:
    """Yield what is wrong with the cluster itself, and what to do."""
    if frozen := answer.get("frozen"):
        why = f" ({cell(frozen['because'])})" if frozen.get("because") else ""
        yield f"- Frozen since {frozen['since']} by {frozen['by']}{why}: nothing is started. `fencepost unfreeze` ends that."
    if answer.get("trouble"):
        yield f"- {answer['node']} is not ready: {answer['trouble']}"
    yield from _strange(answer)
    yield from _away(answer)
    yield from _ending(answer)
    if answer.get("clock") in _CLOCKS:
        yield f"- {_CLOCKS[answer['clock']].format(now=cell(answer.get('now')))}"
    if full := [cell(each["name"]) for each in answer["voters"] if each.get("disk_full")]:
        yield f"- Disk full: {', '.join(full)}. Until there is space such a voter neither leads, votes nor follows. Make room there."
    low = [each for each in answer["voters"] if each.get("disk_low")]
    if nearly := [each["name"] for each in low if not each.get("disk_full")]:
        yield _nearly_full(nearly, stops=len(answer["voters"]) - len(low) <= len(answer["voters"]) // 2)
    if answer["workers"] == []:
        yield f"- No worker is there: nothing can run.{_start_unheard(answer)}"
    yield from _out_of_contact(answer)
    for name, why in (answer.get("refused") or {}).items():
        yield f"- {name} is refused: {why}."
    for each in answer["workers"] or ():
        if each.get("takes_nothing") and not each.get("drained") and not _is_lost(each, answer):
            yield f"- {each['name']} runs nothing and takes nothing: its log says why, such as a full disk."
    yield from _unserved(answer)
    yield from _uncalled(answer.get("uncalled") or ())


def _strange(answer: Row) -> Iterator[str]:
    """Yield which disks keep a restored cluster from deciding, since the asked voter's restore did not make them."""
    strange = [cell(each["name"]) for each in answer["voters"] if each.get("suffrage") == "not_accepted"]
    if strange and answer["owner"] is None and answer.get("generation", 1) > 1:
        own, names = cell(answer["node"]), ", ".join(strange)
        yield (
            f"- {names}: not of the restore that made {own}. Keep the folders that one host's restore made, and bring"
            " each to its own host: docs/how-to/disaster-recovery.md."
        )


def _away(answer: Row) -> Iterator[str]:
    """Yield which voters are away, what that stops or how many more may be lost, and what to do."""
    voters = answer["voters"]
    away = [cell(each["name"]) for each in voters if not each["connected"]]
    if not away:
        return
    able = sum(bool(each["connected"] and not each.get("disk_full")) for each in voters)
    losses = able - len(voters) // 2
    are = f"{', '.join(away)} {'is' if len(away) == 1 else 'are'} away"
    stops = "one more loss stops all work" if losses == 1 else f"{losses} more losses stop all work"
    if answer["owner"] is None:
        stops = f"it takes {len(voters) // 2 + 1} of {len(voters)} voters to decide, and all of them the first time"
    elif losses < 1:
        stops = f"{cell(answer['node'])} reaches no majority"
    todo = (
        "Start its runner again, or mend the network" if len(away) == 1 else "Start their runners, or mend the network"
    )
    yield f"- {are}; {stops}. {todo}; if a disk or a host is lost: docs/how-to/replace-a-voter.md."


def _out_of_contact(answer: Row) -> Iterator[str]:
    """Yield which workers are lost, by their credentials: of the copies of a program one that polls is enough."""
    lost = [
        f"{name} ({format_duration(min(each['last_contact_s'] for each in copies))})"
        for name, copies in _by_credential(answer["workers"] or ())
        if all(_is_lost(each, answer) and not each.get("drained") for each in copies)
    ]
    if lost:
        more = f" and {len(lost) - MOST_NAMED} more" if len(lost) > MOST_NAMED else ""
        todo = "Start it again on its host" if len(lost) == 1 else "Start them again on their hosts"
        todo += ": a worker's report may resolve what waits for a human" if answer["unresolved"] else ""
        yield f"- Out of contact: {', '.join(lost[:MOST_NAMED])}{more}. {todo}; if a host is lost: docs/recovery.md."


def _is_lost(worker: Row, answer: Row) -> bool:
    """Return whether a worker is silent for so long that its runs are given up, and it gets no others."""
    return bool(worker.get("last_contact_s", 0.0) >= answer.get("timing", {}).get("contact_s", inf))


def _by_credential(workers: Sequence[Row]) -> Iterator[tuple[str, list[Row]]]:
    """Yield the workers of each credential: copies of a program share one, and are called `CREDENTIAL/COPY`."""
    return ((name, list(group)) for name, group in groupby(workers, key=lambda each: each["name"].partition("/")[0]))


def _unserved(answer: Row) -> Iterator[str]:
    """Yield the pools in which runs wait although some workers are there, since none of them takes work of it."""
    workers = answer["workers"] or ()
    for pool in answer.get("waiting_pools", ()) if workers else ():
        serving = serving_pool(pool, workers)
        if not serving:
            invites = f"`fencepost worker add NAME --pools {pool}` invites one"
            yield f"- Runs wait, and no worker serves pool {pool}: {invites}.{_start_unheard(answer)}"
        elif all(each.get("drained") or each.get("takes_nothing") or _is_lost(each, answer) for each in serving):
            drained = [each["name"] for each in serving if each.get("drained") and not _is_lost(each, answer)]
            if not drained:
                yield f"- Runs wait in pool {pool}, and no worker takes them."
                continue
            are = f"{', '.join(drained)} {'is' if len(drained) == 1 else 'are'} drained"
            then = f"`fencepost undrain {drained[0]}` gives it work again"
            yield f"- Runs wait in pool {pool}: {are}, and nobody else takes them; {then}."


def _start_unheard(answer: Row) -> str:
    """Return which workers may serve what nobody does: they ended, or this owner has not heard them yet."""
    names = _unheard_names(answer)
    more = f" and {len(names) - MOST_NAMED} more" if len(names) > MOST_NAMED else ""
    return f" Not heard: {', '.join(names[:MOST_NAMED])}{more}; start what should run." if names else ""


def serving_pool(pool: str, workers: Sequence[Row]) -> list[Row]:
    """Return the workers that are there for a pool, whether or not they take work now."""
    return [each for each in workers if each.get("pools") is None or pool in each["pools"]]


def _uncalled(schedules: Sequence[Row]) -> Iterator[str]:
    """Yield the schedules whose call no worker can make."""
    yield from (f"- {each['name']} cannot run: {each['says']}." for each in schedules[:MOST_NAMED])
    if len(schedules) > MOST_NAMED:
        yield f"- Nor can {len(schedules) - MOST_NAMED} more: `fencepost schedules` says why."


def _nearly_full(low: Sequence[str], *, stops: bool) -> str:
    """Return whose disks are nearly full, and whether that stops new work."""
    nothing = ": nothing new begins. Delete, disable, cancel and attest go on" if stops else ""
    return f"- Nearly full: the {'disk' if len(low) == 1 else 'disks'} of {', '.join(low)}{nothing}."


def _ending(answer: Row) -> Iterator[str]:
    """Yield which certificates end soon, and what to do: a voter renews its own long before that."""
    for holder, days in answer.get("certificates", {}).items():
        if days < ENDS_SOON_DAYS:
            when = f"ends in {days} days" if days > 0 else "has ended, or ends today"
            todo = f"the log of {answer['node']} says why it is not renewed"
            if holder == "authority":
                todo = "all others end with it: docs/how-to/tls.md says how to replace it"
            yield f"- The certificate of {holder} {when}; {todo}."


def _upgrading(answer: Row) -> Iterator[str]:
    """Yield which voters run a later program than the cluster can make use of yet."""
    now = answer.get("cluster_version", 0)
    newer = [cell(each["name"]) for each in answer["voters"] if (each.get("version") or 0) > now]
    if newer:
        yield Warn(
            f"An upgrade is under way: {', '.join(newer)} can do more than the others. What is new has to wait until all voters"
            " run the new program; then none can go back: docs/how-to/upgrade.md."
        )


def _mixed_tzdata(answer: Row) -> Iterator[str]:
    versions = {each["name"]: each["tzdata"] for each in answer["voters"] if each.get("tzdata")}
    if len(set(versions.values())) > 1:
        listed = ", ".join(f"{cell(name)} {cell(version)}" for name, version in versions.items())
        yield Warn(
            f"Voters have different tzdata versions ({listed}), so a failover can move run times."
            " Install the same version on every voter and restart them one at a time."
        )


def _workers(answer: Row) -> Part:
    if answer["workers"] is None:
        return f"Workers: only the owner knows them, and that is {answer['owner'] or 'nobody now'}."
    rows: list[tuple[str | None, ...]] = []
    for holder, workers in _by_credential(answer["workers"]):
        rows += [
            (
                *(each["name"], f"{each['last_contact_s']:.1f} s ago", each.get("drained"), each["incarnation"]),
                _places(each.get("places", ())),
            )
            for each in workers[:MOST_COPIES]
        ]
        if len(workers) > MOST_COPIES:
            rows.append((f"{holder}/…", f"{len(workers) - MOST_COPIES} more", None, "", ""))
    head = ("WORKER", "LAST CONTACT", "DRAINED SINCE", "INCARNATION", "PLACES TAKEN")
    return Table(head, rows, empty="No worker is there.", spare=("INCARNATION",))


def _unheard(answer: Row) -> Iterator[str]:
    """Yield which workers may be dead since before the owner took over: it knows them by their credentials alone."""
    if names := _unheard_names(answer):
        more = f" and {len(names) - MOST_NAMED} more" if len(names) > MOST_NAMED else ""
        todo = "Start what should run; `fencepost credential revoke` ends what is gone for good"
        yield f"{', '.join(names[:MOST_NAMED])}{more}: not heard since {cell(answer['owner'])} took over. {todo}."


def _unheard_names(answer: Row) -> list[str]:
    return [name for name in answer.get("unheard") or () if name not in (answer.get("refused") or ())]


def _places(places: Sequence[Row]) -> str:
    """Return how many attempts a worker has, and how many it takes: `3 of 8`, or `command 8 of 8, other 1 of 20`."""
    if len(places) == 1 and places[0]["kind"] is None:
        return f"{places[0]['taken']} of {places[0]['most']}"
    return ", ".join(f"{_named(each)} {each['taken']} of {each['most']}" for each in places)


def _named(places: Row) -> str:
    """Return whose places these are."""
    return f"pool {places['pool']}" if places["pool"] else places["kind"] or "other"
