"""`fencepost recover` is only for a person at a terminal."""

import pytest

from fencepost.commands import parser
from fencepost.errors import InputError
from fencepost.main import main


def test_without_a_terminal_it_names_the_commands_for_scripts(capsys):
    assert main(["recover"]) == 2
    assert "`fencepost unknown --json` and `fencepost attest`" in capsys.readouterr().err


@pytest.mark.parametrize("option", ["--yes", "--evidence=seen", "--attester=Ada"])
def test_no_option_answers_a_question(option):
    with pytest.raises(InputError):
        parser("recover").parse_words(["recover", option])


def test_neither_standard_input_nor_mcp_has_a_handler_to_call():
    assert "do" not in parser("recover").parse_words(["recover"])
