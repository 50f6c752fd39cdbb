"""`fencepost dev`: one command runs a file's schedules on one machine, and follows the file."""

import os
import re
import shutil
import signal
import subprocess
from pathlib import Path
from urllib.request import HTTPCookieProcessor, build_opener

import pytest

from fencepost.client import operator_calls
from fencepost.main import main
from fencepost.process.dev import one_machine
from tests.support.one_machine import BLOCKING_SCHEDULE, SCHEDULE, child_pids, dev, fencepost_on_reserved_ports
from tests.support.processes import ENVIRON, FENCEPOST, free_base_port, wait_for

pytestmark = pytest.mark.processes


def waited_for(folder: Path, schedule: str) -> tuple[int, str, str]:
    """Trigger a schedule and wait for its end, as a person would; return the exit code, its output and what else was said."""
    env = {**ENVIRON, "FENCEPOST_CONFIG": ".fencepost/operator.toml"}
    words = [*FENCEPOST, "trigger", schedule, "--wait", "--overlap", "allow"]  # it runs every second anyway
    done = subprocess.run(words, cwd=folder, env=env, capture_output=True, text=True, timeout=60, check=False)
    return done.returncode, done.stdout, done.stderr


def save(file: Path, text: str) -> None:
    """Replace a file atomically, so that `dev` never reads it empty."""
    draft = file.with_suffix(".draft")
    draft.write_text(text)
    draft.replace(file)


def test_dev_runs_a_file_follows_edits_and_resumes_after_restart(tmp_path: Path) -> None:
    file = tmp_path / "schedules.toml"
    file.write_text(SCHEDULE.format(name="hello", code=0))
    with dev(tmp_path) as (_, output_file):
        wait_for("a run and what it wrote", lambda: "demo/hello Succeeded" in output_file.read_text())
        assert "          this is hello\n" in output_file.read_text()
        assert waited_for(tmp_path, "demo/hello")[:2] == (0, "this is hello\n")
        save(file, "[[schedule]\n")
        wait_for("the mistake", lambda: "the schedules are unchanged" in output_file.read_text())
        save(file, SCHEDULE.format(name="breaks", code=3))
        wait_for("the other one", lambda: "exit code 3" in output_file.read_text())
        assert "demo/breaks created, demo/hello disabled: no longer declared" in output_file.read_text()
        assert waited_for(tmp_path, "demo/breaks")[:2] == (1, "this is breaks\n")
    output_file.write_text("")
    file.write_text(SCHEDULE.format(name="breaks", code=0))
    with dev(tmp_path) as (_, output_file):
        wait_for("it to go on", lambda: "demo/breaks Succeeded" in output_file.read_text())
        assert "demo/breaks changed" in output_file.read_text()
    assert not child_pids(tmp_path / ".fencepost")


def test_a_command_outlives_shutdown_and_is_reattached(tmp_path: Path) -> None:
    go = tmp_path / "go"
    os.mkfifo(go)
    (tmp_path / "schedules.toml").write_text(BLOCKING_SCHEDULE.format(pipe=go))
    env = {**ENVIRON, "FENCEPOST_CONFIG": ".fencepost/operator.toml"}

    def asked(*words: str) -> str:
        done = subprocess.run([*FENCEPOST, *words], cwd=tmp_path, env=env, capture_output=True, text=True, check=False)
        return done.stdout

    with dev(tmp_path) as (_, output_file):
        wait_for("the schedule", lambda: "demo/long created" in output_file.read_text())
        asked("trigger", "demo/long")
        wait_for("its command", lambda: "Active" in asked("runs"))
        wait_for("what it wrote", lambda: "begun" in asked("logs", "demo/long"))
    assert "demo/long keeps running" in output_file.read_text()
    with dev(tmp_path) as (_, output_file):
        with go.open("w") as pipe:
            pipe.write("go\n")
        wait_for("its end", lambda: "demo/long Succeeded" in output_file.read_text())
        wait_for("what it wrote since", lambda: "begun\nended" in asked("logs", "demo/long"))


def test_commands_survive_a_kill_and_are_reattached_on_the_next_start(tmp_path: Path) -> None:
    go = tmp_path / "go"
    os.mkfifo(go)
    (tmp_path / "schedules.toml").write_text(BLOCKING_SCHEDULE.format(pipe=go))
    with (tmp_path / "first").open("wb") as out:
        first = subprocess.Popen(
            [*fencepost_on_reserved_ports(), "dev", "schedules.toml"], cwd=tmp_path, env=ENVIRON, stdout=out
        )
    try:
        wait_for("the schedule", lambda: "demo/long created" in (tmp_path / "first").read_text())
        wait_for("the console", lambda: "console" in child_pids(tmp_path / ".fencepost"))
        assert child_pids(tmp_path / ".fencepost").keys() == {"node1", "worker", "console"}
        env = {**ENVIRON, "FENCEPOST_CONFIG": ".fencepost/operator.toml"}
        assert subprocess.run([*FENCEPOST, "trigger", "demo/long"], cwd=tmp_path, env=env, check=False).returncode == 0
        pipe = go.open("w")  # once the command reads
    finally:
        first.kill()
        first.wait()
    with pipe:
        wait_for("both to be gone", lambda: not child_pids(tmp_path / ".fencepost"))
        with dev(tmp_path) as (_, output_file):
            wait_for("the file", lambda: "no changes" in output_file.read_text())
            address = wait_for(
                "the sign-in link", lambda: re.search(r"console: (\S+) \(single-use", output_file.read_text())
            )
            visitor = build_opener(HTTPCookieProcessor())
            assert "Signed in as <b>operator</b>" in visitor.open(address[1]).read().decode()
            pipe.write("go\n")
            pipe.flush()
            wait_for("the end of what the first one began", lambda: "demo/long Succeeded" in output_file.read_text())


