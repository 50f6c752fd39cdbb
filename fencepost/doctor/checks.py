"""Evaluates collected facts, without I/O."""

import hmac
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path
from typing import Final, Literal

from fencepost.client.formatting import plural
from fencepost.cluster.storage.disk_space import LOW_BYTES
from fencepost.conditions import TYPES, find_conditions, summarize
from fencepost.conditions.definition import Condition
from fencepost.conditions.health import Quorum, can_vote, describe_tolerance, with_workers
from fencepost.config.layout import FOLDER
from fencepost.doctor.console import check_console
from fencepost.doctor.facts import (
    ClientFacts,
    ConsoleFacts,
    CredentialScope,
    Facts,
    NodeFacts,
    Probe,
    ServiceFacts,
    Unreadable,
    WorkerFacts,
)
from fencepost.doctor.host_checks import (
    Check,
    Verdict,
    check_certificates,
    check_disk,
    check_open_file_limit,
    check_service,
)
from fencepost.doctor.kubernetes import check_kubernetes
from fencepost.doctor.listeners import ipv6_text, loopback_problems, refused_peer_text, wrong_address_text
from fencepost.doctor.local_worker import check_local_worker, is_unregistered
from fencepost.doctor.pools import check_pools
from fencepost.manual import cite
from fencepost.manual.kubernetes import INSPECT_POD, is_in_pod
from fencepost.models.min_version import LOWEST_RUNNING_VERSION
from fencepost.models.status.cluster import StatusForm, WorkersForm
from fencepost.runner.settings import Timing

WORKER_LOW_BYTES: Final = 80 << 20
"""Below this a worker accepts no work; see `worker/engine/disk_space.py`."""
CLOCK_TOLERANCE_S: Final = 2.0
_RELEASED_CODES: Final = {"stranded": "work", "long_wait": "work"}
"""The `check` of conditions that doctor reported before they had names."""
_UNSUPPORTED_RELEASES: Final = tuple(f"0.{minor}." for minor in range(LOWEST_RUNNING_VERSION))
_ConditionKey = tuple[str | None, str, str, str]
"""The cluster ID, and the name, namespace and subject of a condition."""


@dataclass(frozen=True, slots=True)
class Finding:
    """The result of one check, as printed by `--json`.

    Attributes:
        about: the name of the configuration file, or of a secret's variable.
        check: a stable code.
        verdict: only `wrong` fails the command.
        says: the observation and, for a problem, its fix.
    """

    about: str
    check: str
    verdict: Verdict
    says: str

    @property
    def is_warning(self) -> bool:
        """Whether it is a condition that needs action, but does not fail the command."""
        kind = TYPES.get(self.check)
        needs_action = self.check in {"work", "stuck_slots", "layout"} or (kind is not None and kind.severity != "info")
        return self.verdict == "note" and needs_action


def evaluate(facts: Sequence[Facts], *, strict: bool = False) -> list[Finding]:
    """Run every check on the facts collected for each configuration file, and return the findings. Does no I/O.

    Cluster-wide checks appear once per cluster, under a running voter if there is one. With `strict`, an
    application's failed work is a failure instead of a note.
    """
    nodes = [each for each in facts if isinstance(each, NodeFacts)]
    reporters = {each.config.cluster_id: each for each in sorted(nodes, key=_is_running)}.values()
    voter_runs = not nodes or any(map(_is_running, nodes))
    findings, reported, seen = [], set[Check](), set[_ConditionKey]()
    for each in facts:
        match each:
            case Unreadable():
                result: Iterable[Check] = [("configuration", "wrong", each.error)]
            case NodeFacts():
                result = _check_voter(each, reports_cluster=each in reporters)
            case WorkerFacts() | ClientFacts() if each.is_secret and (problem := find_secret_problem(each.voters)):
                result = [problem]
            case WorkerFacts():
                result = _check_worker(each, nodes)
            case ConsoleFacts():
                result = check_console(each, voter_runs=voter_runs)
            case ServiceFacts():
                result = check_service(each)
            case ClientFacts():
                result = [
                    *_credential_mismatches(each.config.token, nodes, each.voters),
                    _check_management(each.voters, voter_runs=voter_runs),
                    *(one for one in _check_conditions(each, seen, strict=strict) if one not in reported),
                ]
                reported.update(result)
        findings += [Finding(each.file.name, *one) for one in result]
    return findings


