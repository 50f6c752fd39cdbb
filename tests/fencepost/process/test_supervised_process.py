"""Supervision of a child process that exits unexpectedly."""

import os
import sys
from pathlib import Path

import pytest

from fencepost.errors import Failure
from fencepost.process.dev.supervised_process import MIN_UPTIME_S, SupervisedProcess
from tests.support.processes import wait_for


def kept(folder: Path, script: str, messages: list[str], life_s: float, **options) -> SupervisedProcess:
    """Run a script whose every life takes so long, by its keeper's clock."""
    looks = iter(range(1_000_000))
    line = ["/bin/sh", "-c", script]
    return SupervisedProcess("worker", line, folder / "log", messages.append, lambda: next(looks) * life_s, **options)


def test_a_crash_loop_is_given_up_with_its_reason(tmp_path: Path) -> None:
    messages = list[str]()
    process = kept(tmp_path, "exit 4", messages, 0.0)
    with pytest.raises(Failure, match=r"worker exited with code 4; its log is .*/log"):
        wait_for("the end", process.restart_if_exited)
    assert len(messages) == 2
    assert all("worker exited with code 4, and was restarted" in each for each in messages)


@pytest.mark.parametrize("earlier_log", [b"", b"cut off by a power lo\0\0\0"], ids=["new", "zero-filled"])
def test_a_process_that_reports_a_startup_error_is_not_restarted(tmp_path: Path, earlier_log: bytes) -> None:
    messages = list[str]()
    (tmp_path / "log").write_bytes(earlier_log)
    process = kept(tmp_path, "echo 'fencepost: the folder is in use' >&2; exit 1", messages, 0.0)
    with pytest.raises(Failure, match="exited with code 1: the folder is in use"):
        wait_for("the end", process.restart_if_exited)
    assert messages == []


def test_a_process_that_ran_for_a_while_is_always_restarted(tmp_path: Path) -> None:
    messages = list[str]()
    process = kept(tmp_path, "kill -9 $$", messages, MIN_UPTIME_S)
    wait_for("many lives", lambda: process.restart_if_exited() or len(messages) > 5)
    process.stop()
    assert "worker was killed by SIGKILL, and was restarted" in messages[-1]


@pytest.mark.parametrize(("script", "has_started"), [("exit 2", True), ("kill -9 $$", False)])
def test_a_failing_start_is_given_up_however_long_it_takes(tmp_path, script, has_started):
    messages = []
    process = kept(tmp_path, script, messages, MIN_UPTIME_S, has_started=lambda: has_started)
    with pytest.raises(Failure):
        wait_for("the end", lambda: process.restart_if_exited() or len(messages) > 2)


def test_a_process_killed_by_a_real_time_signal_is_restarted(tmp_path):
    messages = []
    process = kept(tmp_path, "kill -40 $$", messages, MIN_UPTIME_S)
    wait_for("a restart", lambda: process.restart_if_exited() or bool(messages))
    process.stop()
    assert "worker was killed by signal 40, and was restarted" in messages[0]


RELOADED_CHILD = """
import os, socket, sys
link = socket.socket(fileno=int(os.environ["FENCEPOST_DEV_PIPE"])).makefile()
print("held" if "FENCEPOST_DEV_HELD" in os.environ else "free", flush=True)
for line in link:
    print(line.split('"')[1], flush=True)
    if "reload" in line:
        open(sys.argv[1]).read()
        sys.exit(print("exit"))
"""


def test_a_successor_starts_only_after_its_predecessor_has_exited(tmp_path):
    log, release = tmp_path / "log", tmp_path / "release"
    os.mkfifo(release)
    argv = [sys.executable, "-IS", "-c", RELOADED_CHILD, str(release)]
    process = SupervisedProcess("worker", argv, log, pytest.fail, is_dev=True)

    def supervise_until(word):
        wait_for(word, lambda: process.restart_if_exited() or word in log.read_text())

    try:
        supervise_until("free")
        process.prepare_successor()
        supervise_until("held")
        process.reload()
        supervise_until("reload")
        release.write_text("")
        supervise_until("start")
    finally:
        process.stop()
    assert log.read_text().split() == ["free", "held", "reload", "exit", "start"]
