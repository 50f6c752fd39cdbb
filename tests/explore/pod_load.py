"""Benchmark: one worker follows many running pods. `make bench BENCH=pods` runs it with COUNT and SECONDS."""

import os
import re
import signal
import sys
import tempfile
import time
from pathlib import Path

import pytest

from tests.support.pods import PodNamespace, one_run, pod_cluster
from tests.support.processes import running_cluster, wait_for

LIMIT_MIB = 256
MAX_LOG_REQUESTS_PER_S = 10
MAX_LOG_STREAMS = 64


def usage(process):
    """Return a process's CPU seconds and peak resident MiB."""
    fields = Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()
    peak_kib = Path(f"/proc/{process.pid}/status").read_text().partition("VmHWM:")[2].split()[0]
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK"), int(peak_kib) / 1024


def worker_watches(api):
    """Return the API server's count of open pod watches below cluster scope, less the stand-in kubelet's."""
    pattern = r'apiserver_longrunning_requests\{.*resource="pods",scope="(?:namespace|resource)".*"WATCH".* (\d+)'
    return sum(map(int, re.findall(pattern, api.request("GET", "/metrics")))) - 1


def log_requests(api):
    """Return the API server's count of finished requests for pod logs, and of open ones."""
    metrics = api.request("GET", "/metrics")
    patterns = (
        rf'apiserver_{name}\{{.*subresource="log".* (\d+)' for name in ("request_total", "longrunning_requests")
    )
    return [sum(map(int, re.findall(pattern, metrics))) for pattern in patterns]


def measure(folder, count=1000, idle_s=20):
    """Start `count` pods, print the worker's cost, and fail if it exceeds the memory limit, one watch or its log budget."""
    kube = PodNamespace(folder)
    with kube.kubelet, running_cluster(folder, made=pod_cluster(kube, 1, count)) as cluster:
        cluster.apply(f'[[pool]]\nname = "default"\nlimit = {count}')
        for first in range(0, count, 250):
            cluster.apply(
                "".join(
                    one_run(f"job{n}", "echo started; exec sleep 900") for n in range(first, min(count, first + 250))
                )
            )
        wait_for("all pods to start", lambda: len(kube.kubelet.starts) >= count, 600)
        time.sleep(5)
        start_s, _ = usage(cluster.processes["worker"])
        before, _ = log_requests(kube.api)
        time.sleep(idle_s)
        total_s, peak_mib = usage(cluster.processes["worker"])
        after, streams = log_requests(kube.api)
        watches = wait_for("the watch", lambda: worker_watches(kube.api))
        assert len(cluster.runs("--state", "Active")) == min(count, 1000)
        cluster.kill("worker")
    print(f"{count} pods: {peak_mib:.0f} MiB peak, watches: {watches}")
    print(f"CPU: {start_s:.1f} s to start, then {(total_s - start_s) / idle_s:.1%} of a core")
    print(f"logs: {(after - before) / idle_s:.1f} requests per second, {streams} open")
    assert (after - before) / idle_s < MAX_LOG_REQUESTS_PER_S
    assert streams <= MAX_LOG_STREAMS
    assert peak_mib < LIMIT_MIB
    assert watches == 1


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # stop the servers and pods
    try:
        with tempfile.TemporaryDirectory() as temporary:
            measure(Path(temporary), *map(int, sys.argv[1:]))
    except pytest.skip.Exception as missing:
        sys.exit(str(missing))
