"""Job output is shown in whole lines, wherever the worker splits it."""

from base64 import b64encode
from random import Random

import pytest

from fencepost.console.panels.output import (
    END,
    MAX_PARTIAL_LINE_BYTES,
    Excerpt,
    last_line,
    plain,
    read_backward,
    read_forward,
)
from fencepost.models.runs import OutputForm
from tests.support.responses import build

TEXT = b"".join(b"line %d%s\n" % (n, b"." * (n * 7 % 90)) for n in range(400))
LINES = TEXT.decode().splitlines()


def piece(text: bytes, begins: int, ends: int, *, may_grow: bool = False) -> OutputForm:
    data = text[begins:ends]
    return build(
        OutputForm,
        {"offset": begins, "data": b64encode(data).decode(), "next": begins + len(data), "may_grow": may_grow},
    )


def test_paging_backward_returns_every_line_once() -> None:
    sizes, before, found = Random(7), END, list[str]()
    while before:
        ends = min(before, len(TEXT))
        shown = read_backward(
            piece(TEXT, max(0, ends - sizes.randrange(200, 3_000)), ends), before, sizes.randrange(1, 60)
        )
        found, before = [*shown.lines, *found], shown.start
    assert found == LINES


def test_following_returns_whole_lines_and_holds_the_partial_one_apart() -> None:
    sizes, offset, written, found = Random(7), 0, 0, list[str]()
    while written < len(TEXT) or offset < len(TEXT):
        written = min(len(TEXT), written + sizes.randrange(0, 400))
        shown = read_forward(piece(TEXT, offset, written, may_grow=True), offset)
        found += shown.lines
        assert TEXT[shown.next : written].decode() == shown.unfinished
        offset = shown.next
    assert found == LINES


def test_an_unterminated_last_line_is_shown_when_output_is_complete() -> None:
    assert read_backward(piece(b"a\nb", 0, 3), END, 9).lines == ["a", "b"]
    assert read_backward(piece(b"a\nb", 0, 3, may_grow=True), END, 9) == Excerpt(0, 2, ["a"], "b", 0, may_grow=True)
    assert read_forward(piece(b"a\nb", 2, 3), 2).lines == ["b"]


def test_an_unterminated_line_does_not_stall_the_page() -> None:
    dots = b"." * (MAX_PARTIAL_LINE_BYTES + 1)
    assert read_forward(piece(dots, 0, len(dots), may_grow=True), 0).next == len(dots)


def test_dropped_output_is_counted() -> None:
    assert read_forward(piece(b"x\n" * 50, 40, 60), 10).lost_bytes == 30
    assert read_backward(piece(b"x\n" * 50, 40, 60), 80, 99).lost_bytes == 20


@pytest.mark.parametrize(
    ("line", "shown"),
    [
        ("\x1b[31;1mfatal\x1b[0m: no room", "fatal: no room"),
        ("10 %\r20 %\r100 %", "100 %"),
        ("done\r\n", "done"),
        ("a\tb", "a       b"),
        ("\u202egnp.exe\x00", "�gnp.exe�"),
    ],
)
def test_escape_sequences_are_stripped_and_carriage_returns_applied(line: str, shown: str) -> None:
    assert plain(line) == shown


def test_last_line_skips_trailing_blank_lines() -> None:
    assert last_line("no route\n\x1b[31mgave up\n\n") == "gave up"
    assert last_line("") == ""


def test_finished_output_is_read_in_whole_lines_wherever_its_chunks_end():
    lines = [f"строка номер {n}" for n in range(500)]
    text, offset, found = "\n".join(lines).encode(), 0, []
    while offset < len(text):
        shown = read_forward(piece(text, offset, min(len(text), offset + 101)), offset)
        found, offset = [*found, *shown.lines], shown.next
    assert found == lines


def test_any_script_is_shown_as_written_and_controls_are_not():
    written = "完了\u3000しました می\u200cخواهم क्\u200dष 12\u202f000\u00a0€ \u200fשלום"  # noqa: RUF001 -- real words
    assert plain(written) == written
    assert plain("a\x07b\u202ec\u2028d\x9be") == "a\ufffdb\ufffdc\ufffdd\ufffde"
