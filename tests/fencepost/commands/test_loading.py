"""A command line imports only its own command."""

import pkgutil

import pytest

from fencepost import commands
from fencepost.commands import MODULES, parser

WHOLE = parser()


def test_every_module_has_a_command():
    assert {each.name for each in pkgutil.iter_modules(commands.__path__)} == set(MODULES.values())


@pytest.mark.parametrize("name", MODULES)
def test_a_command_loaded_alone_is_the_same_as_in_the_whole_parser(name):
    alone, whole = parser(name).command(name), WHOLE.command(name)
    assert [each.format_help() for each in (alone, *alone.commands)] == [
        each.format_help() for each in (whole, *whole.commands)
    ]
