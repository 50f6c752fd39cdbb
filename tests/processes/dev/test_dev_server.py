"""`fencepost dev` as a development server: a forced stop, the debugger, and an imitation of macOS."""

import os
import pty
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress
from pathlib import Path
from threading import Thread

import pytest

import fencepost
from fencepost.process.dev import one_machine
from tests.support.one_machine import child_pids, dev, environment_of
from tests.support.processes import ENVIRON, FENCEPOST, HANG_S, free_base_port, wait_for

pytestmark = pytest.mark.processes

JOBS = """
import asyncio, os, pathlib, re, signal, subprocess, time
from pdb import post_mortem
import fencepost

def began(name, pid=None):
    pathlib.Path(f"{name}.draft").write_text(str(pid or os.getpid()))
    os.rename(f"{name}.draft", f"{name}.pid")

@fencepost.task("hang")
def hang(name: str):
    began(name, subprocess.Popen(["sleep", "600"], start_new_session=True).pid)
    time.sleep(600)

@fencepost.task("hold_gil")
async def hold_gil():
    began("gil")
    re.match("(a+)+b", "a" * 99)

@fencepost.task("isolated", isolation="process")
def isolated(seconds: int):
    began("isolated")
    time.sleep(seconds)

@fencepost.task("plain", timeout=2)
def plain(order: int):
    print("before the breakpoint")
    breakpoint()
    order += 1
    fencepost.current_run().raise_if_cancelled()

@fencepost.task("awaiting", timeout=2)
async def awaiting(order: int):
    print("before the breakpoint")
    breakpoint()
    order += 1
    await asyncio.sleep(0.1)

@fencepost.task("examine", timeout=2)
def examine(order: int):
    try:
        divide(order)
    except ZeroDivisionError:
        post_mortem()

def divide(amount):
    return amount / 0

@fencepost.task("fork")
def fork():
    if (pid := os.fork()) == 0:
        breakpoint()
        examine(1)
        os._exit(0)
    assert os.waitpid(pid, 0)[1] == 0

@fencepost.task("chat")
def chat():
    print("chatter")
"""
COMMAND = """
[[schedule]]
namespace = "demo"
name = "command"
every = "365d"
command = {{ shell = "trap '' TERM; echo $$ > draft; mv draft command.pid; sleep 600", cwd = "{folder}" }}
"""


@pytest.fixture
def project(tmp_path):
    (tmp_path / "schedules.toml").write_text(COMMAND.format(folder=tmp_path))
    (tmp_path / "jobs.py").write_text(JOBS)
    return tmp_path


def client_of(project):
    return fencepost.Client.from_config(project / ".fencepost/operator.toml")


def cli(project, *words):
    done = subprocess.run([*FENCEPOST, *words], cwd=project, env=ENVIRON, capture_output=True, text=True, check=False)
    return done.stdout + done.stderr


def wait_for_text(output, text, times=1):
    wait_for(f"{text!r} in {output}", lambda: output.read_text().count(text) >= times)


def wait_for_state(job, state):
    wait_for(f"job {job.id} to be {state}", lambda: job.status().state == state)


def pid_of(project, name):
    wait_for(f"{name} to begin", (project / f"{name}.pid").exists)
    return int((project / f"{name}.pid").read_text())


def is_running(pid):
    with suppress(OSError):
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    return False


@pytest.mark.parametrize("system", ["Linux", "Darwin"])
def test_a_second_ctrl_c_kills_all_work_and_leaves_nothing_to_attest(project, system):
    env = environment_of(system)
    with dev(project, "--tasks", "jobs", env=env, killed=True) as (process, output):
        wait_for_text(output, "console:")
        with client_of(project) as client:
            for name in ("hung", "cancelled"):
                client.submit("hang", args={"name": name}, namespace="demo", id=name, retry={"attempts": 3})
            client.submit("isolated", args={"seconds": 600}, namespace="demo", id="isolated")
            pids = [pid_of(project, name) for name in ("hung", "cancelled", "isolated")]
            if system == "Linux":
                cli(project, "trigger", "demo/command")
                pids.append(pid_of(project, "command"))
            client.job("cancelled", namespace="demo").cancel()
            client.submit("hold_gil", namespace="demo", id="gil")
            pids.append(pid_of(project, "gil"))
        process.send_signal(signal.SIGINT)
        wait_for_text(output, "press Ctrl-C again")
        process.send_signal(signal.SIGINT)
        assert process.wait(30) == 0  # a drain takes longer
        assert not list(filter(is_running, pids))
    with dev(project, "--tasks", "jobs", env=env) as (_, output), client_of(project) as client:
        wait_for_text(output, "console:", times=2)
        states = {"hung": "Quiesced", "gil": "Quiesced", "cancelled": "Cancelled", "isolated": "Quiesced"}
        for name, state in states.items():
            wait_for_state(client.job(name, namespace="demo"), state)
        if system == "Linux":
            wait_for_text(output, "demo/command stopped without a result")
        assert "Unknown" not in cli(project, "events")
    assert '"level"' not in output.read_text()


