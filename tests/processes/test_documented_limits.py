"""Each documented limit on instances, workers and connections holds at its value, with real processes."""

import asyncio
import json
import re
import resource
import signal
import socket
import ssl
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from urllib.parse import urlsplit

import msgspec
import pytest

from fencepost import AsyncClient
from fencepost.config.layout import ADMISSION_OFFSET, MANAGEMENT_OFFSET
from fencepost.worker.protocol import VERSION, Reports
from tests.support.admission import cannot_tell_reports
from tests.support.processes import (
    ENVIRON,
    HANG_S,
    ROOT,
    STABLE_OWNER,
    Cluster,
    events,
    fresh_key,
    running_cluster,
    wait_for,
)
from tests.support.raw_http import request_bytes

pytestmark = [pytest.mark.processes, pytest.mark.exhaustive, pytest.mark.timeout(1_200)]

INSTANCES, DEFAULT_SLOTS = 300, 8
INSTANCES_PER_APPLICATION = 30
HELD_PER_CREDENTIAL, MAX_SLOTS = 20_000, 10_000
LISTENER_CONNECTIONS, HANDSHAKES, REQUESTS, WORKER_REQUESTS = 4_096, 256, 128, 1_200
CONSOLE_CONNECTIONS, CONSOLE_OPEN_FILES = 1_024, 3_328
UNIT_OPEN_FILES = int(
    re.search(r"(?m)^LimitNOFILE=(\d+)$", (ROOT / "deploy/systemd/fencepost-runner@.service").read_text())[1]
)
CONTAINER_OPEN_FILES, FULL_OPEN_FILES = 1_024, 12_544
SLOW_S = 600
REQUEST = request_bytes("HEAD", "/v1/status")

APPLICATION = """
import asyncio, os, resource, sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack
from fencepost import Run, serving, task

released, launches = asyncio.Event(), os.open("launches", os.O_WRONLY | os.O_APPEND | os.O_CREAT)

@task("hold")
async def hold(run: Run) -> None:
    os.write(launches, b".")
    await released.wait()

async def main(config, instances):
    async with AsyncExitStack() as stack:
        for _ in range(instances):
            await stack.enter_async_context(serving(config))
        while not os.path.exists("release"):
            await asyncio.sleep(0.1)
        released.set()
        await asyncio.Event().wait()

resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
asyncio.run(main(sys.argv[1], int(sys.argv[2])))
"""


def limit_open_files(cluster, count):
    cluster.program = ["sh", "-c", f'ulimit -n {count} && exec "$@"', "sh", *cluster.program]


def replace_in(path, old, new):
    assert old in path.read_text()
    path.write_text(path.read_text().replace(old, new))


@contextmanager
def tls_cluster(folder, *, credentials=1, open_files=UNIT_OPEN_FILES):
    cluster = Cluster(folder, workers=credentials, tls=True).set_timing(**STABLE_OWNER)
    limit_open_files(cluster, open_files)
    for name in cluster.voters:
        replace_in(cluster.dir / f"{name}.toml", 'role = "operator"', 'role = "operator"\nrate_limit = 100000')
    try:
        cluster.start_voters()
        cluster.wait_for_owner()
        yield cluster
    finally:
        cluster.kill(*cluster.processes)


@contextmanager
def single_voter(folder):
    cluster = Cluster(folder, voters=1).set_timing(**STABLE_OWNER)
    limit_open_files(cluster, FULL_OPEN_FILES)
    with running_cluster(folder, workers=0, made=cluster):
        cluster.wait_for_owner()
        yield cluster


def start_instances(cluster, name, config, count):
    """Start an application with `count` embedded workers, whose tasks run until the file `release` exists."""
    with cluster.log(name).open("wb") as log:
        argv = [sys.executable, "-c", APPLICATION, cluster.dir / config, str(count)]
        cluster.processes[name] = subprocess.Popen(argv, stdout=log, stderr=log, cwd=cluster.folder, env=ENVIRON)


def start_fleet(cluster, count):
    """Spread instances over applications: one event loop cannot finish all their handshakes within the connect timeout."""
    for first in range(0, count, INSTANCES_PER_APPLICATION):
        start_instances(cluster, f"application{first}", "worker.toml", min(INSTANCES_PER_APPLICATION, count - first))


