"""Draws boxes and arrows as plain text, which looks the same on a repository's pages, in the site and in a terminal."""

from typing import NamedTuple

WIDTH = 80


class Box(NamedTuple):
    """`top` and `bottom` are the rows of its borders, and `left` and `right` their columns."""

    lines: tuple[str, ...]
    top: int
    bottom: int
    left: int
    right: int


class Arrow(NamedTuple):
    """A horizontal arrow has a `row`, and a vertical one a `column`."""

    label: str
    row: int | None = None
    column: int | None = None


class Drawing:
    """Refuses to draw over anything, so a state or label that outgrows its place cannot garble the picture."""

    def __init__(self) -> None:
        self._rows: list[str] = []

    def render(self) -> str:
        return "\n".join(["```text", *(row.rstrip() for row in self._rows), "```"])

    def add_box(self, box: Box) -> None:
        inner_rows = range(box.top + 1, box.bottom)
        border = "+" + "-" * (box.right - box.left - 1) + "+"
        self._write(box.top, box.left, border)
        self._write(box.bottom, box.left, border)
        for row in inner_rows:
            self._write(row, box.left, "|")
            self._write(row, box.right, "|")
        for row, line in enumerate(box.lines, start=box.top + 1):
            self._write(row, box.left + 2, line)

    def add_arrow(self, source: Box, target: Box, arrow: Arrow) -> None:
        if arrow.row is not None:
            self._add_horizontal(source, target, arrow.row, arrow.label)
        else:
            assert arrow.column is not None
            self._add_vertical(source, target, arrow.column, arrow.label)

    def _add_horizontal(self, source: Box, target: Box, row: int, label: str) -> None:
        assert all(box.top < row < box.bottom for box in (source, target)), f"{label!r} misses a box"
        left, right = sorted((source, target), key=lambda box: box.left)
        shaft = f" {label} ".center(right.left - left.right - 2, "-")
        self._write(row, left.right + 1, f"{shaft}>" if target == right else f"<{shaft}")

    def _add_vertical(self, source: Box, target: Box, column: int, label: str) -> None:
        assert all(box.left < column < box.right for box in (source, target)), f"{label!r} misses a box"
        upper, lower = sorted((source, target), key=lambda box: box.top)
        shaft = "|" * (lower.top - upper.bottom - 2)
        for row, character in enumerate(f"{shaft}v" if target == lower else f"^{shaft}", start=upper.bottom + 1):
            self._write(row, column, character)
        for row, line in enumerate(label.splitlines(), start=upper.bottom + 2):
            self._write(row, column + 2, line)

    def _write(self, row: int, column: int, text: str) -> None:
        while len(self._rows) <= row:
            self._rows.append(" " * WIDTH)
        line, end = self._rows[row], column + len(text)
        assert line[column:end] == " " * len(text), f"no room for {text!r} in row {row}"
        self._rows[row] = line[:column] + text + line[end:]