def _check_voter(facts: NodeFacts, *, reports_cluster: bool) -> Iterator[Check]:
    """Yield checks of a voter's configuration, ports, SQLite, data folder, disk, file limit and certificates.

    `reports_cluster` adds the peer and quorum checks. A voter of another host gets only a note.
    """
    config = facts.config
    if "elsewhere" in facts.ports.values():
        hosts = sorted({address.host for address, port in facts.ports.items() if port == "elsewhere"})
        yield (
            "ports",
            "note",
            f"{', '.join(hosts)} is not an address of this host: run doctor on the host of {config.name}, or correct [listen]",
        )
        return
    holders = {principal.name for principal, _ in config.principals}
    keys = f"{len(holders) + 1} credentials, all private and distinct"
    yield "configuration", "good", f"{config.name} of {plural(len(config.voters), 'voter')}; {keys}"
    yield _check_ports(facts)
    yield from (("ports", "wrong", text) for text in loopback_problems(config, facts.loopback_names))
    if facts.sqlite_problem is not None:
        yield "sqlite", "wrong", facts.sqlite_problem
    if facts.identity_error is not None:
        yield "data", "wrong", facts.identity_error
    if facts.layout_problem is not None:
        command = "restore" if len(config.voters) > 1 else "grow"
        yield "layout", "note", f"`fencepost {command}` would refuse this layout: {facts.layout_problem}"
    if facts.disk is not None and not (facts.identity_error and facts.disk.error):
        yield from check_disk(facts.disk, LOW_BYTES)
    yield check_open_file_limit(facts.connections)
    yield from check_certificates(facts.certificates)
    yield from check_local_worker(facts)
    if reports_cluster:
        yield from _check_peers(facts)
        yield _check_quorum(facts)


def _is_running(facts: NodeFacts) -> bool:
    """Return whether this voter responded to the probe under its configured name."""
    own = facts.voters.get(facts.config.name)
    return own is not None and own.cluster.name == facts.config.name


def _is_expected_to_run(facts: NodeFacts) -> bool:
    """Return whether a stopped voter has run before and still has a valid data directory."""
    return facts.stopped and facts.identity_error is None


def _start_advice(role: Literal["runner", "worker"], file: Path) -> str:
    """Return how to get a stopped process running, judging by where it and its configuration file are.

    That is `fencepost up` or `dev` for their cluster, and otherwise the role's command and any packaged systemd unit.
    """
    if file.parent.name == FOLDER:
        project = file.parent.parent.absolute()
        return f"start it as before: its `fencepost up` service, or `fencepost dev FILE` in {project}"
    if is_in_pod():
        return f"find the cause with {INSPECT_POD}"
    manual = f"`fencepost {role} --config {file}`"
    services = {("runner", "/etc/fencepost"): f"runner@{file.stem}", ("worker", "/etc/fencepost-worker"): "worker"}
    service = services.get((role, str(file.parent)))
    command = f"`systemctl start fencepost-{service}`, or {manual} without systemd" if service else manual
    return f"start it with {command}"


def _check_ports(facts: NodeFacts) -> Check:
    """Return the `ports` check: good if the voter is ready, or if its ports are free and it is not expected to run.

    It fails if the voter is not ready, does not respond at its advertised address or has stopped after running before,
    or if another process holds one of its ports.
    """
    name = facts.config.name
    if facts.answers_only_locally:
        if name in facts.needing_ipv6:
            text = ipv6_text(facts.file, facts.config, name)
        else:
            text = wrong_address_text(facts.file, facts.config)
        return "ports", "wrong", text
    if _is_running(facts):
        own = facts.voters[name].cluster
        if own.trouble:
            return "ports", "wrong", f"{name} is running but not ready: {own.trouble}"
        return "ports", "good", f"{name} is running"
    taken = [address for address, port in facts.ports.items() if port == "taken"]
    if not taken and _is_expected_to_run(facts):
        return "ports", "wrong", f"{name} is not running: {_start_advice('runner', facts.file)}"
    if not taken:
        return (
            "ports",
            "good",
            f"ports {_join_names(str(address.port) for address in facts.ports)} are free; {name} is not running",
        )
    who = f"`ss -ltnp 'sport = :{taken[0].port}'` shows the process"
    result = (
        f"{', '.join(map(str, taken))} is in use, but {name} does not respond there: {who}. Stop it, or change [listen]"
    )
    return "ports", "wrong", result


