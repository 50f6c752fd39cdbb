"""A worker warns if isolation cannot contain an out-of-memory kill."""

from unittest.mock import Mock

import pytest
from structlog.testing import capture_logs

from fencepost.process.worker import worker_startup


@pytest.mark.parametrize(
    ("content", "isolated", "warns"),
    [
        (b"1\n", {"render"}, True),
        (b"1\n", set(), False),
        (b"0\n", {"render"}, False),
        (b"\xff", {"render"}, False),
        (None, {"render"}, False),  # cgroup v1
    ],
)
def test_only_isolated_tasks_under_a_group_kill_warn(monkeypatch, tmp_path, content, isolated, warns):
    if content is not None:
        (tmp_path / "memory.oom.group").write_bytes(content)
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
    monkeypatch.setattr(worker_startup, "find_counter", lambda: tmp_path / "memory.events")
    monkeypatch.setattr(worker_startup, "isolated_names", lambda _: isolated)
    monkeypatch.setattr(worker_startup, "root_warnings", lambda *_, **__: [])
    with capture_logs() as logs:
        worker_startup._log_warnings(Mock(folder=tmp_path, tasks={}))
    fixes = [each["fix"] for each in logs if each["event"] == "oom_kills_whole_worker"]
    assert ["singleProcessOOMKill" in fix for fix in fixes] == [True] * warns
