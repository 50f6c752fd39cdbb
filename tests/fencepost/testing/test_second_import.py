"""A task module that is imported under two names."""

import runpy

import pytest

import fencepost


@pytest.fixture
def load(tmp_path):
    file = tmp_path / "jobs.py"
    file.write_text("import fencepost\n@fencepost.task('child')\ndef child(): ...\ncall = fencepost.call(child)")
    return lambda name: runpy.run_path(str(file), run_name=name)


def test_the_warning_and_the_error_name_both_modules(load, caplog):
    first, _ = load("src.shop.jobs"), load("shop.jobs")
    cause = "jobs.py was imported both as src.shop.jobs and as shop.jobs"
    assert cause in caplog.text
    with pytest.raises(TypeError, match=f"this copy of child is not a task: .*{cause}"):
        fencepost.call(first["child"])


def test_a_call_that_the_first_import_made_still_runs(load):
    first, _ = load("src.shop.jobs"), load("shop.jobs")
    assert fencepost.testing.Client().submit(first["call"], namespace="shop", id="a").wait().state == "Succeeded"


@pytest.mark.parametrize("first", ["jobs", "__main__"])
def test_a_reload_or_a_script_that_imports_itself_is_not_reported(load, caplog, first):
    load(first)
    load("jobs")
    assert not caplog.text
