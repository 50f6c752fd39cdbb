import sys
from importlib.metadata import EntryPoint
from pathlib import Path

import pytest

from fencepost.errors import InputError
from fencepost.process import task_modules
from fencepost.process.task_modules import GROUP, discover_tasks

TEXT = """
from fencepost import Run, task


@task("{name}")
def work(run: Run) -> None: ...
"""


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A working directory with modules; what is imported of them is forgotten again."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [*sys.path])
    monkeypatch.setattr(sys, "modules", {**sys.modules})
    for name in ("named_jobs", "installed_jobs"):
        (tmp_path / f"{name}.py").write_text(TEXT.format(name=name.replace("_", ".")))
    return tmp_path


def test_tasks_come_from_named_modules_and_from_installed_programs(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    del folder
    installed = [EntryPoint("jobs", "installed_jobs", GROUP)]
    monkeypatch.setattr(task_modules, "entry_points", lambda *, group: installed if group == GROUP else [])
    assert {"named.jobs", "installed.jobs"} <= discover_tasks(["named_jobs"]).keys()


def test_an_import_failure_is_reported_in_one_line(folder: Path) -> None:
    (folder / "broken_jobs.py").write_text("1 / 0")
    for name, why in (("absent_jobs", "No module named"), ("broken_jobs", "ZeroDivisionError")):
        with pytest.raises(InputError, match=f"--tasks {name} cannot be imported: .*{why}") as raised:
            discover_tasks([name])
        assert "\n" not in str(raised.value)


def test_the_applications_traceback_precedes_that_line(folder: Path) -> None:
    (folder / "settings_jobs.py").write_text("def load():\n    raise ValueError('1 error\\nport: missing')\nload()")
    with pytest.raises(InputError) as raised:
        discover_tasks(["settings_jobs"])
    *traceback, summary = raised.value.lines
    assert [line.partition(", ")[2] for line in traceback if "File" in line] == [
        "line 3, in <module>",
        "line 2, in load",
    ]
    assert traceback[-2:] == ["ValueError: 1 error", "port: missing"]
    assert summary == "--tasks settings_jobs cannot be imported: ValueError: 1 error (settings_jobs.py, line 3)"