def test_a_dead_worker_is_restarted_while_the_voter_is_unresponsive(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PYTHONPATH", ENVIRON["PYTHONPATH"])
    monkeypatch.setattr(one_machine, "BASE_PORTS", [free_base_port(1)])
    monkeypatch.setattr(operator_calls, "READ_TIMEOUT_S", 3_600.0)
    # Killing the worker can leave a run Unknown, which must not block the later ones.
    (tmp_path / "schedules.toml").write_text(SCHEDULE.format(name="hello", code=0) + 'overlap = "allow"\n')
    began, messages = dict[str, int](), list[str]()

    def say(text: str) -> None:
        messages.append(text)
        if "demo/hello created" in text:
            began.update(child_pids(tmp_path / ".fencepost"))
            os.kill(began["node1"], signal.SIGSTOP)
            os.kill(began["worker"], signal.SIGKILL)
        elif "worker was killed by SIGKILL, and was restarted" in text:
            os.kill(began["node1"], signal.SIGCONT)
        elif "demo/hello Succeeded" in text and began and began.keys() <= child_pids(tmp_path / ".fencepost").keys():
            began.clear()  # a second one would end it at once
            os.kill(os.getpid(), signal.SIGINT)

    assert one_machine.run(tmp_path / "schedules.toml", None, say, live=True) == 0
    assert sum("was restarted" in each for each in messages) == 1


def test_a_command_start_failure_is_explained_in_every_view(tmp_path: Path) -> None:
    (tmp_path / "schedules.toml").write_text(
        SCHEDULE.format(name="disk", code=0)
        .replace('"sh", "-c", "echo this is disk; exit 0"', '"df -h / | tail -1"')
        .replace('"1s"', '"1d"')  # `logs` must not find a newer, unfinished run
    )
    with dev(tmp_path) as (_, output_file):
        wait_for("the schedule", lambda: "demo/disk created" in output_file.read_text())
        code, _, wrong = waited_for(tmp_path, "demo/disk")
        wait_for("the reason", lambda: "No such file or directory" in output_file.read_text())
        assert (code, "No such file or directory" in wrong) == (1, True)
        env = {**ENVIRON, "FENCEPOST_CONFIG": ".fencepost/operator.toml"}
        words = [*FENCEPOST, "logs", "demo/disk"]
        done = subprocess.run(words, cwd=tmp_path, env=env, capture_output=True, text=True, check=False)
        assert "No such file or directory" in done.stderr


def test_a_second_start_in_the_same_folder_is_rejected_with_a_reason(tmp_path: Path) -> None:
    (tmp_path / "schedules.toml").write_text(SCHEDULE.format(name="hello", code=0))
    with dev(tmp_path) as (_, output_file):
        wait_for("the first", lambda: "demo/hello created" in output_file.read_text())
        second = refused(tmp_path, "schedules.toml")
        assert second.returncode == 1
        assert "in use" in second.stderr


def refused(folder: Path, file: str) -> subprocess.CompletedProcess[str]:
    words = [*FENCEPOST, "dev", file]
    done = subprocess.run(words, cwd=folder, env=ENVIRON, capture_output=True, text=True, timeout=60, check=False)
    assert done.stderr.count("\n") == 1
    return done


def test_a_missing_data_folder_is_reported_with_advice(tmp_path: Path) -> None:
    (tmp_path / "schedules.toml").write_text(SCHEDULE.format(name="hello", code=0))
    assert main(["init", str(tmp_path / ".fencepost"), "--voters", "1"]) == 0
    shutil.rmtree(tmp_path / ".fencepost" / "data")
    done = refused(tmp_path, "schedules.toml")
    assert done.returncode == 1
    assert "data/node1: not a voter's data directory" in done.stderr
    assert "restore a backup" in done.stderr


def test_a_pipe_cannot_be_followed(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    done = refused(tmp_path, "pipe")
    assert (done.returncode, "not a regular file" in done.stderr) == (2, True)


def test_an_invalid_file_creates_nothing(tmp_path: Path) -> None:
    (tmp_path / "schedules.toml").write_text("[[schedule]]\nname = 1\n")
    assert refused(tmp_path, "schedules.toml").returncode == 2
    assert [each.name for each in tmp_path.iterdir()] == ["schedules.toml"]


def test_tasks_are_loaded_from_a_module_next_to_the_file(tmp_path: Path) -> None:
    (tmp_path / "jobs.py").write_text(
        "from fencepost import Run, task\n\n\n@task('demo.hello')\ndef hello(run: Run, name: str) -> str:\n    return name\n"
    )
    (tmp_path / "schedules.toml").write_text(
        "[[schedule]]\nnamespace = 'demo'\nname = 'hello'\nevery = '1s'\n"
        "call = { task = 'demo.hello', args = { name = 'ann' } }\n"
    )
    with dev(tmp_path, "--tasks", "jobs") as (_, output_file):
        wait_for("a run", lambda: "demo/hello Succeeded" in output_file.read_text())
