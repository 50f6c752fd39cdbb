"""SIGHUP, and the closing of a real terminal with an interactive shell, while a worker runs every kind of job."""

import os
import signal
import subprocess
import threading
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from select import select

import pytest

from fencepost import Client
from tests.support.one_machine import dev
from tests.support.processes import HANG_S, STABLE_OWNER, Cluster, running_cluster, wait_for
from tests.support.production import Application

pytestmark = [pytest.mark.processes, pytest.mark.timeout(300)]

WORK = """
grep SigIgn /proc/$$/status > "$1.tmp" && mv "$1.tmp" "$1"
until [ -e release ]; do sleep 0.1; done
echo "$1" >> effects
"""
TASKS = """
import asyncio, multiprocessing, signal, subprocess, sys, time
from pathlib import Path
import fencepost

def finish(name):
    subprocess.run(["sh", "-ec", f"echo out; echo err >&2; echo {name} >> effects"], check=True)

@fencepost.task("plain")
@fencepost.task("isolated", isolation="process")
def plain(run):
    Path(run.task).touch()
    while not Path("release").exists():
        print("working")
        print("working", file=sys.stderr)
        time.sleep(0.001)
    finish(run.task)

@fencepost.task("async")
async def asynchronous(run):
    Path(run.task).touch()
    while not Path("release").exists():
        print("working")
        await asyncio.sleep(0.02)
    finish(run.task)

@fencepost.task("shell")
@fencepost.task("shell-isolated", isolation="process")
def shell(run):
    subprocess.run(["sh", "work.sh", run.task])

@fencepost.task("fork")
def fork():
    child = multiprocessing.get_context("fork").Process(target=signal.raise_signal, args=[signal.SIGHUP])
    child.start()
    child.join()
    assert child.exitcode == -signal.SIGHUP

@fencepost.task("search")
def search():
    assert subprocess.call(["grep", "missing", "effects"]) == 1

@fencepost.task("disposition")
def disposition():
    assert signal.getsignal(signal.SIGHUP) is signal.SIG_DFL
"""
OWN_HANDLER = "import pathlib, signal\nsignal.signal(signal.SIGHUP, lambda *_: pathlib.Path('reloaded').touch())\n"
FILES = {
    "work.sh": WORK,
    "shop/__init__.py": "",
    "shop/tasks.py": TASKS,
    "settings.py": "INSTALLED_APPS = ['fencepost.django', 'shop']\n",
    "manage.py": "from django.core import management\nmanagement.execute_from_command_line()\n",
    "embedded.py": "import os, time, fencepost, shop.tasks\n"
    "with fencepost.serving(os.environ['WORKER_FILE']):\n    time.sleep(600)\n",
}
WORKER = "fencepost worker --config $WORKER_FILE --tasks shop.tasks"
DJANGO = "python manage.py fencepost_worker --config $WORKER_FILE"
NAMES = ("plain", "async", "isolated", "shell", "shell-isolated")
NEEDS_DJANGO = [pytest.mark.host, pytest.mark.gate]


@pytest.fixture
def app(tmp_path):
    (folder := tmp_path / "cluster").mkdir()
    cluster = Cluster(folder, voters=1).set_timing(**STABLE_OWNER)
    with running_cluster(folder, workers=0, made=cluster), closing(Application(cluster, tmp_path / "app")) as made:
        made.write(FILES)
        made.environ["WORKER_FILE"] = str(cluster.dir / "worker.toml")
        made.environ["DJANGO_SETTINGS_MODULE"] = "settings"
        made.environ["FENCEPOST_TERMINATION_GRACE"] = "5m"
        made.environ.pop("PYTHONUNBUFFERED", None)
        yield made
        made.write({"release": ""})


@pytest.fixture
def submit(app):
    with Client.from_config(app.cluster.dir / "operator.toml") as client:
        yield lambda task: client.submit(task, namespace="shop", id=os.urandom(4).hex())


def start_jobs(app, submit, *, with_command=True):
    """Return the jobs of all tasks by name, once they are running."""
    jobs = {name: submit(name) for name in NAMES}
    if with_command:
        command = f'command.shell = "cd {app.folder} && exec sh work.sh command"'
        app.cluster.apply(f'[[schedule]]\nnamespace = "shop"\nname = "command"\nmanual = true\n{command}\n')
        app.trigger("shop/command")
        wait_for("the command", (app.folder / "command").exists)
    wait_for("the tasks", lambda: all((app.folder / name).exists() for name in jobs))
    return jobs


def finish_jobs(app, jobs):
    """Let the jobs finish, and return the names of those that succeeded. Exactly those must have had one effect."""
    app.write({"release": ""})
    succeeded = {name for name, job in jobs.items() if job.wait(HANG_S).state == "Succeeded"}
    if (app.folder / "command").exists():
        assert app.cluster.runs("--schedule", "shop/command", "--state", "Succeeded")
        succeeded.add("command")
    assert sorted(app.lines("effects")) == sorted(succeeded)
    return succeeded


