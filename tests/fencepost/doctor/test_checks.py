"""The full output of `doctor` before the first start, when healthy and during incidents. It contains no secrets."""

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from fencepost.cli.output import plain
from fencepost.cluster.http.auth import Principal
from fencepost.cluster.ports import Timing as RaftTiming
from fencepost.commands.doctor import as_page
from fencepost.config.address import Address
from fencepost.config.client_file import ClientConfig
from fencepost.config.files import Listen, NodeConfig, WorkerConfig
from fencepost.doctor.checks import evaluate
from fencepost.doctor.facts import ClientFacts, Disk, Facts, NodeFacts, Probe, Unreadable, WorkerFacts
from fencepost.runner.settings import Timing
from fencepost.worker.protocol.slots import Places
from fencepost.worker.timing import Timing as WorkerTiming
from tests.support.management import cluster, decoded

LISTEN = Listen(Address("10.0.0.1", 7101), Address("10.0.0.1", 7201), Address("127.0.0.1", 7301))
NODE = NodeConfig(
    name="node1",
    cluster_id="0198c0de-0000-7000-8000-000000000000",
    data_dir=Path("/srv/node1"),
    listen=LISTEN,
    voters={f"node{n}": f"http://10.0.0.{n}:7101" for n in (1, 2, 3)},
    admission_urls=(),
    cluster_tokens=(b"s3cret-of-cluster",),
    principals=((Principal("olga", "operator"), b"s3cret-of-olga-1"), (Principal("w1", "worker"), b"s3cret-of-w1-123")),
    raft=RaftTiming(),
    timing=Timing(),
)
WORKER = WorkerConfig(
    name="w1",
    pools=frozenset({"default"}),
    slots=Places(8),
    data_dir=Path("/srv/w1"),
    admission_urls=("http://10.0.0.1:7201", "http://10.0.0.2:7201"),
    token=b"s3cret-of-w1-123",
    timing=WorkerTiming(),
    secrets=Path("/etc/fencepost/secrets"),
    credential=Path("/etc/fencepost/credentials/w1.token"),
)
DISK = Disk(folder=Path("/srv/node1"), free_bytes=50 << 30, syncs_s=(0.001, 0.002, 0.0125))
REFUSED, SILENT = Probe(outcome="refused"), Probe(outcome="silent")


def runs(name: str, *, ahead_s: tuple[float, float] = (-0.4, 0.6), program: str = "1.2", **overrides: Any) -> Probe:
    body = {"name": name, "role": "leader" if name == "node2" else "follower", "program": program, "trouble": None}
    body["voters"] = [{"name": f"node{n}", "connected": True, "suffrage": "voter"} for n in (1, 2, 3)]
    return Probe(outcome="answered", status=200, ahead_s=ahead_s, body=body | overrides)


def node(voters: Mapping[str, Probe], **more: Any) -> NodeFacts:
    own = "taken" if "name" in voters["node1"].body else "free"
    ports = dict.fromkeys((LISTEN.cluster, LISTEN.admission, LISTEN.management), own)
    usual = {"disk": DISK, "program": "1.2", "connections": 4096, "ports": ports}
    return NodeFacts(file=Path("/etc/fencepost/node1.toml"), config=NODE, voters=voters, **{**usual, **more})


def worker(*answers: Probe, **more: Any) -> WorkerFacts:
    usual = {
        "config": WORKER,
        "disk": replace(DISK, folder=WORKER.data_dir),
        "limits_error": None,
        "exposed_secrets": (),
    }
    voters = dict(zip(WORKER.admission_urls, answers, strict=True))
    return WorkerFacts(file=Path("/etc/fencepost/worker.toml"), voters=voters, **{**usual, **more})


def client(answer: Probe, token: bytes = b"s3cret-of-olga-1") -> ClientFacts:
    url = "http://127.0.0.1:7301"
    return ClientFacts(
        file=Path("/etc/fencepost/operator.toml"),
        config=ClientConfig(management_urls=(url,), token=token),
        voters={url: answer},
    )


