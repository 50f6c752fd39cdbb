"""`dev` acts once on each edit, and never on code that has changed since it was imported."""

import pytest

from fencepost.process.dev.code_reloader import FILES_PER_POLL, MAX_SKIPPED_POLLS, CodeReloader
from fencepost.process.dev.loading_process import Loaded
from fencepost.process.dev.schedule_follower import Preloaded
from fencepost.process.dev.source_files import scan_sources


@pytest.fixture
def module(tmp_path):
    (tmp_path / "app").mkdir()
    (path := tmp_path / "app/jobs.py").write_text("first")
    return path


def reloader_of(module, *, during_import=lambda: None, **loaded):
    """Its loader returns the text that it has read as a note."""

    def load():
        text = module.read_text()
        during_import()
        return Preloaded({}, Loaded(**{"is_imported": True, "notes": [text], **loaded}))

    return CodeReloader([str(module.parent)], load, lambda _: None)


def test_an_edit_is_found_until_it_is_checked(module):
    reloader = reloader_of(module)
    assert not reloader.poll()
    module.write_text("the second")
    assert [reloader.poll(), reloader.poll()] == [True, True]
    assert reloader.check_edit().loaded.notes == ["the second"]
    assert not reloader.poll()


def test_a_save_during_the_import_is_imported_again(module):
    later_saves = ["the whole file"]
    reloader = reloader_of(module, during_import=lambda: later_saves and module.write_text(later_saves.pop()))
    module.write_text("")
    assert reloader.check_edit() is None
    assert reloader.poll()
    assert reloader.check_edit().loaded.notes == ["the whole file"]


@pytest.mark.parametrize("is_imported", [True, False])
def test_invalid_definitions_allow_a_reload_but_a_failed_import_does_not(module, is_imported):
    reloader = reloader_of(module, is_imported=is_imported, errors=["invalid"])
    module.write_text("the second")
    assert (reloader.check_edit() is not None) is is_imported
    assert not reloader.poll()


def test_a_newly_imported_folder_is_watched_before_its_code_counts_as_checked(module, tmp_path):
    (library := tmp_path / "library.py").write_text("first")
    reloader = reloader_of(module, folders=[str(tmp_path)])
    module.write_text("import library")
    assert reloader.check_edit() is None
    assert reloader.poll()
    assert reloader.check_edit() is not None
    assert not reloader.poll()
    library.write_text("the second")
    assert reloader.poll()


def test_an_edit_of_a_large_application_is_found_within_a_few_polls(module):
    for number in range(FILES_PER_POLL * (MAX_SKIPPED_POLLS + 2)):
        module.with_name(f"m{number}.py").touch()
    reloader = reloader_of(module)
    module.write_text("the second")
    assert [reloader.poll() for _ in range(5)] == [False, False, False, False, True]


def test_the_first_import_is_current_only_if_an_earlier_scan_saw_the_same_files(module):
    before = scan_sources([str(module.parent)])
    assert reloader_of(module).is_unchanged_since(before)
    assert not reloader_of(module).is_unchanged_since({})
    module.write_text("the second")
    assert not reloader_of(module).is_unchanged_since(before)
