"""Lazy imports of an application. `tests/processes/frameworks/test_lazy_imports.py` has the real workers."""

import pytest

from tests.support.lazy_app import BOOKING, COMMITTED, DATABASE, SHOP, read_events, run_python, write_files

LOAD = """
import sys, shop.tasks
from fencepost.worker.deferred_imports import run_deferred_imports
from fencepost.worker.task import registered_hooks

run_deferred_imports()
assert [each.__name__ for each in registered_hooks()] == ["transaction"]
shop.tasks.book()
"""
LIBRARY = {"site-packages/library.py": "class Busy(Exception): ..."}
OTHER = {"shop/other.py": ""}
LAYOUTS = {
    "from a package": ("lazy from shop import db", "db", {}),
    "from a module": ("lazy from shop.db import insert", "", {}),
    "relative": ("lazy from .db import insert", "", {}),
    "two submodules": ("lazy import shop.db\nlazy import shop.other", "shop.db", OTHER),
    "renamed": ("lazy import shop.db as storage", "storage", {}),
    "__lazy_modules__": ("__lazy_modules__ = ['shop.db']\nimport shop.db", "shop.db", {}),
    "transitive": ("lazy from shop import other", "other.db", {"shop/other.py": "lazy from shop import db"}),
    "circular": ("lazy from shop import db", "db", {"shop/db.py": f"from shop.tasks import book\n{DATABASE}"}),
    "exported module": ("import shop", "shop.db", {"shop/__init__.py": "lazy from . import db"}),
    "exported under its module's name": (
        "import shop\ninsert = lambda: shop.insert()",
        "",
        {"shop/__init__.py": "lazy from .insert import insert", "shop/insert.py": DATABASE},
    ),
    "namespace package": ("lazy from storage.sql import db", "db", {"storage/sql/db.py": DATABASE}),
    "another top-level module": ("lazy import storage", "storage", {"storage.py": DATABASE}),
}


def booking(imports, call):
    return {"shop/tasks.py": BOOKING.format(imports=imports, call=call)}


@pytest.mark.parametrize(("imports", "module", "files"), LAYOUTS.values(), ids=LAYOUTS)
def test_every_form_of_lazy_import_is_loaded_and_keeps_its_meaning(tmp_path, imports, module, files):
    write_files(tmp_path, SHOP | booking(imports, f"{module}.insert()".lstrip(".")) | files)
    run_python(tmp_path, "-c", LOAD)
    assert read_events(tmp_path) == ["insert"]


def test_an_installed_application_includes_the_packages_of_its_distribution(tmp_path):
    files = SHOP | booking("lazy import storage, library", "storage.insert()") | {"storage.py": DATABASE}
    files["shop-1.dist-info/RECORD"] = "".join(f"{name},,\n" for name in files)
    files["library-1.dist-info/RECORD"] = "library.py,,\n"
    write_files(tmp_path, {f"site-packages/{name}": text for name, text in files.items()} | LIBRARY)
    assert run_python(tmp_path, "-c", f"{LOAD}print('library' in sys.modules)") == "False\n"


def test_libraries_stay_lazy(tmp_path):
    imports = "lazy import library, not_installed, wave\nlazy from redis import Redis\nlazy from shop.db import Busy"
    files = {"shop/db.py": f"lazy from library import Busy\n{DATABASE}", "redis/redis.conf": ""}
    write_files(tmp_path, SHOP | LIBRARY | booking(imports, "pass") | files)
    loaded = run_python(tmp_path, "-c", f"{LOAD}print(*sys.modules)").split()
    assert {"library", "wave", "redis", "fencepost.testing"}.isdisjoint(loaded)


def test_a_module_that_starts_a_worker_may_define_a_name_afterwards(tmp_path):
    write_files(tmp_path, SHOP | booking("lazy from web import later\nlazy import shop.db", "pass"))
    write_files(tmp_path, {"web.py": f"{LOAD}later = 1"})
    assert run_python(tmp_path, "-c", "import web; print(web.shop.tasks.later)") == "1\n"


@pytest.mark.parametrize(
    "start",
    [
        "import shop.tasks\nclient = Client()",
        "client = Client()\nimport shop.tasks",
    ],
    ids=["imported first", "imported later"],
)
def test_the_test_client_has_the_hook_and_lifespan_from_its_first_job(tmp_path, start):
    write_files(tmp_path, SHOP)
    script = f"from fencepost.testing import Client\n{start}\nprint(client.submit('book', namespace='shop', id='a').wait().state)"
    assert run_python(tmp_path, "-c", script) == "Succeeded\n"
    assert read_events(tmp_path) == COMMITTED