def render_report(*facts: Facts) -> str:
    text = plain(as_page(evaluate(facts)))
    assert "s3cret" not in text
    return text + "\n"


ALL = {f"node{n}": runs(f"node{n}") for n in (1, 2, 3)}
ACCEPTS = Probe(outcome="answered", status=200, ahead_s=(-0.4, 0.6))


def test_report_before_the_first_start() -> None:
    facts = node(dict.fromkeys(ALL, REFUSED)), client(REFUSED), worker(REFUSED, REFUSED)
    expected = """\
good   node1.toml: node1 of 3 voters; 3 credentials, all private and distinct.
good   node1.toml: ports 7101, 7201 and 7301 are free; node1 is not running.
good   node1.toml: 51,200 MiB are free in /srv/node1.
good   node1.toml: fsync takes 2.0 ms, 12.5 ms at worst.
good   node1.toml: the open file limit allows 4,096 connections per listener.
note   node1.toml: node2 is not running: connection refused at http://10.0.0.2:7101.
note   node1.toml: node3 is not running: connection refused at http://10.0.0.3:7101.
note   node1.toml: no voter is running; the first election of a new cluster needs all of them, later ones a majority.
note   operator.toml: no voter is running on this host: connection refused at http://127.0.0.1:7301.
good   worker.toml: w1, 8 slots, pools default.
note   worker.toml: no voter is running: connection refused at http://10.0.0.1:7201 and http://10.0.0.2:7201.
good   worker.toml: 51,200 MiB are free in /srv/w1.
good   worker.toml: fsync takes 2.0 ms, 12.5 ms at worst.
good   worker.toml: file and process limits allow 8 slots.

No problems found.
"""
    assert render_report(*facts) == expected


def test_a_stopped_service_that_ran_before_is_a_problem() -> None:
    service = replace(worker(REFUSED, REFUSED), file=Path("/etc/fencepost-worker/worker.toml"), stopped=True)
    facts = node(dict.fromkeys(ALL, REFUSED), stopped=True), client(REFUSED), service
    expected = """\
wrong  node1.toml: node1 is not running: start it with `systemctl start fencepost-runner@node1`, or `fencepost runner --config /etc/fencepost/node1.toml` without systemd.
wrong  node1.toml: node2 is not running: connection refused at http://10.0.0.2:7101.
wrong  node1.toml: node3 is not running: connection refused at http://10.0.0.3:7101.
wrong  node1.toml: voters running: 0/3, 2 required: no new runs start. Start the stopped voters.
note   operator.toml: no voter is running on this host: connection refused at http://127.0.0.1:7301.
wrong  worker.toml: w1 is not running: start it with `systemctl start fencepost-worker`, or `fencepost worker --config /etc/fencepost-worker/worker.toml` without systemd.
note   worker.toml: no voter is running: connection refused at http://10.0.0.1:7201 and http://10.0.0.2:7201.

5 problems found.
"""
    assert (
        "".join(line for line in render_report(*facts).splitlines(keepends=True) if not line.startswith("good"))
        == expected
    )
    elsewhere = replace(service, file=Path("/srv/jobs/worker2.toml"))
    assert "start it with `fencepost worker --config /srv/jobs/worker2.toml`.\n" in render_report(elsewhere)
    developed = replace(service, file=Path("/home/anna/.fencepost/worker.toml"))
    assert "its `fencepost up` service, or `fencepost dev FILE` in /home/anna.\n" in render_report(developed)
    grown = node(ALL | {"node1": REFUSED}, stopped=True, identity_error="/srv/node1: this voter has grown")
    assert "start it" not in render_report(grown)


