"""A worker coexists with the libraries of its application, and leaves the process as it found it."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from fencepost import Client
from tests.support.processes import ENVIRON, HANG_S, ROOT, Cluster, events

pytestmark = pytest.mark.processes

PATH = [str(ROOT), *(str(Path(each).absolute()) for each in os.environ.get("PYTHONPATH", "").split(":") if each)]
PATH += [f"{each}/patchers" for each in PATH[1:]]  # gevent; see the Makefile
WITH_HOST_PACKAGES = {**ENVIRON, "PYTHONPATH": os.pathsep.join(PATH), "DJANGO_SETTINGS_MODULE": "settings"}


@pytest.fixture(scope="module", params=["plain"])
def cluster(request, tmp_path_factory):
    made = Cluster(tmp_path_factory.mktemp("cluster"), voters=1, tls=request.param == "tls")
    try:
        made.start_voters()
        yield made
    finally:
        made.stop()


@pytest.fixture
def python(cluster, tmp_path):
    """Return a function that writes files, runs `main.py` with the two configuration files, and returns its output."""

    def run(files):
        for name, text in files.items():
            (tmp_path / name).parent.mkdir(exist_ok=True)
            (tmp_path / name).write_text(text)
        argv = [sys.executable, "main.py", cluster.dir / "worker.toml", cluster.dir / "operator.toml"]
        options = {"cwd": tmp_path, "env": WITH_HOST_PACKAGES, "timeout": HANG_S}
        done = subprocess.run(argv, capture_output=True, text=True, check=False, **options)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    return run


SNAPSHOT = """
import asyncio, ctypes, faulthandler, gc, locale, logging, multiprocessing, os, random, resource, signal, socket
import sys, threading, warnings
import fencepost, structlog

def snapshot():
    os.umask(umask := os.umask(0))
    ctypes.pythonapi.PyOS_getsig.restype = ctypes.c_void_p
    ctypes.CDLL(None).prctl(37, ctypes.byref(subreaper := ctypes.c_int()), 0, 0, 0)
    signal.set_wakeup_fd(wakeup := signal.set_wakeup_fd(-1))
    return {
        "signals": [(signal.getsignal(each), ctypes.pythonapi.PyOS_getsig(each)) for each in range(1, 32)],
        "signal delivery": (signal.pthread_sigmask(signal.SIG_BLOCK, []), wakeup, faulthandler.is_enabled()),
        "process": (dict(os.environ), os.getcwd(), umask, subreaper.value, os.nice(0), locale.setlocale(locale.LC_ALL)),
        "limits": [resource.getrlimit(each) for each in (resource.RLIMIT_NOFILE, resource.RLIMIT_NPROC)],
        "imports": (sys.path[:], sys.meta_path[:], sys.modules.get("rich")),
        "interpreter": (gc.get_threshold(), gc.isenabled(), gc.get_freeze_count(), sys.getswitchinterval()),
        "hooks": (sys.excepthook, sys.unraisablehook, threading.excepthook, sys.stdout, sys.stderr),
        "warnings": (warnings.filters[:], warnings.showwarning),
        "logging": (logging.root.handlers[:], logging.root.level, logging.lastResort.formatter),
        "structlog": structlog.is_configured(),
        "defaults": (socket.getdefaulttimeout(), multiprocessing.get_start_method(allow_none=True)),
        "random": random.getstate(),
        "threads that delay the exit": [each for each in threading.enumerate() if not each.daemon and each.name[:8] != "asyncio_"],
    }

before = snapshot()
import jobs
with fencepost.serving(sys.argv[1]), fencepost.Client.from_config(sys.argv[2]) as client:
    print([client.submit(each, namespace="test", id=each).wait(50).state for each in ("plain", "later", "isolated")])
    during = snapshot()
print([name for name, after in snapshot().items() if not before[name] == during[name] == after])
"""
JOBS = """
import fencepost
fencepost.task("plain")(lambda: None)

@fencepost.task("later")
async def later(): pass

