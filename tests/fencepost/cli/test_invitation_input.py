"""`fencepost join` reads an invitation as people save and paste it."""

import os
import pty
import termios
import textwrap
from io import BytesIO, TextIOWrapper

import pytest

from fencepost.cli.invitation_input import read_invitation
from fencepost.config.invitation import Invitation
from fencepost.errors import InputError

INVITATION = Invitation(name="worker7", role="worker", secret="s" * 64, admission_urls=["https://10.0.0.1:7201"])
LINE = INVITATION.encode()
WRAPPED = textwrap.fill(LINE, 60, break_on_hyphens=False) + "\n"


def pipe(monkeypatch, data):
    monkeypatch.setattr("sys.stdin", TextIOWrapper(BytesIO(data), encoding="utf-8", errors="strict"))


@pytest.fixture
def type_in(monkeypatch):
    keyboard, terminal = pty.openpty()
    with os.fdopen(keyboard, "wb", buffering=0) as keys, os.fdopen(terminal) as stdin:
        monkeypatch.setattr("sys.stdin", stdin)
        yield lambda text: keys.write(text.encode())
        assert termios.tcgetattr(stdin)[3] & termios.ECHO


@pytest.mark.parametrize("text", [f"{WRAPPED}\r\n", f"\N{NO-BREAK SPACE}{LINE}"])
def test_line_breaks_and_a_no_break_space_are_ignored(monkeypatch, text):
    pipe(monkeypatch, text.encode())
    assert read_invitation() == INVITATION


def test_other_text_is_an_input_error(monkeypatch):
    pipe(monkeypatch, "Grüße".encode())
    with pytest.raises(InputError, match="must begin with"):
        read_invitation()


@pytest.mark.parametrize("text", [f"{LINE}\n", WRAPPED, f"{LINE[:10]}\n{LINE[10:]}\n"])
def test_the_prompt_reads_until_the_invitation_is_complete(type_in, text):
    type_in(text)
    assert read_invitation() == INVITATION


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("\x04", "no invitation was entered"),
        ("ls -l\n", "must begin with"),
        (f"{LINE[:-9]}\n\n", "not whole"),
        (f"{LINE[:-9]}\n\x04", "not whole"),
    ],
)
def test_the_prompt_ends_with_an_input_error(type_in, text, error):
    type_in(text)
    with pytest.raises(InputError, match=error):
        read_invitation()
