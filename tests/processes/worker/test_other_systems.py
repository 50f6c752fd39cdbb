"""The CLI and `serving` on imitations of macOS and Windows. `test_dev_loop.py` runs `dev` on the first."""

import subprocess
import sys

import pytest

from tests.support.one_machine import environment_of
from tests.support.processes import Cluster, running_cluster

pytestmark = pytest.mark.processes

EVERY_COMMAND = """
import argparse, contextlib, io
from fencepost.commands import parser
from fencepost.main import main

def value_for(option):
    for word in option.choices or ("demo/close", "close", "accb96c4", "1", "2026-01-01T00:00Z", "2026..2027", "task"):
        with contextlib.suppress(argparse.ArgumentTypeError, ValueError):
            (option.type or str)(word)
            return word
    raise AssertionError(option.metavar)

def command_lines(command):
    words = command.prog.split()[1:]
    yield [*words, "--help"]
    for option in command._actions:
        if option.required and option.dest not in {"command", "action"}:
            words += [*option.option_strings[:1], value_for(option)]
    yield words
    for each in command.commands:
        yield from command_lines(each)

more = [["--version"], ["backup", "--into", "backups"], ["doctor", "--config", "cluster/node1.toml"]]
for words in [*more, *command_lines(parser())]:
    with contextlib.redirect_stdout(io.TextIOWrapper(io.BytesIO())), contextlib.redirect_stderr(io.StringIO()) as errors:
        code = main(words)
    assert code == 0 or "--help" not in words
    print(*words, "->", int(code), errors.getvalue().strip())
"""
APPLICATION = """
import subprocess, sys, time
import fencepost

@fencepost.task("start")
def start():
    subprocess.Popen(["sh", "-c", "sleep 1.5; echo child finished"])
    raise fencepost.PermanentError

@fencepost.task("isolated", isolation="process")
def isolated(): ...

with fencepost.serving("cluster/worker.toml"):
    client = fencepost.Client.from_config("cluster/operator.toml")
    print(client.submit("start", namespace="shop", id="a").wait().state, flush=True)
    job = client.submit("isolated", namespace="shop", id="b")
    while not (reason := job.status().cannot_start):  # a new owner first waits for all workers to poll
        time.sleep(0.2)
    print(reason, file=sys.stderr)
"""


def run_on(system, program, folder):
    env = {**environment_of(system), "FENCEPOST_CONFIG": "cluster/operator.toml"}
    argv = [sys.executable, "-c", program]
    return subprocess.run(
        argv, cwd=folder, env=env, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False, timeout=60
    )


@pytest.mark.parametrize(
    ("system", "refusal"),
    [
        ("Windows", "dev -> 1 fencepost: `fencepost dev` does not run on Windows; run it in WSL"),
        ("Darwin", "up -> 1 fencepost: `fencepost up` requires Linux"),
    ],
    ids=["Windows", "Darwin"],
)
def test_every_command_works_or_explains_why_not(tmp_path, system, refusal):
    with running_cluster(tmp_path, voters=1, workers=0):
        done = run_on(system, EVERY_COMMAND, tmp_path)
    assert (done.returncode, done.stderr) == (0, ""), done.stderr
    assert all(each in done.stdout for each in (refusal, "--version -> 0", "\nschedules -> 0", "\nschema -> 0"))


def test_serving_on_macos_waits_for_a_tasks_process_and_leaves_out_isolated_tasks(tmp_path):
    with running_cluster(tmp_path, workers=0, made=Cluster(tmp_path, voters=1, tls=True)):
        done = run_on("Darwin", APPLICATION, tmp_path)
    assert done.stdout == "child finished\nFailed\n", done.stderr
    assert "for development only" in done.stderr
    assert "the isolated task isolated needs Linux, and worker " in done.stderr
    assert "tasks_left_out=['isolated']" in done.stderr


def test_serving_on_windows_is_refused(tmp_path):
    assert "Unfit: workers do not run on Windows" in run_on("Windows", APPLICATION, tmp_path).stderr


@pytest.mark.parametrize("system", ["Windows", "Darwin"])
def test_the_test_client_runs_a_task(tmp_path, system):
    program = """
import fencepost

@fencepost.task("nothing")
async def nothing(): ...

print(fencepost.testing.Client().submit("nothing", namespace="shop", id="a").wait().state)
"""
    done = run_on(system, program, tmp_path)
    assert (done.stdout, done.stderr) == ("Succeeded\n", "")