def submit(cluster, ids):
    async def submit_some(client):
        for each in remaining:
            await client.submit("hold", namespace="limits", id=str(each))

    async def submit_all():
        async with AsyncClient.from_config(cluster.dir / "operator.toml", timeout=HANG_S) as client:
            await asyncio.gather(*(submit_some(client) for _ in range(32)))

    remaining = iter(ids)
    asyncio.run(submit_all())


def wait_for_status(cluster, description, is_reached):
    def check():
        status = json.loads(cluster.cli("status", "--json").stdout or "null")
        if status and status["workers"] is not None:
            assert status["runs"]["Unknown"] == 0
            return status if is_reached(status) else None
        return None

    return wait_for(description, check, SLOW_S)


def launches(cluster):
    return (cluster.folder / "launches").stat().st_size


def wait_for_fleet(cluster, workers, running):
    def is_reached(status):
        return (len(status["workers"]), status["runs"]["Active"]) == (workers, running) and launches(cluster) == running

    return wait_for_status(cluster, f"{workers} workers with {running} runs", is_reached)


def fail_over_and_finish(cluster, workers, running):
    cluster.kill(wait_for_fleet(cluster, workers, running)["owner"])
    wait_for_fleet(cluster, workers, running)
    finish(cluster, running)
    for log in cluster.folder.glob("*.log"):
        assert not re.findall(".*worker refused.*|status 429.*", log.read_text()), log.name


def finish(cluster, running):
    (cluster.folder / "release").touch()
    wait_for_status(cluster, "every run to succeed", lambda status: status["runs"]["Succeeded"] == running)
    assert launches(cluster) == running
    for log in cluster.folder.glob("*.log"):
        assert not re.findall('Too many open files|.*"event": "unknown".*', log.read_text()), log.name


@pytest.mark.exclusive  # beside other tests, the workers get so little CPU that they miss 30 s of polls
@pytest.mark.parametrize("open_files", [UNIT_OPEN_FILES, CONTAINER_OPEN_FILES])
def test_300_busy_instances_of_one_credential_survive_a_failover(tmp_path, open_files):
    with tls_cluster(tmp_path, open_files=open_files) as cluster:
        start_fleet(cluster, INSTANCES)
        wait_for_fleet(cluster, INSTANCES, 0)
        submit(cluster, range(INSTANCES * DEFAULT_SLOTS))
        fail_over_and_finish(cluster, INSTANCES, INSTANCES * DEFAULT_SLOTS)


def test_a_fleet_that_outnumbers_the_connections_survives_a_failover(tmp_path):
    instances, runs = 100, 100 * DEFAULT_SLOTS
    with tls_cluster(tmp_path, open_files=448) as cluster:  # 64 connections
        start_instances(cluster, "application", "worker.toml", instances)
        wait_for_fleet(cluster, instances, 0)
        submit(cluster, range(runs))
        cluster.kill(wait_for_fleet(cluster, instances, runs)["owner"])
        wait_for_fleet(cluster, instances, runs)
        finish(cluster, runs)


@pytest.mark.parametrize(
    ("instances", "open_files", "reason"),
    [(INSTANCES + 1, UNIT_OPEN_FILES, "300 workers share the credential"), (13, 304, "16 connections are too few")],
)
def test_status_reports_instances_beyond_a_limit(tmp_path, instances, open_files, reason):
    with tls_cluster(tmp_path, open_files=open_files) as cluster:
        start_fleet(cluster, instances)
        wait_for_status(cluster, "a refusal", lambda status: status["refused"])
        text = " ".join(cluster.cli("status").stdout.split())
    assert "worker1 is refused" in text
    assert reason in text
    assert "No action needed" not in text