def test_report_for_a_healthy_cluster() -> None:
    facts = node(ALL), client(Probe(outcome="answered", status=200)), worker(ACCEPTS, ACCEPTS)
    expected = """\
good   node1.toml: node1 of 3 voters; 3 credentials, all private and distinct.
good   node1.toml: node1 is running.
good   node1.toml: 51,200 MiB are free in /srv/node1.
good   node1.toml: fsync takes 2.0 ms, 12.5 ms at worst.
good   node1.toml: the open file limit allows 4,096 connections per listener.
good   node1.toml: node2 and node3 respond.
good   node1.toml: the clock agrees with node2 and node3 (1 s resolution).
good   node1.toml: all voters run fencepost 1.2.
good   node1.toml: voters running: 3/3, leader: node2. Voter failures tolerated: 1.
good   operator.toml: http://127.0.0.1:7301 accepts its credential.
good   worker.toml: w1, 8 slots, pools default.
good   worker.toml: http://10.0.0.1:7201 and http://10.0.0.2:7201 accept its credential.
good   worker.toml: the clock agrees with http://10.0.0.1:7201 and http://10.0.0.2:7201 (1 s resolution).
good   worker.toml: 51,200 MiB are free in /srv/w1.
good   worker.toml: fsync takes 2.0 ms, 12.5 ms at worst.
good   worker.toml: file and process limits allow 8 slots.

No problems found.
"""
    assert render_report(*facts) == expected


def test_report_for_a_cluster_with_many_problems() -> None:
    voters = {
        "node1": runs("node1", trouble="disk full: 3 MiB are free"),
        "node2": runs("node2", ahead_s=(7.2, 8.3), program="1.1", role="follower"),
        "node3": SILENT,
    }
    slow = replace(DISK, free_bytes=3 << 20, syncs_s=(0.3, 0.4))
    bad = worker(
        Probe(outcome="answered", status=401),
        SILENT,
        limits_error="slots = 8 needs 116 open files",
        exposed_secrets=(Path("/s/a/b"),),
    )
    facts = node(voters, disk=slow, connections=16), client(REFUSED, b"s3cret-of-nobody"), bad
    expected = """\
good   node1.toml: node1 of 3 voters; 3 credentials, all private and distinct.
wrong  node1.toml: node1 is running but not ready: disk full: 3 MiB are free.
wrong  node1.toml: 3 MiB are free in /srv/node1, and no new work starts below 48: make room there.
wrong  node1.toml: fsync takes 350.0 ms, 400.0 ms at worst: every change waits for it. Move the data to a faster or dedicated disk, mounted at data_dir; see `fencepost docs operate/disk-space`.
note   node1.toml: the open file limit allows 16 connections per listener: raise LimitNOFILE= of its unit, or ulimit -Hn.
good   node1.toml: node2 responds.
wrong  node1.toml: node3 does not respond at http://10.0.0.3:7101: check that its host is up, the firewall and the address.
wrong  node1.toml: the clock of node2 is 7 s ahead of this host's: compare `date -u` with a trusted clock and check `chronyc tracking`.
note   node1.toml: this host has fencepost 1.2, node2 runs 1.1: finish the upgrade, one voter at a time.
wrong  node1.toml: voters running: 2/3, but no leader: a new cluster needs all voters; otherwise check their connectivity by running doctor on each host.
note   operator.toml: this credential is not in node1.toml: unless it was issued by invitation, correct its [[principal]], or copy the right one here.
wrong  operator.toml: no voter is running on this host: connection refused at http://127.0.0.1:7301.
good   worker.toml: w1, 8 slots, pools default.
wrong  worker.toml: a voter refuses this credential at http://10.0.0.1:7201: copy the same token file there and restart that runner.
wrong  worker.toml: a voter does not respond at http://10.0.0.2:7201: check that its host is up, the firewall and the address.
wrong  worker.toml: /s/a/b: accessible to other users, so jobs cannot use them: run chmod 600 on each.
good   worker.toml: 51,200 MiB are free in /srv/w1.
good   worker.toml: fsync takes 2.0 ms, 12.5 ms at worst.
wrong  worker.toml: slots = 8 needs 116 open files.

11 problems found.
"""
    assert render_report(*facts) == expected


