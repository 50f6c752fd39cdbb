"""What facts mean: one finding each, good or with what to do about it. Pure."""

import hmac
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path
from statistics import median
from typing import Final, Literal

from fencepost.client.health import CERTIFICATE_WARNING_DAYS
from fencepost.cluster.http.load_limits import DEFAULT_LIMITS
from fencepost.cluster.storage.disk_space import LOW_BYTES
from fencepost.config.files import NodeConfig
from fencepost.config.layout import FOLDER
from fencepost.doctor.facts import ClientFacts, Disk, Facts, NodeFacts, Probe, Unreadable, WorkerFacts
from fencepost.models.cluster import ALLOW_POOL_HINT
from fencepost.runner.settings import Timing

Verdict = Literal["good", "note", "wrong"]

SLOW_S: Final = 0.02
"""A write that takes longer to be durable holds each decision up, for people to notice."""
TOO_SLOW_S: Final = 0.2
"""Voters elect another leader when one is silent for 0.3 s."""
SCARCE_BYTES: Final = 1 << 30
WORKER_LOW_BYTES: Final = 80 << 20
"""A worker takes nothing new with less, as `worker/engine/disk_space.py` has it."""
CLOCK_TOLERANCE_S: Final = 2.0
_AUTHENTICATED: Final = (HTTPStatus.OK, HTTPStatus.NOT_FOUND)  # older voters lack /v1/scope
FEW_CONNECTIONS: Final = 300


@dataclass(frozen=True, slots=True)
class Finding:
    """One thing that was looked at.

    Attributes:
        about: the file that it is about.
        check: what was looked at, a word for programs.
        verdict: `note` is no fault, but worth knowing.
        says: what is so; what to do, unless it is good.
    """

    about: str
    check: str
    verdict: Verdict
    says: str


Check = tuple[str, Verdict, str]
"""The check, the verdict and the words of a finding."""


def evaluate(facts: Sequence[Facts]) -> list[Finding]:
    """Return the findings, file by file. What the voters say together is told once, with the first that runs here."""
    nodes = [each for each in facts if isinstance(each, NodeFacts)]
    speakers = {each.config.cluster_id: each for each in sorted(nodes, key=_is_running)}.values()
    voter_runs = not nodes or any(map(_is_running, nodes))
    found = []
    for each in facts:
        match each:
            case Unreadable():
                said: Iterable[Check] = [("configuration", "wrong", each.fault)]
            case NodeFacts():
                said = _node(each, speaks=each in speakers)
            case WorkerFacts():
                said = _worker(each, nodes)
            case ClientFacts():
                said = [
                    *_credential_mismatches(each.config.token, nodes, each.voters),
                    _management(each.voters, voter_runs=voter_runs),
                    *_notification_coverage(each.voters),
                ]
        found += [Finding(each.file.name, *one) for one in said]
    return found


def _node(facts: NodeFacts, *, speaks: bool) -> Iterator[Check]:
    config = facts.config
    if "elsewhere" in facts.ports.values():
        hosts = sorted({address.host for address, port in facts.ports.items() if port == "elsewhere"})
        yield (
            "ports",
            "note",
            f"{', '.join(hosts)} is no address of this host: run this on that of {config.name}, or correct [listen]",
        )
        return
    holders = {principal.name for principal, _ in config.principals}
    keys = f"{len(holders) + 1} credentials, closed to others and no two alike"
    yield "configuration", "good", f"{config.name} of {_voters(config)}; {keys}"
    yield _ports(facts)
    if facts.sqlite_problem is not None:
        yield "sqlite", "wrong", facts.sqlite_problem
    if facts.identity is not None:
        yield "data", "wrong", facts.identity
    if facts.disk is not None and not (facts.identity and facts.disk.fault):
        yield from _disk(facts.disk, LOW_BYTES)
    yield _descriptors(facts.connections)
    yield from _certificates(facts.certificates)
    if speaks:
        yield from _peers(facts)
        yield _quorum(facts)


def _voters(config: NodeConfig) -> str:
    return "1 voter" if len(config.voters) == 1 else f"{len(config.voters)} voters"


def _is_running(facts: NodeFacts) -> bool:
    own = facts.voters.get(facts.config.name)
    return own is not None and own.body.get("name") == facts.config.name


def _should_run(facts: NodeFacts) -> bool:
    """Return whether a voter that does not run has run before, and may again."""
    return facts.stopped and facts.identity is None