def _check_peers(facts: NodeFacts) -> Iterator[Check]:
    """Check the connection to each other voter, then the clocks and versions of those that respond."""
    others = {name: probe for name, probe in facts.voters.items() if name != facts.config.name}
    responding = {name: probe for name, probe in others.items() if probe.cluster.name == name}
    if responding:
        yield "voters", "good", f"{_join_names(responding)} {'responds' if len(responding) == 1 else 'respond'}"
    for name, probe in others.items():
        if name not in responding:
            starting = not (_is_running(facts) or _is_expected_to_run(facts))
            verdict, text = _connection_problem(name, facts.config.voters[name], probe, starting=starting)
            if probe.outcome == "refused" and name in facts.needing_ipv6:
                text = ipv6_text(facts.file, facts.config, name)
            elif probe.outcome == "refused":
                text = refused_peer_text(facts.config, name) or text
            yield "voters", verdict, text
    if responding:
        yield from _check_clocks(responding, facts.config.timing.clock_step_s)
        yield _check_versions(facts.program, responding)
        yield from _mixed_tzdata(facts.voters)


def _connection_problem(name: str, url: str, probe: Probe, *, starting: bool) -> tuple[Verdict, str]:
    """Diagnose a failed probe. While `starting` a new cluster, a refused connection is only a note."""
    match probe.outcome:
        case "refused":
            return (
                "note" if starting else "wrong",
                f"{name} is not running: connection refused at {url}",
            )
        case "silent":
            return (
                "wrong",
                f"{name} does not respond at {url}: check that its host is up, the firewall and the address",
            )
        case "no_host":
            return "wrong", f"{name}: cannot resolve {url}: check the address and DNS"
        case "answered" | "broken":
            return "wrong", _unexpected_response(name, url, probe)


def _unexpected_response(name: str, url: str, probe: Probe) -> str:
    """Explain a TLS failure, a rejected credential or a response from the wrong service."""
    if probe.tls_error:
        return f"{name} at {url}: {probe.tls_error}"
    if probe.status == HTTPStatus.FORBIDDEN:
        return f"{name} at {url} accepts this credential only with the certificate of its holder: correct [tls] in this file"
    if probe.status == HTTPStatus.UNAUTHORIZED:
        return f"{name} refuses this credential at {url}: copy the same token file there and restart that runner"
    other = probe.cluster.name or "another service"
    return f"{name}: {other} responds at {url}: correct the address"


def _check_clocks(responding: Mapping[str, Probe], step_s: float) -> Iterator[Check]:
    """Yield checks of the voters' clock offsets: a note beyond `CLOCK_TOLERANCE_S`, an error beyond `step_s`."""
    offsets = {name: _clock_offset_s(probe) for name, probe in responding.items()}
    in_sync = [name for name, offset_s in offsets.items() if abs(offset_s) <= CLOCK_TOLERANCE_S]
    if in_sync:
        yield "clocks", "good", f"the clock agrees with {_join_names(in_sync)} (1 s resolution)"
    for name, offset_s in offsets.items():
        if name not in in_sync:
            direction = "ahead of" if offset_s > 0 else "behind"
            what = f"the clock of {name} is {abs(offset_s):.0f} s {direction} this host's"
            verdict: Verdict = "wrong" if abs(offset_s) > step_s else "note"
            yield (
                "clocks",
                verdict,
                f"{what}: compare `date -u` with a trusted clock and check `chronyc tracking`",
            )


def _clock_offset_s(probe: Probe) -> float:
    """Return the smallest offset that the probe proves; negative if the remote clock is behind."""
    least, most = probe.ahead_s or (0.0, 0.0)
    return least if least > 0 else min(most, 0.0)


