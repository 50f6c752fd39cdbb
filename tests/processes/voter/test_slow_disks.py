"""Three real voters whose every sync takes 2.5 s longer."""

import re
import subprocess
from contextlib import contextmanager

import pytest

from tests.support.processes import HANG_S, events, running_cluster, wait_for

pytestmark = [pytest.mark.processes, pytest.mark.host, pytest.mark.gate]


@contextmanager
def slow_disks(cluster):
    pids = [f"--attach={each.pid}" for each in cluster.processes.values()]
    delay = ["--trace=fsync,fdatasync", "--inject=fsync,fdatasync:delay_enter=2500ms"]
    with subprocess.Popen(["strace", "-fqq", f"--output={cluster.folder}/syncs", *delay, *pids]) as tracer:
        try:
            yield
        finally:
            tracer.terminate()


def test_status_and_the_logs_name_the_disks_that_prevent_an_election(tmp_path):
    def status_names_every_disk():
        cluster.cli("freeze", retry_for_s=0.1)  # an idle cluster syncs nothing
        headline = cluster.cli("status").stdout.partition("\n")[0]
        return re.search(r"no owner.*Slow disks.* s on node1, .* s on node2, .* s on node3", headline)

    with running_cluster(tmp_path, workers=0) as cluster:
        cluster.wait_for_owner()
        with slow_disks(cluster):
            wait_for("the diagnosis", status_names_every_disk, 2 * HANG_S)
            wait_for("the warnings", lambda: all(events(cluster, name, "disk slow") for name in cluster.voters))
        cluster.wait_for_owner()
        assert [events(cluster, name, "disk slow")[0]["node"] for name in cluster.voters] == cluster.voters