def _start_command(role: Literal["runner", "worker"], file: Path) -> str:
    """Return the command that starts the process of a file: its service, where the package has one for it."""
    if file.parent.name == FOLDER:
        return f"`fencepost dev FILE`, as before, in {file.parent.parent.absolute()}"
    by_hand = f"`fencepost {role} --config {file}`"
    services = {("runner", "/etc/fencepost"): f"runner@{file.stem}", ("worker", "/etc/fencepost-worker"): "worker"}
    service = services.get((role, str(file.parent)))
    return f"`systemctl start fencepost-{service}`, or {by_hand} if you have no services" if service else by_hand


def _ports(facts: NodeFacts) -> Check:
    name = facts.config.name
    if _is_running(facts):
        own = facts.voters[name].body
        if own.get("trouble"):
            return "ports", "wrong", f"{name} runs, and is not ready: {own['trouble']}"
        return "ports", "good", f"{name} runs, and has its ports"
    taken = [address for address, port in facts.ports.items() if port == "taken"]
    if not taken and _should_run(facts):
        return "ports", "wrong", f"{name} does not run: start it with {_start_command('runner', facts.file)}"
    if not taken:
        return (
            "ports",
            "good",
            f"ports {_and(str(address.port) for address in facts.ports)} are free; {name} does not run",
        )
    who = f"`ss -ltnp 'sport = :{taken[0].port}'` says what"
    said = f"{', '.join(map(str, taken))} is taken, and {name} does not answer there: {who}. End it, or change [listen]"
    return "ports", "wrong", said


def _peers(facts: NodeFacts) -> Iterator[Check]:
    """Yield how the way to each other voter is; then clocks and versions of those that answer."""
    others = {name: answer for name, answer in facts.voters.items() if name != facts.config.name}
    heard = {name: answer for name, answer in others.items() if answer.body.get("name") == name}
    if heard:
        yield "voters", "good", f"{_and(heard)} {'answers' if len(heard) == 1 else 'answer'}"
    for name, answer in others.items():
        if name not in heard:
            yield (
                "voters",
                *_connection_problem(
                    name, facts.config.voters[name], answer, starting=not (_is_running(facts) or _should_run(facts))
                ),
            )
    if heard:
        yield from _clocks(heard, facts.config.timing.clock_step_s)
        yield _versions(facts.program, heard)
        yield from _mixed_tzdata(facts.voters)


def _connection_problem(name: str, url: str, answer: Probe, *, starting: bool) -> tuple[Verdict, str]:
    """Return what is wrong with the way to a voter that did not answer as it should."""
    match answer.how:
        case "refused":
            return (
                "note" if starting else "wrong",
                f"{name} does not run: its host is there, and nothing listens at {url}",
            )
        case "silent":
            return (
                "wrong",
                f"{name} does not answer at {url}: its host is off, a firewall is between, or the address is wrong",
            )
        case "no_host":
            return "wrong", f"{name}: this host finds no address for {url}: correct it, or the name service"
        case "answered" | "broken":
            pass
    return "wrong", _unexpected_response(name, url, answer)


def _unexpected_response(name: str, url: str, answer: Probe) -> str:
    """Return why somebody at the address of a voter did not answer as that one should."""
    if answer.why:
        return f"{name} at {url}: {answer.why}"
    if answer.status == HTTPStatus.FORBIDDEN:
        return (
            f"{name} at {url} takes this credential only with the certificate of its holder: correct [tls] in this file"
        )
    if answer.status == HTTPStatus.UNAUTHORIZED:
        return f"{name} refuses this credential at {url}: its file must be the same there, and the runner started since"
    other = answer.body.get("name") or "something that is no voter"
    return f"{name}: {other} answers at {url}: correct the address"


def _clocks(heard: Mapping[str, Probe], step_s: float) -> Iterator[Check]:
    off = {name: _clock_offset_s(answer) for name, answer in heard.items()}
    near = [name for name, off_s in off.items() if abs(off_s) <= CLOCK_TOLERANCE_S]
    if near:
        yield "clocks", "good", f"the clock agrees with {_and(near)}, as far as whole seconds tell"
    for name, off_s in off.items():
        if name not in near:
            way = "ahead of" if off_s > 0 else "behind"
            what = f"the clock of {name} is {abs(off_s):.0f} s {way} this host's"
            verdict: Verdict = "wrong" if abs(off_s) > step_s else "note"
            yield (
                "clocks",
                verdict,
                f"{what}: compare `date -u` with a clock that you trust, and look at `chronyc tracking`",
            )


def _clock_offset_s(answer: Probe) -> float:
    """Return by how much a clock is ahead for certain, seconds; negative if it is behind."""
    least, most = answer.ahead_s or (0.0, 0.0)
    return least if least > 0 else min(most, 0.0)