@contextmanager
def dev_in_terminal(project):
    """Run `dev` with a controlling terminal. Yield it, a file with the screen's text, and a function that types."""
    keyboard, terminal = pty.openpty()
    output = project / "screen"
    output.touch()
    program = "import os; os.login_tty(0); import fencepost.__main__"
    argv = [sys.executable, "-c", program, "dev", "--tasks", "jobs"]
    process = subprocess.Popen(argv, cwd=project, env=ENVIRON, stdin=terminal, stdout=terminal, stderr=terminal)
    os.close(terminal)

    def copy_screen():
        with output.open("ab", buffering=0) as screen, suppress(OSError):
            while data := os.read(keyboard, 4096):
                screen.write(data)

    (copier := Thread(target=copy_screen)).start()
    try:
        wait_for_text(output, "console:")
        yield process, output, lambda keys: os.write(keyboard, keys.encode())
    finally:
        process.kill()
        process.wait()
        wait_for("the voter and worker to exit", lambda: not child_pids(project / ".fencepost"))
        copier.join()
        os.close(keyboard)


@pytest.mark.parametrize("task", ["awaiting", "plain"])
def test_a_breakpoint_outlasts_the_timeout_and_the_workers_contact(project, monkeypatch, task):
    monkeypatch.setattr(one_machine, "BASE_PORTS", [free_base_port(3)])
    one_machine._create_cluster_folder(project / ".fencepost")
    with (project / ".fencepost/node1.toml").open("a") as config:
        config.write("\n[timing]\ncontact_s = 5\n")
    with dev_in_terminal(project) as (process, output, type_keys), client_of(project) as client:
        job = client.submit(task, args={"order": 41}, namespace="demo", id="a")
        wait_for_text(output, "(Pdb) ")
        assert "before the breakpoint" in output.read_text().partition(f"task {task}, run ")[0]
        other = client.submit("chat", namespace="demo", id="b", delay=8)
        wait_for_state(other, "Succeeded")
        assert job.status().state == "Active"
        assert output.read_text().endswith("(Pdb) ")
        type_keys("next\nnext\np order * 100\n")  # it pauses on the line of the breakpoint
        wait_for_text(output, "4200")
        type_keys("continue\n" if task == "awaiting" else "next\nnext\n")  # the last step leaves the function
        for text in ("demo/job:a Succeeded", "demo/job:b Succeeded", "chatter"):
            wait_for_text(output, text)
        assert "Unknown" not in cli(project, "events")

        prompts = output.read_text().count("(Pdb) ")
        client.submit(task, args={"order": 1}, namespace="demo", id="c")
        wait_for_text(output, "(Pdb) ", times=prompts + 1)
        type_keys("\x03")
        assert process.wait(30) == 0
    assert "BdbQuit" in output.read_text()


def test_interact_and_post_mortem_use_the_terminal(project):
    def answer(prompt, keys):
        """Type at a prompt that follows the `seen` characters. Return the screen's length before that."""
        wait_for(f"{prompt!r} in {output}", lambda: output.read_text()[seen:].endswith(prompt))
        length = len(output.read_text())
        type_keys(keys)
        return length

    with dev_in_terminal(project) as (_, output, type_keys), client_of(project) as client:
        seen, job = 0, client.submit("plain", args={"order": 41}, namespace="demo", id="a")
        for prompt, keys in [
            ("(Pdb) ", "interact\n"),
            (">>> ", "for factor in (100,):\n"),
            ("... ", "    order * factor\n"),
            ("... ", "\n"),
            (">>> ", "missing\n"),
            (">>> ", "\x04"),
            ("(Pdb) ", "interact\n"),
            (">>> ", "exit()\n"),
            ("(Pdb) ", "continue\n"),
        ]:
            seen = answer(prompt, keys)
        assert job.wait(HANG_S).state == "Succeeded"
        assert "4100" in output.read_text().partition("NameError: name 'missing'")[0]
        assert "NameError" in output.read_text()

        job = client.submit("examine", args={"order": 43}, namespace="demo", id="b")
        seen = answer("(Pdb) ", "p amount * 100\n")
        assert job.status().state == "Active"
        answer("4300\n(Pdb) ", "continue\n")
        assert job.wait(HANG_S).state == "Succeeded"

        assert client.submit("fork", namespace="demo", id="c").wait(HANG_S).state == "Succeeded"
        wait_for_text(output, "skipped a breakpoint in a child process", times=2)


def test_without_a_terminal_a_breakpoint_is_skipped(project):
    with dev(project, "--tasks", "jobs") as (_, output):
        wait_for_text(output, "console:")
        with client_of(project) as client:
            assert client.submit("awaiting", args={"order": 1}, namespace="demo", id="a").wait().state == "Succeeded"
    assert "skipped a breakpoint" in output.read_text()


def test_on_macos_an_isolated_task_runs_in_process_and_a_command_blames_the_platform(project):
    (project / "schedules.toml").write_text(COMMAND.format(folder=project).replace("365d", "5s"))
    with dev(project, "--tasks", "jobs", env=environment_of("Darwin")) as (_, output):
        wait_for_text(output, "console:")
        with client_of(project) as client:
            assert client.submit("isolated", args={"seconds": 0}, namespace="demo", id="a").wait().state == "Succeeded"
        assert pid_of(project, "isolated") == child_pids(project / ".fencepost")["worker"]
        reason = "commands need Linux, and worker worker1 runs on macOS"
        wait_for_text(output, reason)
        for words in (
            ["trigger", "demo/command", "--overlap", "allow"],
            ["why", "demo/command"],
            ["status"],
            ["doctor"],
        ):
            assert reason in " ".join(cli(project, *words).split()), words
    assert output.read_text().count("isolated tasks run in process") == 1