def test_the_test_client_loads_the_schedule(tmp_path):
    write_files(tmp_path, SHOP)
    script = "from fencepost.testing import Client\nclient = Client()\nimport shop.tasks\nclient.load_schedules()"
    run_python(tmp_path, "-c", f"{script}\nclient.trigger('shop/vacuum')")


def test_retry_on_follows_a_lazy_export_without_importing_it(tmp_path):
    exports = "lazy from . import db\nlazy from .errors import Busy as Locked"
    write_files(tmp_path, LIBRARY | {"shop/__init__.py": exports, "shop/errors.py": "lazy from library import Busy"})
    script = """
import shop.errors
from fencepost.worker.task_policy import is_listed, unresolved_names

names = ["shop.Locked", "shop.db.Error"]
assert unresolved_names(names) == names
import library
assert unresolved_names(names) == ["shop.db.Error"]
assert is_listed(library.Busy(), "book", names) and not is_listed(OSError(), "book", names)
"""
    run_python(tmp_path, "-c", script)


@pytest.mark.parametrize(
    ("imports", "module", "error"),
    [
        ("lazy from shop import db", "def insert(", "SyntaxError"),
        ("lazy from shop.db import renamed", "", "renamed"),
        ("lazy import shop.deleted", "", "deleted"),
    ],
    ids=["syntax", "missing name", "missing module"],
)
def test_validate_reports_an_error_behind_a_lazy_import(tmp_path, imports, module, error):
    write_files(tmp_path, SHOP | booking(imports, "pass") | {"shop/db.py": module})
    printed = run_python(tmp_path, "-m", "fencepost", "validate", "--tasks", "shop.tasks", status=2)
    assert error in printed.splitlines()[-1]
    assert "deferred_imports" not in printed


def test_a_schedule_belongs_to_the_module_that_imports_it_and_dev_watches_its_folder(tmp_path):
    write_files(tmp_path, SHOP | booking("lazy from storage import db", "pass") | OTHER | {"storage/db.py": DATABASE})
    script = """
from fencepost.process.definitions import imported_folders, load_definitions
import msgspec, os

sources = load_definitions([], ["shop.tasks", "shop.other"]).sources
assert [msgspec.structs.astuple(each)[1:3] for each in sources] == [("shop.tasks", ("shop/vacuum",)), ("shop.other", ())]
assert os.path.abspath("storage") in imported_folders()
"""
    run_python(tmp_path, "-c", script)


REGISTERS_LATE = """
import contextlib, threading, fencepost
from concurrent.futures import ThreadPoolExecutor
from fencepost.testing import Client

def known(run=None):
    return contextlib.nullcontext()

def in_thread(kind):
    (thread := threading.Thread(target=register, args=[kind])).start()
    thread.join()

def register(kind):
    getattr(fencepost, kind)(lambda run=None: contextlib.nullcontext())

async def in_async_thread(kind):
    in_thread(kind)

async def in_pool(kind):
    ThreadPoolExecutor().submit(register, kind).result()

def again(kind):
    getattr(fencepost, kind)(known)

fencepost.around_task(fencepost.lifespan(known))
functions = (register, in_pool, in_thread, in_async_thread, again)
for each in functions:
    each.__annotations__ = {"kind": str}
    fencepost.task(each.__name__, retry={"attempts": 1})(each)
with Client() as client:
    for kind in ("around_task", "lifespan"):
        for each in functions:
            print(client.submit(fencepost.call(each, kind=kind), namespace="shop", id=kind + each.__name__).wait().state)
"""


def test_a_hook_or_lifespan_that_is_new_during_an_attempt_prevents_its_success(tmp_path):
    states = run_python(tmp_path, "-c", REGISTERS_LATE).split()
    assert states == ["Failed", "Failed", "Quiesced", "Quiesced", "Succeeded"] * 2


@pytest.mark.parametrize(
    "start", ["fencepost.testing.Client()", "fencepost.serving().start()"], ids=["test client", "embedded"]
)
def test_an_application_in_which_every_import_is_lazy_is_refused(tmp_path, start):
    printed = run_python(tmp_path, "-X", "lazy_imports=all", "-c", f"import fencepost; {start}", status=1)
    assert "PYTHON_LAZY_IMPORTS" in printed.splitlines()[-1]


def test_a_task_module_that_makes_every_import_lazy_is_refused(tmp_path):
    write_files(tmp_path, SHOP | {"shop/__init__.py": "import sys; sys.set_lazy_imports('all')"})
    assert "PYTHON_LAZY_IMPORTS" in run_python(
        tmp_path, "-m", "fencepost", "validate", "--tasks", "shop.tasks", status=2
    )
