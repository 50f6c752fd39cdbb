"""The code map and the other pages for contributors refer to existing code."""

import ast
import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]


def definitions_in(body: list[ast.stmt], above: str = "") -> dict[str, ast.stmt]:
    """Return what a file defines; methods and fields as `Class.name`."""
    found = {}
    for node in body:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            found[above + node.name] = node
        if isinstance(node, ast.ClassDef):
            found |= definitions_in(node.body, f"{node.name}.")
        if isinstance(node, ast.Assign | ast.AnnAssign):
            targets = node.targets if isinstance(node, ast.Assign) else [node.target]
            found |= {above + target.id: node for target in targets if isinstance(target, ast.Name)}
    return found


@pytest.mark.parametrize(
    ("page", "at_least"),
    [
        ("CONTRIBUTING.md", 1),
        ("fencepost/EXTENDING.md", 20),
        ("deploy/release/README.md", 1),
    ],
)
def test_every_entry_point_is_defined_in_its_file(page, at_least) -> None:
    named = re.findall(r"`([\w/]+\.py)::([\w.]+)`", (ROOT / page).read_text())
    assert len(named) >= at_least
    assert not [
        f"{path}::{name}"
        for path, name in named
        if name not in definitions_in(ast.parse((ROOT / path).read_text()).body)
    ]


def test_the_code_map_names_existing_paths() -> None:
    paths = re.findall(
        r"`((?:cluster|runner|worker/\w|fencepost)[\w/.]*)`", (ROOT / "fencepost/CODE_MAP.md").read_text()
    )
    assert len(paths) > 20
    assert [path for path in paths if not (ROOT / path).exists()] == []