def _mixed_tzdata(answers: Mapping[str, Probe]) -> Iterator[Check]:
    versions = {
        name: str(voter["tzdata"])
        for name, answer in answers.items()
        for voter in answer.body.get("voters", ())
        if voter.get("name") == name and voter.get("tzdata")
    }
    if len(set(versions.values())) > 1:
        listed = ", ".join(f"{name} {version}" for name, version in versions.items())
        fix = "install the same version on every voter and restart them one at a time"
        yield "versions", "note", f"tzdata versions differ ({listed}), so a failover can move run times: {fix}"


def _versions(own: str, heard: Mapping[str, Probe]) -> Check:
    versions = {name: str(answer.body.get("program", "an older version")) for name, answer in heard.items()}
    others = {name: version for name, version in versions.items() if version != own}
    if not others:
        return "versions", "good", f"all voters run fencepost {own}"
    told = ", ".join(f"{name} runs {version}" for name, version in others.items())
    return "versions", "note", f"this host has fencepost {own}, {told}: finish the upgrade, a voter at a time"


def _quorum(facts: NodeFacts) -> Check:
    voters = facts.config.voters
    running = [name for name in voters if facts.voters[name].body.get("name") == name]
    needed = len(voters) // 2 + 1
    leader = next((name for name in running if facts.voters[name].body.get("role") == "leader"), None)
    run = f"{len(running)} of {_voters(facts.config)} {'runs' if len(running) == 1 else 'run'}"
    if not running and any(answer.how != "refused" for answer in facts.voters.values()):
        return "quorum", "wrong", "no voter could be asked whether the cluster decides"
    if not running and _should_run(facts):
        return "quorum", "wrong", f"no voter runs: nothing is started. It takes {needed}"
    if not running:
        return (
            "quorum",
            "note",
            "no voter runs; the first election of a new cluster needs all of them, later ones a majority",
        )
    if len(running) < needed:
        return "quorum", "wrong", f"{run}, and it takes {needed}: nothing is started. Start the others"
    if leader is None:
        why = "a new cluster needs all of them, an older one needs them to reach each other: run this on each host"
        return "quorum", "wrong", f"{run}, and none leads: {why}"
    return "quorum", "good", f"{run}, and {leader} leads"


def _disk(disk: Disk, low_bytes: int) -> Iterator[Check]:
    if disk.fault is not None:
        yield (
            "disk",
            "wrong",
            f"{disk.folder} cannot be written ({disk.fault}): correct data_dir, or run this as its user",
        )
        return
    free = f"{disk.free_bytes >> 20:,} MiB are free in {disk.folder}"
    if disk.free_bytes < low_bytes:
        yield "disk", "wrong", f"{free}, and nothing new begins below {low_bytes >> 20}: make room there"
    else:
        scarce = disk.free_bytes < SCARCE_BYTES
        yield "disk", "note" if scarce else "good", free + (": make room soon" if scarce else "")
    if not disk.syncs_s:
        return
    usual_s, worst_s = median(disk.syncs_s), max(disk.syncs_s)
    took = f"a write is durable after {usual_s * 1000:.1f} ms, {worst_s * 1000:.1f} ms at worst"
    if usual_s > SLOW_S or worst_s > TOO_SLOW_S:
        verdict: Verdict = "wrong" if usual_s > TOO_SLOW_S else "note"
        yield "fsync", verdict, f"{took}: each decision waits for it. Give data_dir a faster disk, or one of its own"
    else:
        yield "fsync", "good", took


def _descriptors(connections: int) -> Check:
    if connections >= FEW_CONNECTIONS:
        most = min(connections, DEFAULT_LIMITS.connections)
        return "limits", "good", f"open files for {most:,} connections at each listener"
    few = f"open files for {connections} connections at each listener, which is few"
    return "limits", "note", f"{few}: raise LimitNOFILE= of its unit, or ulimit -Hn"


def _certificates(certificates: Mapping[str, int]) -> Iterator[Check]:
    """Yield how long certificates last: a worker that runs renews its own long before the end."""
    for holder, days in certificates.items():
        if days >= CERTIFICATE_WARNING_DAYS:
            yield "certificates", "good", f"the certificate of {holder} lasts {days:,} days"
        else:
            ends = f"ends in {days} days" if days > 0 else "has ended, or ends today"
            yield (
                "certificates",
                "wrong",
                f"the certificate of {holder} {ends}: docs/how-to/tls.md says how to replace it",
            )