def test_a_credential_holds_20000_attempts_on_the_most_slots_and_another_still_launches(tmp_path):
    with tls_cluster(tmp_path, credentials=2) as cluster:
        replace_in(cluster.dir / "worker.toml", f"slots = {DEFAULT_SLOTS}", f"slots = {MAX_SLOTS}")
        start_instances(cluster, "application", "worker.toml", HELD_PER_CREDENTIAL // MAX_SLOTS)
        wait_for_fleet(cluster, 2, 0)
        submit(cluster, range(HELD_PER_CREDENTIAL))
        wait_for_fleet(cluster, 2, HELD_PER_CREDENTIAL)
        start_instances(cluster, "other", "worker2.toml", 1)
        submit(cluster, ["other"])
        fail_over_and_finish(cluster, 3, HELD_PER_CREDENTIAL + 1)


def test_the_console_serves_1024_connections_with_3328_open_files(tmp_path):
    cluster = Cluster(tmp_path, voters=1)
    limit_open_files(cluster, CONSOLE_OPEN_FILES)
    with ExitStack() as stack:
        stack.callback(cluster.stop)
        cluster.start("console")
        (serving,) = wait_for("the console", lambda: events(cluster, "console", "serving"))
        assert statuses_when_all_open(stack, [urlsplit(serving["address"]).port], CONSOLE_CONNECTIONS) == {403}


def test_every_listener_serves_4096_connections_at_once_with_12544_open_files(tmp_path):
    assert UNIT_OPEN_FILES >= FULL_OPEN_FILES
    with single_voter(tmp_path) as cluster, ExitStack() as stack:
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, UNIT_OPEN_FILES), hard))
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, (soft, hard))
        ports = [cluster.base + offset + 1 for offset in (0, ADMISSION_OFFSET, MANAGEMENT_OFFSET)]
        assert statuses_when_all_open(stack, ports, LISTENER_CONNECTIONS) == {401}


def test_256_handshakes_can_be_in_progress(tmp_path):
    def shake_hands_and_ask(connection):
        with context.wrap_socket(connection, server_hostname="127.0.0.1") as secured:
            secured.sendall(REQUEST)
            return read_status(secured)

    with tls_cluster(tmp_path) as cluster, ExitStack() as stack:
        context = ssl.create_default_context(cafile=cluster.dir / "credentials/ca.pem")
        context.load_cert_chain(cluster.dir / "credentials/worker1.pem")
        opened = [connect(stack, cluster.base + ADMISSION_OFFSET + 1) for _ in range(HANDSHAKES)]
        with ThreadPoolExecutor(HANDSHAKES) as threads:
            assert set(threads.map(shake_hands_and_ask, opened)) == {401}


def test_a_credential_can_have_128_requests_in_progress(tmp_path):
    with tls_cluster(tmp_path) as cluster, ExitStack() as stack:
        port = cluster.base + MANAGEMENT_OFFSET + 1 + cluster.voters.index(cluster.wait_for_owner())
        token = (cluster.dir / "credentials/operator.token").read_bytes().strip()
        callers, body = [connect(stack, port) for _ in range(REQUESTS)], b'{"pools": [{"name": "p", "limit": 1}]}'
        for each in callers:
            headers = b"Authorization: Bearer " + token, b"Idempotency-Key: " + fresh_key().encode()
            request = request_bytes("POST", "/v1/apply", *headers, b"Content-Type: application/json", body=body)
            each.sendall(request.replace(b"Host: fencepost", b"Host: 127.0.0.1")[:-1])
        for each in callers:
            each.sendall(body[-1:])
        assert {read_status(each) for each in callers} == {200}


def test_a_worker_credential_can_have_1200_requests_in_progress(tmp_path):
    with single_voter(tmp_path) as cluster, ExitStack() as stack:
        token = (cluster.dir / "credentials/worker1.token").read_bytes().strip()
        body = msgspec.json.encode(Reports(VERSION, 1, cannot_tell_reports(1)))
        request, callers = request_bytes("POST", "/v1/reports", b"Authorization: Bearer " + token, body=body), []
        for _ in range(WORKER_REQUESTS):
            callers.append(connect(stack, cluster.base + ADMISSION_OFFSET + 1))
            callers[-1].sendall(request[:-1])
        assert statuses_when_all_open(stack, [cluster.base + ADMISSION_OFFSET + 1], 1) == {401}  # it has read them all
        cluster.processes["node1"].send_signal(signal.SIGSTOP)  # so that all bodies arrive before any is answered
        for each in callers:
            each.sendall(request[-1:])
        cluster.processes["node1"].send_signal(signal.SIGCONT)
        assert {read_status(each) for each in callers} == {200}


def connect(stack, port):
    return stack.enter_context(socket.create_connection(("127.0.0.1", port), HANG_S))


def statuses_when_all_open(stack, ports, count):
    """Open and use `count` connections to each port; return the statuses of a second request on each."""
    callers = []
    for port in ports * count:
        callers.append(connect(stack, port))
        callers[-1].sendall(REQUEST)
    for each in callers:
        read_status(each)
    for each in callers:
        each.sendall(REQUEST)
    return {read_status(each) for each in callers}


def read_status(connection):
    return int(connection.recv(65_536).split()[1])
