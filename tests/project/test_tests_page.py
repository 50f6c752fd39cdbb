"""The examples in `tests/README.md` pass."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

TESTS = Path(__file__).parents[1]
PAGE = (TESTS / "README.md").read_text()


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
