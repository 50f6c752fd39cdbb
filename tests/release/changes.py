"""What the checkout has changed since the last release."""

import ast
import subprocess
from functools import cache
from pathlib import Path

from tests.support.releases import COMMITS, PREVIOUS, ROOT


def released_text(path: Path) -> str:
    """Return a file as the last release had it. It is empty if the release lacked the file."""
    if not path.is_relative_to(ROOT):
        return ""
    name = f"{COMMITS[PREVIOUS]}:{path.relative_to(ROOT)}"
    return subprocess.run(["git", "show", name], cwd=ROOT, capture_output=True, text=True, check=False).stdout


def changed_functions(before: str, after: str) -> set[str]:
    """Return the functions of a module that are new or edited. Formatting, comments and tier markers do not count."""
    return {name for name, _ in _functions(after) - _functions(before)}


@cache
def functions_changed_since_release(path: Path) -> set[str]:
    return changed_functions(released_text(path), path.read_text())


def _functions(source: str) -> set[tuple[str, str]]:
    # A move to another tier changes nothing that the test checks, but a new parameter does.
    nodes = list(ast.walk(ast.parse(source)))
    for node in nodes:
        if isinstance(node, ast.Call):
            node.keywords = [each for each in node.keywords if each.arg != "marks"]
    found = set()
    for node in nodes:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            node.decorator_list = [each for each in node.decorator_list if isinstance(each, ast.Call)]
            found.add((node.name, ast.dump(node)))
    return found
