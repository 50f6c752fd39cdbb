"""A command line imports only its own command, and a server imports nothing once it has started."""

import pkgutil
import subprocess
import sys
from importlib import import_module, metadata
from importlib.util import find_spec
from pathlib import Path

import pytest

from fencepost import commands
from fencepost.commands import MODULES, parser
from fencepost.models.status.cluster import StatusForm
from tests.support.scripted_voter import ScriptedVoter, responds, write_operator_config

ROOT = Path(__file__).parents[3]
WHOLE = parser()
SERVER_CODE = {
    *(f"fencepost.cluster.{each}" for each in ("api", "http", "node", "raft", "snapshot", "storage", "transport")),
    *(f"fencepost.runner.{each}" for each in ("admission", "calendar", "checkpoint", "owner", "planning", "workers")),
    *(f"fencepost.worker.{each}" for each in ("admission", "engine.commands", "invocation", "ledger", "worker")),
    *(f"fencepost.{each}" for each in ("console", "process", "provisioning")),
}
"""Importing any module of a package also loads the package. Clients share a few other modules with the servers."""


def test_every_module_that_registers_a_command_is_listed():
    names = [each.name for each in pkgutil.iter_modules(commands.__path__)]
    registering = {name for name in names if hasattr(import_module(f"fencepost.commands.{name}"), "register")}
    assert registering == set(MODULES.values())


@pytest.mark.parametrize("name", MODULES)
def test_a_command_loaded_alone_is_the_same_as_in_the_whole_parser(name):
    alone, whole = parser(name).command(name), WHOLE.command(name)
    assert [each.format_help() for each in (alone, *alone.commands)] == [
        each.format_help() for each in (whole, *whole.commands)
    ]


def test_status_loads_no_other_command_and_no_server_code(tmp_path):
    program = "import sys; from fencepost.main import main; assert main() == 0; print(*sys.modules)"
    with ScriptedVoter(responds(StatusForm, {})) as voter:
        words = [sys.executable, "-c", program, "status", "--config", write_operator_config(tmp_path, voter.url)]
        loaded = subprocess.run(words, capture_output=True, text=True, check=True).stdout.splitlines()[-1].split()
    assert [name for name in loaded if name.startswith("fencepost.commands.")] == ["fencepost.commands.status"]
    assert all(map(find_spec, SERVER_CODE)), "a module was renamed"
    assert SERVER_CODE & set(loaded) == set()
    assert not {"asyncio", "sqlite3", "importlib.metadata"} & set(loaded)


def test_validating_a_file_loads_no_event_loop_or_logging(tmp_path):
    path = tmp_path / "schedules.toml"
    path.write_text('[[schedule]]\nnamespace = "shop"\nname = "pay"\nevery = "1h"\ncall.task = "pay"\n')
    program = "import sys; from fencepost.main import main; assert main() == 0; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", program, "validate", path], text=True).split()
    assert {"asyncio", "structlog"} & set(loaded) == set()


def test_the_version_loads_no_command_and_no_api_client():
    program = "import sys; from fencepost.main import main; assert main() == 0; print(*sys.modules)"
    version, modules = subprocess.check_output([sys.executable, "-c", program, "--version"], text=True).splitlines()
    assert version == f"fencepost {metadata.version('fencepost')}"
    assert [name for name in modules.split() if name.startswith("fencepost.commands.")] == []
    assert {*SERVER_CODE, "http.client"} & set(modules.split()) == set()


@pytest.mark.parametrize("word", ["--help", "-h", "help"])
def test_the_help_loads_no_command(word):
    program = "import sys; from fencepost.main import main; assert main() == 0; print(*sys.modules)"
    text, _, modules = subprocess.check_output([sys.executable, "-c", program, word], text=True)[:-1].rpartition("\n")
    assert f"{text}\n" == WHOLE.format_help()
    assert [name for name in modules.split() if name.startswith("fencepost.commands.")] == []


def late_modules_after(startup, arguments=""):
    program = f"{startup}\nfrom tests.support.lazy_imports import late_modules\nprint(*late_modules({arguments}))"
    return subprocess.check_output([sys.executable, "-c", program], cwd=ROOT, text=True).split()


VOTER_WITH_INPUT = """
import fencepost.process.voter.runner_process, fencepost.stdin.standard_input
from fencepost.commands import parser
handlers = [each.get_default("do") for command in parser().commands for each in (command, *command.commands)]
"""


def test_no_command_on_a_voters_standard_input_loads_a_module():
    # There, `top` and `apply --tasks` are refused before they reach these.
    shell_only = ["watch", "call_warnings", "declared_entries", "load_definitions", "source_notes"]
    shell_only += ["describe_zoneless", "find_zoneless"]
    assert late_modules_after(VOTER_WITH_INPUT, f"handlers, ignoring={shell_only}") == []
    assert "fencepost.cli.live" in late_modules_after(VOTER_WITH_INPUT, "handlers")


def test_a_client_loads_modules_late_only_without_an_embedded_worker():
    assert "fencepost.worker.engine.python_tasks.decoders" in late_modules_after("from fencepost import Client")
    assert late_modules_after("from fencepost import AsyncClient, Client, schedule, serving") == []
