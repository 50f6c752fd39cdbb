"""Files and functions stay short. Exceptions are listed here and may only shrink.

Only code counts: comments, docstrings and blank lines do not, so explaining a rule never costs a split.
Split a long file by responsibility, not by line count.
"""

import ast
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).parents[2]
PACKAGES = ("cluster", "fencepost", "runner", "worker")
FILE_LINES, FUNCTION_LINES = 500, 60

LONG_FILES: dict[str, int] = {}
LONG_FUNCTIONS: dict[str, int] = {}


def sources() -> Iterator[Path]:
    for package in PACKAGES:
        yield from sorted((ROOT / package).rglob("*.py"))


def code_lines(text: str) -> set[int]:
    """Return the numbers of the lines that are not blank, a comment or part of a docstring."""
    lines = {n for n, line in enumerate(text.splitlines(), 1) if line.strip() and not line.lstrip().startswith("#")}
    for node in ast.walk(ast.parse(text)):
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant) and isinstance(node.value.value, str):
            lines -= set(range(node.lineno, node.end_lineno + 1))
    return lines


def test_only_code_counts() -> None:
    text = '''"""A module.

More."""

LIMIT = 1  # a reason
"""An attribute."""


def query():
    # a reason
    return """SELECT 1
        FROM runs"""
'''
    assert code_lines(text) == {5, 9, 11, 12}


def test_files_stay_short() -> None:
    texts = {str(path.relative_to(ROOT)): path.read_text() for path in sources()}
    # Parsing is slow, and a file with few lines cannot have too much code.
    sizes = {name: len(code_lines(text)) for name, text in texts.items() if text.count("\n") > FILE_LINES}
    long = {name: n for name, n in sizes.items() if n > FILE_LINES}
    grown = {name: n for name, n in long.items() if n > LONG_FILES.get(name, 0)}
    assert not grown, f"files over {FILE_LINES} lines that are new or have grown: {grown}"
    assert LONG_FILES.keys() <= long.keys(), "a file became short: take it off the list"


def test_functions_stay_short() -> None:
    long = {}
    for path in sources():
        text = path.read_text()
        for node in ast.walk(ast.parse(text)):
            is_function = isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
            if is_function and node.end_lineno - node.lineno >= FUNCTION_LINES:
                lines = len(code_lines(text) & set(range(node.lineno, node.end_lineno + 1)))
                if lines > FUNCTION_LINES:
                    long[f"{path.relative_to(ROOT)}:{node.name}"] = lines
    grown = {name: n for name, n in long.items() if n > LONG_FUNCTIONS.get(name, 0)}
    assert not grown, f"functions over {FUNCTION_LINES} lines that are new or have grown: {grown}"
    assert LONG_FUNCTIONS.keys() <= long.keys(), "a function became short: take it off the list"


def test_no_todo_and_no_stub() -> None:
    words = ("TO" + "DO", "FIX" + "ME", "XX" + "X", "NotImplemented" + "Error")
    found = [(str(p.relative_to(ROOT)), w) for p in sources() for w in words if w in p.read_text()]
    assert not found
