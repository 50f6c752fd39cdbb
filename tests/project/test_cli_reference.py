"""The help is complete, its examples parse, and the reference page matches it."""

import re
import shlex

import pytest

from fencepost.cli.examples import EXAMPLES
from fencepost.cli.parser import summary
from fencepost.commands import parser
from fencepost.errors import Exit
from tests.project.cli_reference import EXIT_CODES, PAGE, arguments, render, walk

ROOT = parser()


def test_reference_is_current():
    assert PAGE.read_text() == render(), "run `make generate`"


def test_help_lists_every_command_once_with_its_summary():
    listed = re.findall(r"^  (\S+) +(.+)", ROOT.format_help(), re.MULTILINE)
    assert sorted(listed) == sorted((each.prog.split()[-1], summary(each.description)) for each in ROOT.commands), (
        "list it in fencepost.commands.GROUPS"
    )


def test_command_list_fits_80_columns():
    assert [line for line in ROOT.format_help().splitlines()[1:] if len(line) > 80] == []


def test_every_command_has_a_description():
    assert [each.prog for each in walk(ROOT) if not re.fullmatch(r"[A-Z].+\.", each.description or "")] == []


def test_every_argument_has_help():
    assert [(each.prog, action.dest) for each in walk(ROOT) for action in arguments(each) if not action.help] == []


def test_every_exit_code_is_documented():
    assert [code for code in Exit if f"| {code.value} |" not in EXIT_CODES] == []


@pytest.mark.parametrize("example", EXAMPLES)
def test_example_parses_and_appears_in_the_help_of_its_command(example):
    parsed = ROOT.parse_words(shlex.split(re.split(" [<>] ", example)[0]))
    command = ROOT.command(parsed.command)
    if action := getattr(parsed, "action", None):
        command = command.command(action)
    assert f"\n  fencepost {example}\n" in command.format_help()


def test_every_command_has_an_example():
    assert [each.prog for each in list(walk(ROOT))[1:] if not each.examples] == []
