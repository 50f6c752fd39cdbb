"""Advice about voters in pods names no command or guide for hosts."""

import re

import pytest

from fencepost.conditions import TYPES
from fencepost.conditions.kubernetes import NEXT_STEPS
from tests.support.processes import ENVIRON, running_cluster, wait_for

FOR_HOSTS = re.compile(r"systemctl|journalctl|operate/(hosts|backup|upgrade)`")


def test_every_next_step_for_hosts_is_replaced():
    assert [name for name, kind in TYPES.items() if FOR_HOSTS.search(NEXT_STEPS.get(name, kind.next_step))] == []


@pytest.mark.processes
def test_the_voters_platform_decides_the_advice_of_status(tmp_path, monkeypatch):
    monkeypatch.setitem(ENVIRON, "KUBERNETES_SERVICE_HOST", "127.0.0.1")
    with running_cluster(tmp_path, workers=0) as cluster:
        monkeypatch.delitem(ENVIRON, "KUBERNETES_SERVICE_HOST")
        cluster.kill("node3")
        shown = wait_for("the condition", lambda: "unreachable" in (text := cluster.cli("status").stdout) and text)
        assert "operate/kubernetes#replace-a-lost-volume" in shown
        assert "operate/kubernetes#back-up-and-restore" in shown
        assert not FOR_HOSTS.search(shown)

        monkeypatch.setitem(ENVIRON, "KUBERNETES_SERVICE_HOST", "127.0.0.1")
        monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
        diagnosis = cluster.call("doctor", "--config", str(cluster.dir / "node3.toml")).stdout
        assert "is not running: find the cause with `kubectl describe pod`" in " ".join(diagnosis.split())
