"""Job output cannot control a terminal."""

import pytest

from fencepost.cli.job_output import escape_controls


@pytest.mark.parametrize(
    ("written", "shown"),
    [
        ("\x1b]0;title\x07", r"\x1b]0;title\x07"),
        ("\x1b]52;c;aGk=\x1b\\", "\\x1b]52;c;aGk=\\x1b\\"),
        ("\x1b[2J\x1b[6n\x9b2J", r"\x1b[2J\x1b[6n\x9b2J"),
        ("\x1b[>4;2m", r"\x1b[>4;2m"),  # xterm's modifyOtherKeys, which only resembles a color
        ("failed\rok\b", r"failed\x0dok\x08"),
        ("a\tb\r\n€", "a\tb\r\n€"),
        ("\x1b[38;5;9m\x1b[Kred", "\x1b[38;5;9mred\x1b[0m"),
    ],
)
def test_only_colors_and_line_endings_reach_a_terminal(written, shown):
    assert escape_controls(written) == shown
