"""Exit codes and messages when a command's output cannot be written."""

import os
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.scripted_voter import (
    KEY,
    ScriptedVoter,
    hangs_up,
    problem,
    responds_json,
    write_operator_config,
)


@pytest.fixture(autouse=True)
def no_configuration(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("FENCEPOST_CONFIG", raising=False)


def fencepost(*words: str) -> str:
    return shlex.join([sys.executable, "-m", "fencepost", *words])


def in_shell(command: str) -> subprocess.CompletedProcess[bytes]:
    buffered = {name: value for name, value in os.environ.items() if name != "PYTHONUNBUFFERED"}
    root = Path(__file__).parents[3]
    return subprocess.run(["bash", "-c", command], capture_output=True, cwd=root, env=buffered, check=False)


@pytest.mark.parametrize(
    ("lost", "message"),
    [(">/dev/full", "No space left"), (">&-", "Bad file descriptor"), (">&3", "Broken pipe")],
    ids=["a full disk", "closed", "a reader that left"],
)
def test_a_completed_change_succeeds_even_if_output_fails(tmp_path: Path, lost: str, message: str) -> None:
    with ScriptedVoter(responds_json(200, {"run_id": "r7", "state": "Pending"})) as voter:
        words = ["trigger", "demo/close", "--key", KEY, "--config", write_operator_config(tmp_path, voter.url)]
        ended = in_shell(f"exec 3> >(true); wait $!; {fencepost(*words)} {lost}")  # 3 is a pipe whose reader has exited
    assert ended.returncode == 0, ended
    line = f"fencepost: done (key {KEY}), but the output could not be written: {message}"
    assert ended.stderr.decode().startswith(line)
    assert ended.stderr.count(b"\n") == 1


def test_the_exit_code_gives_the_outcome_when_no_stream_is_writable(tmp_path: Path) -> None:
    done, lost = responds_json(200, {"run_id": "r7", "state": "Pending"}), hangs_up
    with ScriptedVoter(done, done, lost, problem(403, "not_done"), responds_json(200, [])) as voter:
        config = ["--config", write_operator_config(tmp_path, voter.url)]
        trigger, read = fencepost("trigger", "demo/close", *config), fencepost("schedules", *config)
        codes = [in_shell(f"{command}").returncode for command in (f"{trigger} >/dev/full 2>&1", f"{trigger} >&- 2>&-")]
        codes += [in_shell(f"{command} >/dev/full 2>&1").returncode for command in (trigger, read)]
    assert codes == [0, 0, 3, 1]


def test_a_read_with_unwritable_output_exits_1_with_one_line() -> None:
    ended = in_shell(f"{fencepost('next', '* * * * *')} >/dev/full")
    assert ended.returncode == 1
    assert ended.stderr == b"fencepost: the output could not be written: No space left on device\n"


def test_init_succeeds_even_if_output_fails(tmp_path: Path) -> None:
    ended = in_shell(f"{fencepost('init', str(tmp_path / 'c'))} >/dev/full")
    assert ended.returncode == 0
    assert ended.stderr.decode().startswith(f"fencepost: created {tmp_path / 'c'}; the output could not be written")


def test_a_broken_pipe_gives_no_traceback() -> None:
    command = [sys.executable, "-m", "fencepost", "next", "* * * * *", "-n", "5000"]
    buffered = {name: value for name, value in os.environ.items() if name != "PYTHONUNBUFFERED"}
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, cwd=Path(__file__).parents[3], env=buffered
    ) as process:
        assert process.stdout is not None
        assert process.stderr is not None
        os.read(process.stdout.fileno(), 1)
        process.stdout.close()
        assert process.stderr.read() == b""
    assert process.returncode == 1