def _mixed_tzdata(probes: Mapping[str, Probe]) -> Iterator[Check]:
    """Yield one note if the voters report different tzdata versions for themselves."""
    versions = {
        name: voter.tzdata
        for name, probe in probes.items()
        for voter in probe.cluster.voters
        if voter.name == name and voter.tzdata
    }
    if len(set(versions.values())) > 1:
        listed = ", ".join(f"{name} {version}" for name, version in versions.items())
        fix = "install the same version on every voter and restart them one at a time"
        yield "versions", "note", f"tzdata versions differ ({listed}), so a failover can move run times: {fix}"


def _check_versions(own_version: str, responding: Mapping[str, Probe]) -> Check:
    """Check that the responding voters run the same release as this host."""
    versions = {name: probe.cluster.program for name, probe in responding.items()}
    others = {name: version for name, version in versions.items() if version != own_version}
    if not others:
        return "versions", "good", f"all voters run fencepost {own_version}"
    listed = ", ".join(f"{name} runs {version}" for name, version in others.items())
    if any(version.startswith(_UNSUPPORTED_RELEASES) for version in others.values()):
        fix = f"stop every process and upgrade it, or use that release's doctor. See {cite('docs/operate/upgrade.md')}"
        return "versions", "wrong", f"{listed}, which fencepost {own_version} does not work with: {fix}"
    return (
        "versions",
        "note",
        f"this host has fencepost {own_version}, {listed}: finish the upgrade, one voter at a time",
    )


def _check_quorum(facts: NodeFacts) -> Check:
    """Check for a running majority and a leader, and report how many failures the cluster tolerates."""
    running = [probe.cluster for name, probe in facts.voters.items() if probe.cluster.name == name]
    quorum = Quorum(len(facts.config.voters), len(running))
    count = f"voters running: {quorum.available}/{quorum.total}"
    if not running and any(probe.outcome != "refused" for probe in facts.voters.values()):
        return "quorum", "wrong", "no voter responded, so the quorum is unknown"
    if not running and not _is_expected_to_run(facts):
        return (
            "quorum",
            "note",
            "no voter is running; the first election of a new cluster needs all of them, later ones a majority",
        )
    if quorum.is_lost:
        return "quorum", "wrong", f"{count}, {quorum.required} required: no new runs start. Start the stopped voters"
    leader = next((view for view in running if view.role == "leader"), None)
    if leader is None:
        fix = "a new cluster needs all voters; otherwise check their connectivity by running doctor on each host"
        return "quorum", "wrong", f"{count}, but no leader: {fix}"
    voting = sum(
        can_vote(connected=peer.connected, suffrage=peer.suffrage, disk_full=peer.full, behind=peer.behind)
        for peer in leader.voters
    )
    return "quorum", "good", f"{count}, leader: {leader.name}. {describe_tolerance(Quorum(quorum.total, voting))}"


def _check_worker(facts: WorkerFacts, nodes: Sequence[NodeFacts]) -> Iterator[Check]:
    """Yield checks of a worker's process, credential, TLS, connectivity, pools, kernel, secrets, disk and limits."""
    config = facts.config
    pools = "of its credential" if config.pools is None else ", ".join(sorted(config.pools))
    yield "configuration", "good", f"{config.name}, {config.slots.total} slots, pools {pools}"
    if facts.stopped:
        yield "process", "wrong", f"{config.name} is not running: {_start_advice('worker', facts.file)}"
    voters = facts.voters
    if is_unregistered(config.token, nodes):
        voters = {url: probe for url, probe in voters.items() if probe.status != HTTPStatus.UNAUTHORIZED}
    else:
        yield from _credential_mismatches(config.token, nodes, voters, config.name)
    others = [holder for holder in facts.certificates if holder != config.name]
    if others:
        yield (
            "certificates",
            "wrong",
            f"its certificate belongs to {others[0]}: install the one for {config.name} (see {cite('docs/operate/tls.md')})",
        )
    else:
        fix = f"start the worker, which renews it; if its log shows that this failed, see {cite('docs/operate/tls.md')}"
        yield from check_certificates(facts.certificates, fix)
    if voters:
        yield from _check_admission(voters, is_secret=facts.is_secret)
    yield from check_pools(facts, nodes)
    yield from check_stuck_slots(facts)
    if facts.kubernetes is not None:
        yield from check_kubernetes(facts.kubernetes)
    if facts.accounts_error is not None:
        yield "users", "wrong", facts.accounts_error
    yield from (("users", "note", each) for each in facts.root_warnings)
    if facts.kernel_warning is not None:
        yield "kernel", "note", facts.kernel_warning
    if facts.exposed_secrets:
        first, more = facts.exposed_secrets[0], len(facts.exposed_secrets) - 1
        and_more = f" and {more} more" if more else ""
        yield (
            "secrets",
            "wrong",
            f"{first}{and_more}: accessible to other users, so jobs cannot use them: run chmod 600 on each",
        )
    yield from check_disk(facts.disk, WORKER_LOW_BYTES)
    if facts.output_error is not None:
        fix = f"make {config.data_dir / 'output'} a directory with free space, and `chown -R` it to the worker's user"
        yield "output", "wrong", f"job output is lost, because {facts.output_error}: {fix}"
    yield (
        ("limits", "wrong", facts.limits_error)
        if facts.limits_error
        else ("limits", "good", f"file and process limits allow {config.slots.total} slots")
    )


