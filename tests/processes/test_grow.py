"""Follow `docs/operate/hosts.md`: one voter's history and running jobs continue with three voters."""

import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, redirect_stderr, redirect_stdout
from io import BytesIO, StringIO, TextIOWrapper
from pathlib import Path
from subprocess import DEVNULL
from typing import Any

import pytest

from fencepost.main import main
from fencepost.process.dev import one_machine
from tests.support.one_machine import BLOCKING_SCHEDULE, child_pids, dev, visit_console
from tests.support.processes import ENVIRON, FENCEPOST, ROOT, free_base_port, fresh_key, wait_for

pytestmark = [pytest.mark.host, pytest.mark.processes]

SAYS_TOKEN = """
[[schedule]]
namespace = "demo"
name = "token"
every = "365d"
command = {{ argv = ["sh", "-c", "echo $FENCEPOST_FENCING_TOKEN"] }}
"""


def commands(heading: str) -> list[str]:
    """Return the commands below a heading of the page, one a line."""
    section = (
        (ROOT / "docs" / "operate" / "hosts.md").read_text().partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    )
    blocks = re.findall(r"```console\n(.*?)```", section, re.DOTALL)
    return [line.removeprefix("$ ") for line in "".join(blocks).splitlines()]


class Person:
    """Types commands where the schedule file is."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.patch = monkeypatch
        monkeypatch.chdir(folder)

    def says(self, *words: str, config: str = ".fencepost/operator.toml", stdin: str = "") -> str:
        """Run a command in this process, since a test asks often, and return what it prints."""
        self.patch.setenv("FENCEPOST_CONFIG", config)
        self.patch.setattr(sys, "stdin", TextIOWrapper(BytesIO(stdin.encode())))
        out, err = StringIO(), StringIO()
        with redirect_stdout(out), redirect_stderr(err):
            code = main(words)
        assert code == 0, err.getvalue()
        return out.getvalue()

    def json(self, *words: str, config: str = ".fencepost/operator.toml") -> Any:
        return json.loads(self.says(*words, "--json", config=config))

    def token(self) -> int:
        """Run something, and return the fencing token that it got."""
        return int(self.says("trigger", "demo/token", "--wait").splitlines()[-1])


def test_growing_a_single_machine_cluster_loses_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    go = tmp_path / "go"
    os.mkfifo(go)
    (tmp_path / "schedules.toml").write_text(BLOCKING_SCHEDULE.format(pipe=go) + SAYS_TOKEN.format())
    person, key = Person(tmp_path, monkeypatch), fresh_key()
    with dev(tmp_path, killed=True) as (_, output_file):
        wait_for("the schedules", lambda: "demo/long created" in output_file.read_text())
        person.says("join", "anna", stdin=person.says("credential", "add", "anna", "--role", "viewer"))
        person.says("trigger", "demo/long", "--key", key)
        wait_for("its command", lambda: '"started_at": "' in person.says("runs", "--schedule", "demo/long", "--json"))
        wait_for("what it wrote", lambda: "begun" in person.says("logs", "demo/long"))
        token, before = person.token(), person.json("runs")
    grow, again = commands("Grow on one machine")
    assert grow.split()[0] == "fencepost"
    assert "has grown into node1, node2, node3" in person.says(*grow.split()[1:])
    assert again == "fencepost dev schedules.toml"
    with dev(tmp_path) as (_, output_file):
        wait_for("the file", lambda: "no changes" in output_file.read_text())
        wait_for("the console", lambda: "console" in child_pids(tmp_path / ".fencepost"))
        assert child_pids(tmp_path / ".fencepost").keys() == {"node1", "node2", "node3", "worker", "console"}
        with go.open("w") as pipe:
            pipe.write("go\n")
        wait_for("the end of what ran all the time", lambda: "demo/long Succeeded" in output_file.read_text())
        after = {row["run_id"]: row for row in person.json("runs", config="anna/viewer.toml")}
        assert [after[row["run_id"]]["triggered_at"] for row in before] == [row["triggered_at"] for row in before]
        assert person.token() > token
        person.says("trigger", "demo/long", "--key", key)
        assert len(person.json("runs")) == len(before) + 1, "a change that was made is not made again"
        owner = person.json("status")["owner"]
        os.kill(child_pids(tmp_path / ".fencepost")[owner], signal.SIGKILL)
        wait_for("another voter to decide", lambda: person.json("status")["owner"] not in {None, owner})
        assert person.token() > token + 1


@contextmanager
def process(folder: Path, *words: str) -> Iterator[None]:
    """Run what a service of the package runs, and end it."""
    with (folder / "log").open("ab") as log:
        started = subprocess.Popen([*FENCEPOST, *words], cwd=folder, env=ENVIRON, stdin=DEVNULL, stdout=log, stderr=log)
    try:
        yield
        started.terminate()
        assert started.wait(60) == 0
    finally:
        started.kill()
        started.wait()


def test_one_machine_becomes_three_hosts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The hosts are addresses and folders of this machine; what `ssh` would run there is run here."""
    (tmp_path / "schedules.toml").write_text(SAYS_TOKEN.format())
    person = Person(tmp_path, monkeypatch)
    with dev(tmp_path) as (_, output_file):
        wait_for("the schedule", lambda: "demo/token created" in output_file.read_text())
        person.says("join", "web3", stdin=person.says("worker", "add", "web3", "--pools", "default"))
        token = person.token()
    with ExitStack() as hosts:
        for line in commands("Grow from one voter to three"):
            here = line.replace("10.0.0.", "127.0.0.")
            match here.split():
                case ["fencepost", "grow", *words]:
                    assert "https://127.0.0.2:" in person.says("grow", *words)
                    for name in ("node2", "node3"):  # `up` would start them, because all of loopback is this host
                        (tmp_path / ".fencepost" / f"{name}.toml").unlink()
                case ["fencepost", "up", "schedules.toml"]:
                    _, output_file = hosts.enter_context(dev(tmp_path, command="up"))
                    wait_for("the voter", lambda: main(["status"]) == 0)
                case ["fencepost", "voter", "invite", name, "|", "ssh", at, "fencepost", "join", _, "--start"]:
                    person.says("join", at, stdin=person.says("voter", "invite", name))
                    hosts.enter_context(process(tmp_path / at, "runner", "--config", f"{name}.toml"))
                case _:
                    raise AssertionError(f"unexpected command: {line}")
        wait_for("the file", lambda: "no changes" in output_file.read_text())
        visit_console(tmp_path / ".fencepost")  # `up` starts it for the first visitor
        assert child_pids(tmp_path / ".fencepost").keys() == {"node1", "worker", "console"}
        wait_for("all voters", lambda: {each["connected"] for each in person.json("status")["voters"]} == {True})
        assert person.token() > token
        person.says("join", "web3", stdin=person.says("credential", "rotate", "web3"))
        with process(tmp_path / "web3", "worker", "--config", "worker.toml"):
            wait_for(
                "the invited worker", lambda: "web3" in {each["name"] for each in person.json("status")["workers"]}
            )


def test_up_waits_for_the_voters_of_other_hosts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert main(["init", str(tmp_path / "c"), f"--base-port={free_base_port(3)}"]) == 0
    for name in ("node2", "node3"):
        (tmp_path / "c" / f"{name}.toml").unlink()
    (tmp_path / "schedules.toml").write_text(SAYS_TOKEN.format())
    monkeypatch.setenv("PYTHONPATH", ENVIRON["PYTHONPATH"])
    monkeypatch.setattr(one_machine, "READY_S", 0.0)

    def say(text: str) -> None:
        if text == "node1 has no quorum and is waiting for node2 and node3 on other hosts":
            os.kill(os.getpid(), signal.SIGINT)

    assert one_machine.run(tmp_path / "schedules.toml", tmp_path / "c", say, live=False) == 0