@fencepost.task("isolated", isolation="process")
def isolated(): pass
"""


def test_an_embedded_worker_changes_no_setting_of_its_process(python):
    assert python({"main.py": SNAPSHOT, "jobs.py": JOBS}) == f"{['Succeeded'] * 3}\n[]\n"


SIGNALLED_GROUP = """
import os, signal, subprocess, sys, threading, fencepost
os.setpgid(0, 0)
signal.signal(signal.SIGTERM, lambda *_: None)  # a server that drains its requests first
started = threading.Event()

@fencepost.task("convert")
def convert():
    with subprocess.Popen(["sleep", "600"]):
        started.set()

with fencepost.serving(sys.argv[1]), fencepost.Client.from_config(sys.argv[2]) as client:
    job = client.submit("convert", namespace="test", id="convert")
    started.wait(50)
    os.killpg(0, signal.SIGTERM)
    print(job.wait(50).reason)
"""


def test_a_signal_to_the_whole_application_interrupts_a_task_before_its_worker_is_stopped(python):
    assert python({"main.py": SIGNALLED_GROUP}) == "interrupted\n"


SITE = {
    "settings.py": """
SECRET_KEY, ROOT_URLCONF = "test", "urls"
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db"}}
INSTALLED_APPS = ["fencepost.django", "shop", *(f"django.contrib.{each}" for each in ("admin", "auth", "contenttypes"))]
""",
    "urls.py": """
import shop.views
from django.contrib import admin
from django.urls import path
urlpatterns = [path("admin/", admin.site.urls)]
""",
    "shop/__init__.py": "",
    "shop/views.py": "",
    "shop/tasks.py": 'import fencepost\n@fencepost.task("purge")\ndef purge(): pass\n',
}
RUN_A_JOB = """
import fencepost, os, sys
with fencepost.Client.from_config(sys.argv[2]) as client:
    print(client.submit("purge", namespace="test", id=str(os.getpid())).wait(50).state)
"""
START_WHEN_READY = """
import sys, fencepost
from django.apps import AppConfig

class Shop(AppConfig):
    name = "shop"
    def ready(self):
        fencepost.serving(sys.argv[1]).start()
"""
CIRCULAR = {
    "shop/views.py": "LIMIT = 3\nfrom shop.tasks import purge\n",
    "shop/tasks.py": "from shop.views import LIMIT\n" + SITE["shop/tasks.py"],
}
IN_VIEWS = {"shop/views.py": SITE["shop/tasks.py"], "shop/tasks.py": ""}


@pytest.mark.host
@pytest.mark.parametrize(
    "layout", [pytest.param({}, marks=pytest.mark.gate), CIRCULAR, IN_VIEWS], ids=["plain", "circular", "in views"]
)
def test_a_worker_that_starts_while_apps_load_leaves_the_admin_whole(python, layout):
    main = "import django, django.urls; django.setup(); print(django.urls.reverse('admin:auth_user_changelist'))"
    files = {**SITE, **layout, "shop/apps.py": START_WHEN_READY, "main.py": main + RUN_A_JOB}
    assert python(files) == "/admin/auth/user/\nSucceeded\n"


@pytest.mark.host
def test_a_worker_that_the_last_app_starts_also_serves_the_tasks_of_views(python):
    main = "import django, django.urls; django.setup(); print(django.urls.reverse('admin:auth_user_changelist'))"
    files = {**SITE, **IN_VIEWS, "shop/apps.py": START_WHEN_READY, "main.py": main + RUN_A_JOB}
    files["shop/tasks.py"] = SITE["shop/tasks.py"].replace("purge", "other")
    files["settings.py"] += 'INSTALLED_APPS += [INSTALLED_APPS.pop(1), "django.contrib.humanize"]'
    assert python(files) == "/admin/auth/user/\nSucceeded\n"


QUERY = "from django.db import connection\nconnection.cursor().execute('SELECT 1')\n"
ON_A_LOOP = """
import asyncio, sys, django, django.db, fencepost
django.setup()

async def main():
    KEYWORD fencepost.serving(sys.argv[1]):
        await asyncio.to_thread(exec, JOB, {})
