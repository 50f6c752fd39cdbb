import re
from pathlib import Path

import pytest
from pysyncobj import SyncObj, syncobj

from fencepost import cluster
from fencepost.cluster.errors import Unfit
from fencepost.cluster.raft import pysyncobj_audit

PACKAGE = Path(str(cluster.__file__)).parent


def test_the_installed_library_is_the_audited_one() -> None:
    pysyncobj_audit.check_library()


def test_a_changed_file_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pysyncobj_audit, "FILES", {**pysyncobj_audit.FILES, "syncobj.py": "0" * 64})
    with pytest.raises(Unfit, match=r"syncobj\.py differs"):
        pysyncobj_audit.check_library()


def test_a_missing_name_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    for names, name in (("CALLED", "_SyncObj__gone"), ("FIELDS", "_SyncObj__lost"), ("PATCHED_GLOBALS", "absent")):
        with monkeypatch.context() as patch:
            patch.setattr(pysyncobj_audit, names, {name})
            with pytest.raises(Unfit, match=name):
                pysyncobj_audit.check_library()


def test_a_replaced_method_that_the_library_no_longer_calls_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(SyncObj, "_onTick", lambda *_: None)
    assert "_checkCommandsToApply" in pysyncobj_audit.missing_names()


def test_only_the_translator_touches_private_names_and_only_listed_ones() -> None:
    private = re.compile(r"_SyncObj__\w+")
    for file in PACKAGE.rglob("*.py"):
        found = set(private.findall(file.read_text()))
        if file.name == "pysyncobj_translator.py":
            listed = pysyncobj_audit.REPLACED | pysyncobj_audit.CALLED | pysyncobj_audit.FIELDS
            assert found == {name for name in listed if name.startswith("_SyncObj__")}
        elif file.name != "pysyncobj_audit.py":
            assert not found, file.name


def test_every_module_of_the_library_that_runs_is_audited() -> None:
    folder = Path(syncobj.__file__).parent
    unused = {"batteries.py", "syncobj_admin.py", "win_inet_pton.py"}
    assert {file.name for file in folder.glob("*.py")} - unused == set(pysyncobj_audit.FILES)
