"""`tests/README.md`: every package is listed, and the examples pass."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

TESTS = Path(__file__).parents[1]
PAGE = (TESTS / "README.md").read_text()


def test_every_subpackage_has_tests_and_a_row() -> None:
    rows = "\n".join(line for line in PAGE.splitlines() if line.startswith("| "))
    subpackages = {
        f"{package}/{subpackage.name}"
        for package in ("cluster", "runner", "worker", "fencepost")
        for subpackage in (TESTS.parent / package).iterdir()
        if (subpackage / "__init__.py").exists() and not subpackage.is_symlink()
    }
    assert len(subpackages) > 15
    for subpackage in subpackages:
        assert f"`{subpackage}`" in rows
        examples = re.findall(rf"`{subpackage}`.*`tests/([\w/]+\.py)`", rows)
        assert any(path.is_file() for path in (*(TESTS / subpackage).glob("test_*.py"), *map(TESTS.joinpath, examples)))


@pytest.mark.processes
def test_examples_pass(tmp_path: Path) -> None:
    blocks = re.findall(r"^```python\n(.*?)^```$", PAGE, re.MULTILINE | re.DOTALL)
    for number, block in enumerate(blocks):
        (tmp_path / f"test_{number}.py").write_text(block)
    words = [sys.executable, "-m", "pytest", "-q", "-n", "0", "-p", "no:cacheprovider", "-c", "pyproject.toml"]
    # The fixtures of the examples' own folders. Those of the cluster close the databases that a test leaves open.
    words += ["-p", "tests.worker.conftest", "-p", "tests.cluster.conftest"]
    done = subprocess.run([*words, str(tmp_path)], cwd=TESTS.parent, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout
    assert f"{len(blocks)} passed" in done.stdout