asyncio.run(main())
print(django.db.connection.connection)
"""


@pytest.mark.host
@pytest.mark.parametrize("keyword", ["async with", "with"])
def test_a_project_whose_imports_query_the_database_starts_from_an_event_loop(python, keyword):
    needs_main_thread = "import signal; signal.signal(signal.SIGUSR1, signal.SIG_IGN)\n"
    files = {**SITE, "shop/views.py": QUERY, "shop/tasks.py": QUERY + needs_main_thread + SITE["shop/tasks.py"]}
    main = ON_A_LOOP.replace("KEYWORD", keyword).replace("JOB", repr(RUN_A_JOB))
    assert python({**files, "main.py": main}) == "Succeeded\nNone\n"


@pytest.mark.host
def test_a_urlconf_that_cannot_be_imported_does_not_stop_the_application(python):
    main = "import sys, django, fencepost; django.setup(); fencepost.serving(sys.argv[1]).start()" + RUN_A_JOB
    assert python({**SITE, "shop/views.py": "raise OSError('database is down')", "main.py": main}) == "Succeeded\n"


PATCHED = """
import asyncio, os, sys, fencepost
{}
from gevent import monkey; monkey.patch_all()
{}
import jobs
worker = fencepost.serving(sys.argv[1])
worker.start()
with fencepost.Client.from_config(sys.argv[2]) as client:
    for each in ("plain", "later", "isolated"):
        print(client.submit(each, namespace="test", id=f"{{each}}{{os.getpid()}}").wait(50).state)
assert asyncio._get_running_loop() is None, 'Django would refuse the queries of every request'
worker.stop()
"""


@pytest.mark.host
@pytest.mark.parametrize("cluster", ["plain", "tls"], indirect=True)
@pytest.mark.parametrize("order", [("fencepost.serving", ""), ("", "fencepost.serving")], ids=["preloaded", "patched"])
def test_gevent_may_patch_before_or_after_the_worker_is_loaded(python, order):
    assert python({"main.py": PATCHED.format(*order), "jobs.py": JOBS}) == "Succeeded\n" * 3


WASM = """
import ctypes, fencepost, wasmtime
store = wasmtime.Store()
text = '(module (func (export "div") (param i32) (result i32) i32.const 1 local.get 0 i32.div_s))'
div = wasmtime.Instance(store, wasmtime.Module(store.engine, text), []).exports(store)["div"]

@fencepost.task("divide")
def divide():
    try:
        div(store, 0)
    except wasmtime.Trap:
        return
    raise AssertionError("no trap")

@fencepost.task("crash")
def crash():
    ctypes.string_at(0)
"""
MANAGE = "import django.core.management as m; m.execute_from_command_line()"


@pytest.mark.host
@pytest.mark.parametrize("imported_by", ["--tasks", "models", "settings"])
def test_a_runtime_keeps_its_own_fault_handlers(tmp_path, imported_by):
    (tmp_path / "shop").mkdir()
    (tmp_path / "wasm.py").write_text(WASM)
    (tmp_path / "shop/models.py").write_text("import wasm")
    apps = 'INSTALLED_APPS = ["shop", "fencepost.django"]\n'
    (tmp_path / "settings.py").write_text(apps + "import wasm" * (imported_by == "settings"))
    words = ["-m", "fencepost", "worker", "--tasks", "wasm"] if imported_by == "--tasks" else None
    cluster = Cluster(tmp_path, voters=1)
    argv = [sys.executable, *(words or ["-c", MANAGE, "fencepost_worker"]), "--config", cluster.dir / "worker.toml"]
    try:
        cluster.start_voters()
        with cluster.log("worker").open("wb") as log:
            cluster.processes["worker"] = subprocess.Popen(argv, cwd=tmp_path, env=WITH_HOST_PACKAGES, stderr=log)
        with Client.from_config(cluster.dir / "operator.toml") as client:
            assert client.submit("divide", namespace="test", id="1").wait(HANG_S / 3).state == "Succeeded"
            client.submit("crash", namespace="test", id="2")
        cluster.processes.pop("worker").wait(HANG_S)
        is_too_early = imported_by == "settings"
        assert bool(events(cluster, "worker", "crash_dumps_disabled")) == is_too_early
        assert ("in task crash, run" in cluster.log("worker").read_text()) != is_too_early
    finally:
        cluster.stop()
