"""A reader with only the wheel can open and search the manual."""

import re
import shutil
import subprocess
import sys
import zipfile

import pytest

from tests.support.manual import SEARCHES, broken_links
from tests.support.processes import ROOT

pytestmark = pytest.mark.processes


def test_the_wheel_has_a_searchable_manual_without_broken_links(tmp_path):
    source, installed = tmp_path / "source", tmp_path / "installed"
    ignored = shutil.ignore_patterns(".*", "build", "dist", "*.egg-info", "__pycache__", "releases", "saved")
    shutil.copytree(ROOT, source, symlinks=True, ignore=ignored)
    leftover = source / "build/lib/fencepost/removed_module.py"
    leftover.parent.mkdir(parents=True)
    leftover.touch()
    build = "import sys, setuptools.build_meta as backend; backend.build_wheel(sys.argv[1])"
    subprocess.run([sys.executable, "-c", build, tmp_path], cwd=source, check=True, capture_output=True)
    shutil.rmtree(source)
    with zipfile.ZipFile(next(tmp_path.glob("*.whl"))) as wheel:
        wheel.extractall(installed)
    assert not (installed / "fencepost/removed_module.py").exists(), "files of an earlier build are not packaged"

    def docs(*words):
        return subprocess.check_output([sys.executable, "-m", "fencepost", "docs", *words], cwd=installed, text=True)

    manual = installed / "fencepost/manual/files"
    assert docs("--path") == f"{manual}/README.md\n"
    assert broken_links(manual) == []
    assert docs("source/deploy/monitoring/alerts.yml") == (ROOT / "deploy/monitoring/alerts.yml").read_text()
    for words, page in SEARCHES.items():
        heading, first = re.match(r"(?s)(.*?)\n.*?\$ fencepost docs (\S+)", docs(*words.split())).groups()
        assert f"{first.partition('#')[0]}.md" == page, words
        assert docs(first).partition("\n")[0].replace("`", "").endswith(heading.rpartition(" > ")[2])
