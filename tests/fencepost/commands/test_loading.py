"""A command line imports only its own command."""

import pkgutil
import subprocess
import sys

import pytest

from fencepost import commands
from fencepost.commands import MODULES, parser
from fencepost.models.cluster import StatusForm
from tests.support.scripted_voter import ScriptedVoter, responds, write_operator_config

WHOLE = parser()


def test_every_module_has_a_command():
    assert {each.name for each in pkgutil.iter_modules(commands.__path__)} == set(MODULES.values())


@pytest.mark.parametrize("name", MODULES)
def test_a_command_loaded_alone_is_the_same_as_in_the_whole_parser(name):
    alone, whole = parser(name).command(name), WHOLE.command(name)
    assert [each.format_help() for each in (alone, *alone.commands)] == [
        each.format_help() for each in (whole, *whole.commands)
    ]


def test_status_loads_few_modules(tmp_path):
    program = "import sys; from fencepost.main import main; assert main() == 0; print(*sys.modules)"
    with ScriptedVoter(responds(StatusForm, {})) as voter:
        words = [sys.executable, "-c", program, "status", "--config", write_operator_config(tmp_path, voter.url)]
        loaded = subprocess.run(words, capture_output=True, text=True, check=True).stdout.splitlines()[-1].split()
    own = [name for name in loaded if name.startswith("fencepost.")]
    assert [name for name in own if name.startswith("fencepost.commands.")] == ["fencepost.commands.status"]
    assert len(own) <= 120, own  # the standard library's count depends on the Python version
    assert not {"asyncio", "sqlite3", "importlib.metadata", "fencepost.runner.calendar"} & set(loaded)