@contextmanager
def terminal(app, line):
    """Type a line into an interactive shell. Afterwards close its terminal, and wait for the shell to exit."""
    master, slave = os.openpty()
    argv = ["setsid", "--ctty", "bash", "--norc", "-i"]
    shell = subprocess.Popen(argv, cwd=app.folder, env=app.environ, stdin=slave, stdout=slave, stderr=slave)
    os.close(slave)
    is_closing = threading.Event()

    def display():
        while not is_closing.is_set():
            if select([master], [], [], 0.05)[0]:
                os.read(master, 1 << 16)

    reader = threading.Thread(target=display)
    reader.start()
    try:
        os.write(master, f"{line}\n".encode())
        yield
    finally:
        is_closing.set()
        reader.join()
        os.close(master)
        shell.wait(HANG_S)


@pytest.fixture
def worker_at_terminal(app):
    """Return a function that tells whether the worker started by `sh launch.sh` is running, and finally kill it."""
    app.write({"launch.sh": 'echo $$ > pid; exec "$@"'})

    def is_running():
        with suppress(OSError):
            return any(Path(f"/proc/{pid}/cwd").readlink() == app.folder for pid in app.lines("pid"))
        return False

    yield is_running
    if is_running():
        os.kill(int(app.lines("pid")[0]), signal.SIGKILL)


def test_without_a_terminal_the_worker_keeps_running_and_jobs_get_the_default_action(app, submit):
    worker = app.start_worker(WORKER)
    jobs = start_jobs(app, submit)
    worker.send_signal(signal.SIGHUP)
    wait_for("the signal", lambda: "sighup_received" in app.log.read_text())

    assert finish_jobs(app, jobs) == {*NAMES, "command"}
    assert submit("fork").wait(HANG_S).state == "Succeeded"
    for name in ("shell", "shell-isolated", "command"):
        ignored = int(app.lines(name)[0].split()[1], 16)
        assert not ignored & 1 << (signal.SIGHUP - 1), name


@pytest.mark.parametrize("handler", ["", OWN_HANDLER], ids=["default", "application"])
def test_a_sighup_to_the_process_group_interrupts_the_task_whose_subprocess_it_kills(app, submit, handler):
    app.write({"shop/__init__.py": handler})
    worker = app.start_worker(WORKER)
    jobs = start_jobs(app, submit)
    os.killpg(worker.pid, signal.SIGHUP)

    assert jobs["shell"].wait(HANG_S).reason == "interrupted"
    assert finish_jobs(app, jobs) == {*NAMES, "command"} - {"shell"}
    assert submit("search").wait(HANG_S).state == "Succeeded"  # the signal does not explain a later error status


@pytest.mark.parametrize(
    "line",
    [
        pytest.param(WORKER, id="foreground"),
        pytest.param(f"env PYTHONUNBUFFERED=1 {WORKER} 2>&1 | tee output", id="tee"),
        pytest.param(f"{WORKER} </dev/null >output 2>&1 &", id="background", marks=pytest.mark.exhaustive),
        pytest.param(DJANGO, id="django", marks=NEEDS_DJANGO),
    ],
)
def test_a_closing_terminal_drains_the_worker(app, submit, worker_at_terminal, line):
    with terminal(app, f"sh launch.sh {line}"):
        jobs = start_jobs(app, submit, with_command=line != DJANGO)

    # The shell signals the worker's process group, so this task returns without its effect.
    assert jobs["shell"].wait(HANG_S).reason == "interrupted"
    assert worker_at_terminal()
    assert finish_jobs(app, jobs) >= {*NAMES} - {"shell"}
    wait_for("the worker to exit", lambda: not worker_at_terminal())


def test_under_nohup_a_closing_terminal_changes_nothing(app, submit, worker_at_terminal):
    with terminal(app, f"nohup sh launch.sh {WORKER} &"):
        jobs = start_jobs(app, submit)

    assert finish_jobs(app, jobs) == {*NAMES, "command"}
    assert submit("plain").wait(HANG_S).state == "Succeeded"
    assert worker_at_terminal()


@pytest.mark.parametrize(
    "line", [WORKER, "python embedded.py", pytest.param(DJANGO, marks=NEEDS_DJANGO)], ids=["cli", "embedded", "django"]
)
def test_the_applications_handler_is_kept(app, line):
    app.write({"shop/__init__.py": OWN_HANDLER})
    app.start_worker(line).send_signal(signal.SIGHUP)
    wait_for("the handler", (app.folder / "reloaded").exists)


def test_an_embedded_worker_installs_no_handler(app, submit):
    app.start_worker("python embedded.py")
    assert submit("disposition").wait(HANG_S).state == "Succeeded"


def test_up_respects_nohup(tmp_path):
    effects = tmp_path / "effects"
    schedule = f'[[schedule]]\nnamespace = "shop"\nname = "tick"\nevery = "1s"\ncommand.shell = "echo >> {effects}"\n'
    (tmp_path / "schedules.toml").write_text(schedule)
    previous = signal.signal(signal.SIGHUP, signal.SIG_IGN)  # inherited, as from `nohup`
    try:
        with dev(tmp_path, command="up") as (process, _):
            wait_for("the first run", effects.exists)
            process.send_signal(signal.SIGHUP)
            runs = effects.stat().st_size
            wait_for("three more runs", lambda: process.poll() is not None or effects.stat().st_size >= runs + 3)
            assert process.poll() is None
    finally:
        signal.signal(signal.SIGHUP, previous)