def _credential_mismatches(
    token: bytes, nodes: Sequence[NodeFacts], voters: Mapping[str, Probe], worker: str | None = None
) -> Iterator[Check]:
    """Yield a check for each local voter file that lacks `token`, or assigns it to the wrong role or worker.

    Yields nothing if a running voter accepts it, as after `join`. `worker` is None for a client's token.
    """
    if any(probe.status == HTTPStatus.OK for probe in voters.values()):
        return
    verdict: Verdict = "wrong" if any(probe.status for probe in voters.values()) else "note"
    whose = f"the credential of {worker}" if worker else "this credential"
    for node in nodes:
        holder = next((who for who, known in node.config.principals if hmac.compare_digest(known, token)), None)
        if holder is None or (holder.role == "worker") != (worker is not None) or worker not in {None, holder.name}:
            file = node.file.name
            yield (
                "credentials",
                verdict,
                f"{whose} is not in {file}: unless it was issued by invitation, correct its [[principal]], or copy the right one here",
            )


def _check_admission(voters: Mapping[str, Probe], *, is_secret: bool) -> Iterator[Check]:
    """Yield checks that each voter accepts the worker's credential, and that its clock agrees with this host's.

    All are checked because any may become the owner. If all refuse the connection, yields only a note.
    """
    if all(probe.outcome == "refused" for probe in voters.values()):
        yield "voters", "note", f"no voter is running: connection refused at {_join_names(voters)}"
        return
    # A secret's expired certificate is not presented, and a voter asks for one only after it has accepted the token.
    statuses = (HTTPStatus.OK, HTTPStatus.FORBIDDEN) if is_secret else (HTTPStatus.OK,)
    accepting = {url: probe for url, probe in voters.items() if probe.status in statuses}
    if accepting:
        yield _accepted_by(accepting)
    for url, probe in voters.items():
        if url not in accepting:
            yield "voters", *_connection_problem("a voter", url, probe, starting=False)
    # A voter that does not list the URL at which it responded is behind a proxy, so its list does not apply here.
    lists = [
        scope.urls for url, each in voters.items() if (scope := each.decode(CredentialScope)) and url in scope.urls
    ]
    for url in sorted({url for urls in lists for url in urls} - voters.keys()):
        cause = "the worker cannot learn it without TLS, and needs forwarding while that voter is the owner"
        yield "voters", "wrong", f"a voter is at {url}, but {cause}: add it to admission_urls"
    if accepting:
        yield from _check_clocks(accepting, Timing().clock_step_s)


def _check_conditions(facts: ClientFacts, seen: set[_ConditionKey], *, strict: bool) -> Iterator[Check]:
    """Yield the conditions and notification gaps that a credential can see.

    Conditions in `seen` are left out, even if their counts have changed since, and the others are added to it.
    """
    status = next(filter(None, (probe.decode(StatusForm) for probe in facts.voters.values())), None)
    workers = None if facts.owner is None else facts.owner.decode(WorkersForm)
    found = []
    if status is not None:
        keyed = [
            ((status.cluster_id, *each.plain_key), each) for each in find_conditions(with_workers(status, workers))
        ]
        found = [each for key, each in keyed if key not in seen]
        seen.update(key for key, _ in keyed)
    for each in summarize(found):
        verdict: Verdict = "wrong" if _fails_check(each, strict=strict) else "note"
        yield _RELEASED_CODES.get(each.name, each.name), verdict, each.message.removesuffix(".")
    yield from _notification_coverage(facts.voters)