def _worker(facts: WorkerFacts, nodes: Sequence[NodeFacts]) -> Iterator[Check]:
    config = facts.config
    yield (
        "configuration",
        "good",
        f"{config.name}, {config.places.in_all} at once, pools {', '.join(sorted(config.pools))}",
    )
    if facts.stopped:
        yield "process", "wrong", f"{config.name} does not run: start it with {_start_command('worker', facts.file)}"
    yield from _credential_mismatches(config.token, nodes, facts.voters, config.name)
    others = [holder for holder in facts.certificates if holder != config.name]
    if others:
        yield (
            "certificates",
            "wrong",
            f"its certificate is that of {others[0]}: give it the one of {config.name} (docs/how-to/tls.md)",
        )
    else:
        yield from _certificates(facts.certificates)
    yield from _admission(facts.voters)
    yield from _denied_pools(facts, nodes)
    if facts.kernel_warning is not None:
        yield "kernel", "note", facts.kernel_warning
    if facts.open_secrets:
        first, more = facts.open_secrets[0], len(facts.open_secrets) - 1
        and_more = f" and {more} more" if more else ""
        yield "secrets", "wrong", f"{first}{and_more}: open to other users, so no work gets them: run chmod 600 on each"
    yield from _disk(facts.disk, WORKER_LOW_BYTES)
    yield (
        ("limits", "wrong", facts.limits)
        if facts.limits
        else ("limits", "good", f"open files and processes for {config.places.in_all} at once")
    )


def _denied_pools(facts: WorkerFacts, nodes: Sequence[NodeFacts]) -> Iterator[Check]:
    """Yield the worker's pools that its credential does not allow, according to running voters or local voter files."""
    allowed = {url: probe.body.get("pools") for url, probe in facts.voters.items()}
    for node in nodes:
        for principal, token in node.config.principals:
            if hmac.compare_digest(token, facts.config.token):
                allowed[node.file.name] = principal.pools
    for pool in sorted(facts.config.pools):
        if sources := ", ".join(name for name, pools in allowed.items() if pools is not None and pool not in pools):
            yield "pools", "wrong", f"its credential does not allow pool {pool} ({sources}): {ALLOW_POOL_HINT}"


def _credential_mismatches(
    token: bytes, nodes: Sequence[NodeFacts], voters: Mapping[str, Probe], worker: str | None = None
) -> Iterator[Check]:
    """Yield which voters' files lack a credential, a worker's or a person's; nothing of it is told.

    One that came by an invitation stands in none of them: only a voter that runs knows it.
    """
    if any(answer.status in _AUTHENTICATED for answer in voters.values()):
        return
    verdict: Verdict = "wrong" if any(answer.status for answer in voters.values()) else "note"
    whose = f"the credential of {worker}" if worker else "this credential"
    for node in nodes:
        holder = next((who for who, known in node.config.principals if hmac.compare_digest(known, token)), None)
        if holder is None or (holder.role == "worker") != (worker is not None) or worker not in {None, holder.name}:
            file = node.file.name
            yield (
                "credentials",
                verdict,
                f"{whose} is not in {file}: unless it came by an invitation, correct its [[principal]], or copy the right one here",
            )


def _admission(voters: Mapping[str, Probe]) -> Iterator[Check]:
    """Yield how the way to each admission listener is: whichever voter owns next, its worker must reach it."""
    if all(answer.how == "refused" for answer in voters.values()):
        yield "voters", "note", f"no voter runs: nothing listens at {_and(voters)}"
        return
    takes = {url: answer for url, answer in voters.items() if answer.status in _AUTHENTICATED}
    if takes:
        yield "voters", "good", f"{_and(takes)} {'takes' if len(takes) == 1 else 'take'} its credential"
    for url, answer in voters.items():
        if url not in takes:
            yield "voters", *_connection_problem("a voter", url, answer, starting=False)
    if takes:
        yield from _clocks(takes, Timing().clock_step_s)


def _notification_coverage(voters: Mapping[str, Probe]) -> Iterator[Check]:
    if names := sorted({name for probe in voters.values() for name in probe.body.get("uncovered_namespaces", ())}):
        fix = 'add a [[notify]] rule with namespace = "*" (docs/how-to/notifications.md)'
        yield "notify", "note", f"no notification rule covers failures in {', '.join(names)}; {fix}"


def _management(voters: Mapping[str, Probe], *, voter_runs: bool) -> Check:
    """Return whether a person's credential is taken; management listens on loopback, so one voter of several answers."""
    takes = [url for url, answer in voters.items() if answer.status == HTTPStatus.OK]
    if takes:
        return "voters", "good", f"{_and(takes)} {'takes' if len(takes) == 1 else 'take'} its credential"
    for url, answer in voters.items():
        if answer.how != "refused":
            return "voters", *_connection_problem("a voter", url, answer, starting=False)
    verdict: Verdict = "wrong" if voter_runs else "note"
    return "voters", verdict, f"no voter runs on this host: nothing listens at {_and(voters)}"


def _and(names: Iterable[str]) -> str:
    *most, last = names
    return f"{', '.join(most)} and {last}" if most else last
