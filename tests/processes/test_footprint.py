"""`fencepost up` imports the application twice, and its processes do not load each other's code."""

import os
import re
import signal
from importlib.util import find_spec

import pytest

from fencepost.process.dev import one_machine
from tests.support.one_machine import child_pids, dev, visit_console
from tests.support.processes import ENVIRON, free_base_port, wait_for

pytestmark = pytest.mark.processes

APPLICATION = """
import fencepost

with open("imports", "a") as imports:
    imports.write(".")

@fencepost.task("touch")
def touch():
    open("done", "w").close()

fencepost.schedule("demo/first", fencepost.call(touch), every="1s")
"""
LIST_MODULES_AT_EXIT = """
import atexit, pathlib, sys
from tests.support.lazy_imports import late_modules

@atexit.register
def list_modules():
    for command in {"up", "runner", "worker", "console"}.intersection(sys.argv):
        pathlib.Path(f"{command}.modules").write_text(" ".join(sys.modules))
        pathlib.Path(f"{command}.late").write_text(" ".join(late_modules()))
"""
UNUSED_MODULES = {
    "up": {
        "asyncio",
        "rich",
        "structlog",
        "fencepost.cli.shell",
        "fencepost.process.definitions",
        "fencepost.worker.ledger",
    },
    "worker": {"aiohttp.web", "cryptography", "pdb", "fencepost.cli.shell", "fencepost.runner.checkpoint.apply"},
    "runner": {"rich", "cryptography", "fencepost.cli.shell", "fencepost.stdin"},
    "console": {"rich", "fencepost.cli.shell", "fencepost.runner.checkpoint.apply", "fencepost.runner.owner"},
}


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    """The folder of an `up` that has run a task and stopped."""
    folder = tmp_path_factory.mktemp("served")
    (folder / "jobs.py").write_text(APPLICATION)
    (folder / "schedules.toml").touch()
    (folder / "sitecustomize.py").write_text(LIST_MODULES_AT_EXIT)
    env = {**ENVIRON, "PYTHONPATH": os.pathsep.join([ENVIRON["PYTHONPATH"], str(folder)])}
    with dev(folder, "--tasks", "jobs", command="up", env=env):
        wait_for("a run", (folder / "done").exists)
        (folder / "unvisited").write_text(" ".join(sorted(child_pids(folder / ".fencepost"))))
        visit_console(folder / ".fencepost")
    return folder


def test_only_one_loader_and_the_worker_import_the_application(served):
    assert (served / "imports").read_text() == ".."


def test_the_console_starts_for_its_first_visitor(served):
    assert (served / "unvisited").read_text() == "node1 worker"
    assert '"serving"' in (served / ".fencepost/console.log").read_text()


@pytest.mark.parametrize("command", UNUSED_MODULES)
def test_a_process_does_not_load_unused_modules(served, command):
    loaded = set((served / f"{command}.modules").read_text().split())
    assert all(map(find_spec, UNUSED_MODULES[command])), "a module was renamed"
    assert "fencepost.process" in loaded
    assert UNUSED_MODULES[command] & loaded == set()


@pytest.mark.parametrize("command", ["up", "runner", "worker", "console"])
def test_a_started_server_has_no_lazy_import_left_to_load(served, command):
    """After an upgrade in place, it would load the new release's code."""
    assert (served / f"{command}.late").read_text() == ""


@pytest.mark.parametrize("live", [True, False], ids=["dev", "up-after-a-long-wait"])
def test_code_that_changes_before_the_cluster_is_ready_is_applied(tmp_path, monkeypatch, live):
    (tmp_path / "jobs.py").write_text(APPLICATION)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONPATH", ENVIRON["PYTHONPATH"])
    monkeypatch.setattr(one_machine, "BASE_PORTS", [free_base_port(1)])
    if not live:
        monkeypatch.setattr(one_machine, "READY_S", 0.0)
        monkeypatch.setattr(one_machine, "_quorum_wait_message", lambda _: "waiting for other hosts")
    lines = []

    def write(line):
        lines.append(line)
        if line.startswith("data in"):
            (tmp_path / "jobs.new").write_text(APPLICATION.replace("demo/first", "demo/second"))
            (tmp_path / "jobs.new").replace(tmp_path / "jobs.py")
        if line.startswith("console:"):
            os.kill(os.getpid(), signal.SIGINT)

    assert one_machine.run(None, None, write, live=live, modules=["jobs"]) == 0
    assert re.findall(r"^jobs: (demo/\w+)", "\n".join(lines), re.MULTILINE) == ["demo/second"]