def _fails_check(condition: Condition, *, strict: bool) -> bool:
    if condition.type.is_failed_work:
        # An error that is being retried may pass, and must not fail a deployment.
        return strict and (condition.severity != "info" or condition.finding.awaits_decision)
    return condition.severity == "critical"


def _notification_coverage(voters: Mapping[str, Probe]) -> Iterator[Check]:
    """Yield notes if no notification rule covers the failures of some namespace, or the conditions."""
    statuses = [*filter(None, (probe.decode(StatusForm) for probe in voters.values()))]
    if names := sorted({name for status in statuses for name in status.uncovered_namespaces}):
        fix = f'add a [[notify]] rule with namespace = "*" (see {cite("docs/jobs/notifications.md")})'
        more = " and others" if any("uncovered_namespaces" in status.truncated for status in statuses) else ""
        yield "notify", "note", f"no notification rule covers failures in {', '.join(names)}{more}; {fix}"
    if any(status.notifies_conditions is False for status in statuses):
        fix = f'add a [[notify]] rule with namespace = "*" and on = ["condition"] (see {cite("docs/jobs/notifications.md")})'
        examples = "such as outstanding required work or a clock halt"
        yield "notify", "note", f"no notification rule receives the cluster's conditions, {examples}; {fix}"


def _check_management(voters: Mapping[str, Probe], *, voter_runs: bool) -> Check:
    """Check that some management listener accepts the credential. They use loopback, so only local ones respond.

    If all refuse the connection, that is an error only if a voter runs on this host (`voter_runs`).
    """
    accepting = [url for url, probe in voters.items() if probe.status == HTTPStatus.OK]
    if accepting:
        return _accepted_by(accepting)
    for url, probe in voters.items():
        if probe.outcome != "refused":
            return "voters", *_connection_problem("a voter", url, probe, starting=False)
    verdict: Verdict = "wrong" if voter_runs else "note"
    return "voters", verdict, f"no voter is running on this host: connection refused at {_join_names(voters)}"


def _accepted_by(urls: Collection[str]) -> Check:
    return "voters", "good", f"{_join_names(urls)} {'accepts' if len(urls) == 1 else 'accept'} its credential"


def _join_names(names: Iterable[str]) -> str:
    """Join one or more names as `a, b and c`."""
    *most, last = names
    return f"{', '.join(most)} and {last}" if most else last


def find_secret_problem(probes: Mapping[str, Probe]) -> Check | None:
    """Return a failed check if every address refuses the connection, or all that respond reject the token."""
    rotate = f"rotate the secret, as in {cite('docs/jobs/production.md')}"
    if all(each.outcome == "refused" for each in probes.values()):
        fix = f"start those services and check the firewall; if their addresses have changed, {rotate}"
        return "voters", "wrong", f"connection refused at {', '.join(probes)}: {fix}"
    if {each.status for each in probes.values() if each.status} == {HTTPStatus.UNAUTHORIZED}:
        fix = f"deploy the current value, or check `fencepost credentials` on a voter's host and {rotate}"
        return "credentials", "wrong", f"the cluster rejects its token, which may be rotated or revoked: {fix}"
    return None


def check_stuck_slots(facts: WorkerFacts) -> Iterator[Check]:
    """Yield a note for each worker with stuck tasks, or a failed check if they block a pool."""
    for stuck in facts.stuck_slots:
        examples = "; ".join(stuck.tasks[:3])
        problem = f"stuck tasks hold {len(stuck.tasks)} of {stuck.slots} slots on {stuck.worker} ({examples})"
        fix = f"restart the worker (see {cite('docs/jobs/retries-and-timeouts.md')})"
        if stuck.blocked_pools:
            pools = ", ".join(stuck.blocked_pools)
            yield "stuck_slots", "wrong", f"{problem}, so it starts no task of pool {pools}: {fix}"
        else:
            yield "stuck_slots", "note", f"{problem}: {fix}"
