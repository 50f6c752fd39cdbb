"""Real voters under strace: nothing is acknowledged, voted, committed or answered before its fdatasync has returned."""

import json
import signal
import subprocess
import urllib.error
import urllib.request
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.processes import STABLE_OWNER, Cluster, fresh_key, running_cluster, wait_for
from tests.support.side_effects import RECORD_LAUNCH, command_schedule
from tests.support.system_calls import STRACE, SYNCS, Call, check_ordering, read_calls, skip_unless_ci

pytestmark = [pytest.mark.processes]
KINDS = {"acknowledgement", "term", "vote", "commit", "answer", "answer backed"}


@contextmanager
def traced(cluster: Cluster) -> Iterator[dict[str, Path]]:
    """Trace every voter for a while; the traces are whole when the block has ended."""
    tracers: dict[str, subprocess.Popen[bytes]] = {}
    traces = {name: cluster.folder / f"{name}.strace" for name in cluster.voters}
    try:
        for name in cluster.voters:
            stderr_file = cluster.folder / f"{name}.strace.said"
            with stderr_file.open("wb") as stderr:
                command = [*STRACE, "-o", str(traces[name]), "-p", str(cluster.processes[name].pid)]
                try:
                    tracers[name] = subprocess.Popen(command, stderr=stderr)
                except FileNotFoundError:
                    skip_unless_ci("strace is not installed")
            wait_for("strace to attach", lambda stderr_file=stderr_file: "\n" in stderr_file.read_text())
            if "attached" not in stderr_file.read_text():
                skip_unless_ci(f"strace may not attach: {stderr_file.read_text().strip()}")
        yield traces
    finally:
        for tracer in tracers.values():
            tracer.send_signal(signal.SIGINT)
        for tracer in tracers.values():
            tracer.wait(timeout=30)


def change(cluster: Cluster, name: str, what: str) -> None:
    """Ask one voter for a change until it is done: who was just elected says for a moment that nobody owns."""
    token = (cluster.dir / "credentials" / "operator.token").read_text().strip()
    request = urllib.request.Request(
        f"http://127.0.0.1:{management_port(cluster, name)}/v1/{what}",
        json.dumps({"namespace": "test", "name": "tick"}).encode(),
        {"Authorization": f"Bearer {token}", "Idempotency-Key": fresh_key(), "Content-Type": "application/json"},
    )

    def is_done() -> bool:
        try:
            with urllib.request.urlopen(request, timeout=30) as answer:
                return answer.status == 200
        except urllib.error.HTTPError as refused:
            with refused:
                if json.load(refused)["certainty"] != "not_done":
                    raise
            return False

    wait_for(f"{name} to {what}", is_done)


def management_port(cluster: Cluster, name: str) -> int:
    return cluster.base + 200 + cluster.voters.index(name) + 1


def judged(traces: dict[str, list[Call]], cluster: Cluster) -> tuple[list[str], Counter[str]]:
    problems, looked_at = [], Counter[str]()
    for name, calls in traces.items():
        found = check_ordering(calls, management_port(cluster, name))
        problems += [f"{name}: {problem}" for problem in found.problems]
        looked_at += found.checked
    return problems, looked_at


def without_syncs(calls: list[Call]) -> list[Call]:
    return [call for call in calls if call.name not in SYNCS]


def test_voters_sync_before_sending(tmp_path: Path) -> None:
    with running_cluster(tmp_path, workers=0, made=Cluster(tmp_path).set_timing(**STABLE_OWNER)) as cluster:
        cluster.apply(command_schedule("tick", RECORD_LAUNCH))
        owner = cluster.wait_for_owner()
        with traced(cluster) as files:
            for what in ("disable", "enable") * 4:
                change(cluster, owner, what)
            cluster.kill(owner)
            after = wait_for("another owner", lambda: (now := cluster.owner()) != owner and now)
            for what in ("disable", "enable") * 2:
                change(cluster, after, what)
        traces = {name: read_calls(path.read_text().splitlines()) for name, path in files.items()}
    problems, looked_at = judged(traces, cluster)
    assert problems == []
    assert looked_at.keys() >= KINDS, looked_at
    assert looked_at["answer"] >= 6, "half of the changes; which calls a trace shows whole varies"
    assert looked_at["acknowledgement"] >= 6
    blind, _ = judged({name: without_syncs(calls) for name, calls in traces.items()}, cluster)
    assert {problem.split(": ")[1] for problem in blind} >= KINDS - {"answer backed"}, "the judge does not see"