def test_an_invited_credential_need_not_be_in_the_node_file() -> None:
    invited = replace(WORKER, token=b"s3cret-by-invitation")
    assert "is not in node1.toml" not in render_report(node(ALL), worker(ACCEPTS, ACCEPTS, config=invited))
    refused = Probe(outcome="answered", status=401)
    assert "wrong  worker.toml: the credential of w1 is not in node1.toml" in render_report(
        node(ALL), worker(refused, refused, config=invited)
    )


def test_voter_startup_blockers_are_reported() -> None:
    other = {"node1": Probe(outcome="broken"), "node2": Probe(outcome="answered", status=401), "node3": runs("node2")}
    taken = {LISTEN.cluster: "taken", LISTEN.admission: "free", LISTEN.management: "free"}
    gone = Disk(folder=NODE.data_dir, error="No such file or directory")
    broken = Unreadable(Path("/etc/fencepost/node2.toml"), "credential file x is open to other users; run: chmod 600 x")
    expected = """\
good   node1.toml: node1 of 3 voters; 3 credentials, all private and distinct.
wrong  node1.toml: 10.0.0.1:7101 is in use, but node1 does not respond there: `ss -ltnp 'sport = :7101'` shows the process. Stop it, or change [listen].
wrong  node1.toml: /srv/node1: no raft.db here.
good   node1.toml: the open file limit allows 4,096 connections per listener.
wrong  node1.toml: node2 refuses this credential at http://10.0.0.2:7101: copy the same token file there and restart that runner.
wrong  node1.toml: node3: node2 responds at http://10.0.0.3:7101: correct the address.
wrong  node1.toml: no voter responded, so the quorum is unknown.
wrong  node2.toml: credential file x is open to other users; run: chmod 600 x.

6 problems found.
"""
    assert (
        render_report(node(other, ports=taken, disk=gone, identity_error="/srv/node1: no raft.db here"), broken)
        == expected
    )


def test_a_file_for_another_host_is_not_checked() -> None:
    expected = """\
note   node1.toml: 10.0.0.1 is not an address of this host: run doctor on the host of node1, or correct [listen].

No problems found.
"""
    assert render_report(node(ALL, ports={LISTEN.cluster: "elsewhere", LISTEN.management: "free"})) == expected


def test_expiring_certificates_and_hosts_without_tls_are_reported() -> None:
    def lines(days: int) -> list[str]:
        report_lines = render_report(node(ALL, certificates={"the CA": days})).split("\n")
        return [line for line in report_lines if "certificate" in line]

    assert "the certificate of the CA is valid for 7,299 days" in lines(7_299)[0]
    assert "the certificate of the CA expires in 59 days: see `fencepost docs operate/tls`" in lines(59)[0]
    foreign = Probe(outcome="broken", tls_error="its certificate is of another authority: take ca.pem")
    assert "node2 at http://10.0.0.2:7101: its certificate is of another authority" in render_report(
        node(ALL | {"node2": foreign})
    )


def test_a_worker_with_another_workers_certificate_is_reported() -> None:
    turned_away = Probe(outcome="answered", status=403)
    output = render_report(worker(turned_away, ACCEPTS, certificates={"w2": 300}))
    assert (
        "wrong  worker.toml: its certificate belongs to w2: install the one for w1 (see `fencepost docs operate/tls`).\n"
        in output
    )
    assert (
        "wrong  worker.toml: a voter at http://10.0.0.1:7201 accepts this credential only with the certificate of"
        in output
    )
    assert "good   worker.toml: the certificate of w1 is valid for 300 days.\n" in render_report(
        worker(ACCEPTS, ACCEPTS, certificates={"w1": 300})
    )


@pytest.mark.parametrize(("program", "is_refused"), [("0.1.0", True), ("0.11.0", True), ("0.12.0", False)])
def test_a_voter_before_0_12_is_a_problem(program, is_refused):
    report = render_report(node({name: runs(name, program=program) for name in ALL}))
    assert ("does not work with: stop every process" in report) == is_refused


def test_mixed_tzdata_is_reported():
    def report(*versions):
        pairs = zip(ALL, versions, strict=True)
        return render_report(node({name: runs(name, voters=[{"name": name, "tzdata": each}]) for name, each in pairs}))

    assert "tzdata versions differ (node1 2025.2, node3 2026.6)" in report("2025.2", "", "2026.6")
    assert "tzdata" not in report("2026.6", "", "2026.6")


def test_a_voter_with_a_full_disk_does_not_count_toward_the_quorum():
    peers = [{"name": name, "connected": True, "suffrage": "voter", "full": name == "node3"} for name in ALL]
    assert "tolerated: 0" in render_report(node(ALL | {"node2": runs("node2", voters=peers)}))


async def test_failing_endpoints_are_reported():
    status = decoded(await cluster()[0].ask("GET", "/v1/status"))
    failing = status | {"held_up": [{"name": "shop/orders", "waiting": 2, "says": "it returns 500"}]}
    assert "endpoint" not in render_report(client(Probe(outcome="answered", status=200, body=status)))
    assert "endpoint shop/orders: it returns 500" in render_report(
        client(Probe(outcome="answered", status=200, body=failing))
    )


def test_a_worker_that_cannot_store_output_is_wrong():
    text = render_report(worker(*[SILENT] * len(WORKER.admission_urls), output_error="/w/output has no free space"))
    assert "wrong  worker.toml: job output is lost, because /w/output has no free space: make " in text


async def healthy_client():
    return client(Probe(outcome="answered", status=200, body=decoded(await cluster()[0].ask("GET", "/v1/status"))))


async def test_a_warning_does_not_fail_the_command_but_is_not_called_no_problem():
    status = decoded(await cluster()[0].ask("GET", "/v1/status")) | {"certificates": {"authority": 5}}
    text = render_report(client(Probe(outcome="answered", status=200, body=status)))
    assert "note   operator.toml: The CA certificate expires in 5 days" in text
    assert "No check failed, but" in text


async def test_work_that_cannot_start_is_a_problem_and_a_long_wait_is_a_note():
    workers = decoded(await cluster()[0].ask("GET", "/v1/workers"))
    group = {"namespace": "shop", "subject": "mail", "schedules": 1, "jobs": 150, "runs": 0, "since": None}
    groups = [group | {"cause": each, "example": "shop/digest", "says": "why"} for each in ("task", "slots")]
    owner = Probe(outcome="answered", status=200, body=workers | {"stranded": groups})
    found = [each for each in evaluate([replace(await healthy_client(), owner=owner)]) if each.check == "work"]
    assert [each.verdict for each in found] == ["wrong", "note"]
    assert found[0].says == "1 schedule, 150 scheduled jobs in shop (such as shop/digest) cannot start: why"


async def test_each_group_that_cannot_start_is_listed_once_for_all_credentials():
    workers = decoded(await cluster()[0].ask("GET", "/v1/workers"))
    group = {"namespace": "shop", "cause": "task", "schedules": 1, "jobs": 0, "runs": 0, "since": None, "says": "why"}
    groups = [group | {"subject": name, "example": f"shop/{name}"} for name in "abcdefg"]
    owner = Probe(outcome="answered", status=200, body=workers | {"stranded": groups})
    operator = replace(await healthy_client(), owner=owner)
    recovery = replace(operator, file=operator.file.with_name("recovery.toml"))
    found = [each.says for each in evaluate([operator, recovery]) if each.check == "work"]
    assert found == [f"1 schedule in shop (shop/{name}) cannot start: why" for name in "abcdefg"]


def test_a_voter_that_a_worker_cannot_learn_is_named_unless_it_is_behind_a_proxy() -> None:
    moved = "http://10.0.0.9:7201"
    direct = Probe(outcome="answered", status=200, body={"urls": [WORKER.admission_urls[0], moved]})
    assert f"a voter is at {moved}, but the worker cannot learn it" in render_report(worker(direct, SILENT))
    proxied = Probe(outcome="answered", status=200, body={"urls": [moved]})
    assert moved not in render_report(worker(proxied, proxied))


@pytest.mark.parametrize(
    ("scope", "expected"),
    [
        ({"pools": ["default", "gpu"]}, [("wrong", "does not allow: correct the name (allowed: default, gpu)")]),
        ({"pools": None, "defined_pools": ["default", "gpu"]}, [("note", "not defined: correct the name")]),
        ({"pools": ["gpu", "gup"]}, []),
        ({"pools": None, "defined_pools": ["gpu", "gup"]}, []),
        ({"pools": None}, []),
    ],
)
def test_slots_for_a_pool_that_the_worker_cannot_serve_are_reported(scope, expected):
    config = replace(WORKER, pools=None, slots=Places(8, {}, {"gpu": 1, "gup": 2}))
    probe = Probe(outcome="answered", status=200, body=scope)
    found = [each for each in evaluate([worker(probe, probe, config=config)]) if each.check == "pools"]
    for finding, (verdict, text) in zip(found, expected, strict=True):
        assert (finding.verdict, finding.says.startswith("slots.pool.gup "), text in finding.says) == (
            verdict,
            True,
            True,
        )


@pytest.mark.parametrize(("subscribed", "warns"), [(False, True), (True, False), (None, False)])
async def test_a_cluster_without_a_rule_for_conditions_gets_a_note(subscribed, warns):
    status = decoded(await cluster()[0].ask("GET", "/v1/status")) | {"notifies_conditions": subscribed}
    assert ('on = ["condition"]' in render_report(client(Probe(outcome="answered", status=200, body=status)))) is warns


MASS_FAILURE = {"namespace": "shop", "outcome": "failed", "run_id": "r", "is_mass_failure": True}


async def test_a_condition_is_reported_once_although_it_grows_between_two_credentials():
    status = decoded(await cluster()[0].ask("GET", "/v1/status"))

    def seeing(**failed):
        tasks = [MASS_FAILURE | {"task": task, "count": n} for task, n in failed.items()]
        return client(Probe(outcome="answered", status=200, body=status | {"unsuccessful_jobs": tasks}))

    findings = evaluate([seeing(charge=904), seeing(charge=905, mail=10)])
    assert [each.says.partition(" in ")[0] for each in findings if each.check == "failing"] == [
        "904 jobs of task charge",
        "10 jobs of task mail",
    ]


@pytest.mark.parametrize(
    ("strict", "verdict", "summary"), [(False, "note", "1 note needs action"), (True, "wrong", "1 problem")]
)
async def test_an_applications_failed_jobs_fail_only_a_strict_check(strict, verdict, summary):
    status = decoded(await cluster()[0].ask("GET", "/v1/status"))
    status["unsuccessful_jobs"] = [MASS_FAILURE | {"task": "charge", "count": 10}]

    def check(**changes):
        return evaluate([client(Probe(outcome="answered", status=200, body=status | changes))], strict=strict)

    failing = [each for each in check() if each.check == "failing"]
    assert ([each.verdict for each in failing], summary in as_page(failing)[-1]) == ([verdict], True)
    assert {each.check: each.verdict for each in check(clock="clock_stepped")}["clock_stepped"] == "wrong"


@pytest.mark.parametrize(
    ("name", "strict", "verdict"),
    [("work_retrying", True, "note"), ("retries_failing", False, "note"), ("retries_failing", True, "wrong")],
)
async def test_retries_fail_a_strict_check_only_once_they_keep_failing(name, strict, verdict):
    status = decoded(await cluster()[0].ask("GET", "/v1/status"))
    work = {"namespace": "shop", "task": "charge", "count": 10, "has_more": False, "run_id": "r"}
    work |= dict.fromkeys(("schedule", "reason", "exit_code", "exception", "error"))
    status["retrying"] = [work | {"keeps_failing": name == "retries_failing"}]
    findings = evaluate([client(Probe(outcome="answered", status=200, body=status))], strict=strict)
    assert [each.verdict for each in findings if each.check == "failing"] == [verdict]
