"""The commands of "Go to production", and the life of the secrets that they print."""

import json
import shutil
from contextlib import closing, suppress
from pathlib import Path

import pytest
from msgspec.structs import replace

from fencepost.config.secret import ClientSecret, WorkerSecret
from fencepost.tls.authority import Authority, new_key_and_csr
from tests.support.attestations import fill_in
from tests.support.certificates import YEAR_MS, now_ms
from tests.support.examples import at_local_noon
from tests.support.pid_namespaces import require_pid_namespaces
from tests.support.processes import HANG_S, wait_for
from tests.support.production import CLIENT, HOSTS, PAGE, WORKER, Application, cluster_with_api, commands, example
from tests.support.receiver import write_secret
from tests.support.webhook_receiver import WebhookReceiver

pytestmark = [pytest.mark.processes, pytest.mark.timeout(300)]

FORCE = ("--force", "--because", "test")
"""The example runs once per day."""
INVOICES = """
import os, time
from pathlib import Path

def unsent_invoices():
    while Path("wait").exists():
        yield None
    if not marker().exists():
        yield "invoice"

def marker():
    return Path(f"{os.environ.get('SHOP_NAMESPACE', 'shop')}.marked")

def mark_sent(invoice):
    if invoice is not None:
        marker().touch()

def send(invoice):
    if invoice is None:
        Path("waiting").touch()
        return time.sleep(0.05)
    with open("sent", "a") as file:
        print(os.environ.get("SHOP_NAMESPACE", "shop"), file=file)
    if Path("crash").exists():
        os.kill(os.getpid(), 9)
    if Path("no-reply").exists():
        raise ConnectionError("the invoice was sent, but not acknowledged")
"""
PROBES = """
import os, subprocess, time
from pathlib import Path
import fencepost

SETTING = os.environ["FENCEPOST_CLIENT_SECRET"]
client = fencepost.Client.from_env()

def probe(name):
    child = subprocess.run(["env"], capture_output=True, text=True, check=True).stdout
    Path(f"{name}.env").write_text(f"{os.environ}{child}")
    subprocess.run(["fencepost", "schedules"], check=True, capture_output=True)
    client.submit("noop", namespace=os.environ["SHOP_NAMESPACE"], id=f"from-{name}")
    os.environ["FENCEPOST_CLIENT_SECRET"] = SETTING  # as a late `load_dotenv()` does

@fencepost.task("noop")
def noop():
    pass

@fencepost.task("thread")
def thread():
    probe("thread")

@fencepost.task("isolated", isolation="process")
def isolated():
    probe("isolated")

@fencepost.task("stuck")
def stuck():
    os.chdir("/")
    Path(os.environ["HOME"], "waiting").touch()
    time.sleep(600)

for name in ("thread", "isolated", "stuck"):
    fencepost.schedule(f"{os.environ['SHOP_NAMESPACE']}/{name}", fencepost.call(globals()[name]), manual=True)
"""
MANAGE = """
import os, sys
from django.core.management import execute_from_command_line

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "settings")
execute_from_command_line(sys.argv)
"""
SETTINGS = """
import os, dotenv

dotenv.load_dotenv()
SECRET_KEY = os.environ["FENCEPOST_CLIENT_SECRET"]
DEBUG, ROOT_URLCONF, urlpatterns = True, "settings", []
INSTALLED_APPS = ["fencepost.django", "shop"]
"""
APP_CONFIG = """
import sys, django.apps, fencepost

class Shop(django.apps.AppConfig):
    name = "shop"

    def ready(self):
        if "runserver" in sys.argv:
            fencepost.serving().start()
"""
READ_ONLY = """
mount --bind "$HOME" "$HOME"
mount --bind "$TMPDIR" "$TMPDIR"
mount -o remount,bind,ro "$HOME"
mount -o remount,bind,ro /
cd "$TMPDIR"
PYTHONPATH=$PYTHONPATH:$HOME exec "$@"
"""
EMBEDDED = "import fencepost, jobs, signal; fencepost.serving().start(); signal.pause()"
(RUN_WORKER, RUN_DJANGO_WORKER), (APPLY, APPLY_DJANGO) = (
    commands(PAGE, each) for each in ("2. Run a worker", "3. Apply the schedules at each release")
)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with cluster_with_api(tmp_path_factory.mktemp("production")) as running:
        yield running


@pytest.fixture
def app(cluster, tmp_path):
    with closing(Application(cluster, tmp_path)) as application:
        jobs = at_local_noon(example(PAGE, "jobs.py"))
        application.write({"jobs.py": jobs, "shop/invoices.py": INVOICES})
        yield application


def deploy(app, name):
    """Issue the secrets of a copy, apply its schedules, and return its variables."""
    variables = app.issue(name) | {"SHOP_NAMESPACE": name}
    app.run(APPLY, **variables)
    return variables


def attempts_of(app, run, state):
    wait_for(state, lambda: app.cluster.json("show", run)["state"] == state)
    return [each["state"] for each in app.cluster.json("show", run)["attempts"]]


def diagnose(app, variables):
    findings = json.loads(app.run("fencepost doctor --json || true", **variables).stdout)
    return {(each["about"], each["check"], each["verdict"]) for each in findings}


def processes_in(folder):
    """Return the command line and initial environment of each process that runs in a folder, by PID."""
    found = {}
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if (process / "cwd").readlink() == folder:
                found[int(process.name)] = ((process / "cmdline").read_text(), (process / "environ").read_text())
    return found


def test_four_steps_reach_production_and_staging_stays_apart(app):
    secrets = app.issue("shop")
    app.start_worker(RUN_WORKER, **{WORKER: secrets[WORKER]})
    app.run(APPLY, **{CLIENT: secrets[CLIENT]})
    status, schedules, _ = (
        app.run(each, **{CLIENT: secrets[CLIENT]}) for each in commands(PAGE, "4. Check the result")
    )
    assert "Scope of shop: namespace shop in pool default." in status.stdout
    assert "shop/invoices" in schedules.stdout
    assert app.lines("sent") == ["shop"]

    staging = deploy(app, "shop-staging")
    run = app.trigger("shop-staging/invoices")
    app.start_worker(RUN_WORKER, **staging)
    assert attempts_of(app, run, "Succeeded") == ["Succeeded"]
    assert app.lines("sent") == ["shop", "shop-staging"]
    app.run(APPLY, status=1, **{CLIENT: staging[CLIENT]})  # without SHOP_NAMESPACE, it names production's schedule
    assert not [*app.folder.rglob("*.toml")]


@pytest.mark.host
@pytest.mark.gate
def test_a_django_project_takes_the_same_steps(app):
    app.write({"shop/tasks.py": (app.folder / "jobs.py").read_text()})
    app.write(
        {
            "manage.py": MANAGE,
            "shop/__init__.py": "",
            "settings.py": 'INSTALLED_APPS = ["shop", "fencepost.django"]\nTIME_ZONE = "UTC"',
        }
    )
    secrets, namespace = app.issue("django"), {"SHOP_NAMESPACE": "django"}
    app.start_worker(RUN_DJANGO_WORKER, **namespace, **{WORKER: secrets[WORKER]})
    app.run(APPLY_DJANGO, **namespace, **{CLIENT: secrets[CLIENT]})
    assert attempts_of(app, app.trigger("django/invoices"), "Succeeded") == ["Succeeded"]
    assert app.lines("sent") == ["django"]


def test_a_read_only_container_needs_one_writable_directory(app):
    require_pid_namespaces()
    variables = deploy(app, "read-only")
    app.write({"mounted": variables.pop(WORKER), "container.sh": READ_ONLY})
    line = f"unshare --mount sh -e container.sh {RUN_WORKER}"
    app.start_worker(line, **variables, FENCEPOST_WORKER_SECRET_FILE=str(app.folder / "mounted"))
    assert attempts_of(app, app.trigger("read-only/invoices"), "Succeeded") == ["Succeeded"]
    assert app.lines("tmp/sent") == ["read-only"]


def test_a_rollout_is_retried_on_a_new_directory_but_an_exception_is_not(app):
    variables = deploy(app, "rollout") | {"FENCEPOST_TERMINATION_GRACE": "3s"}
    old = app.start_worker(RUN_WORKER, **variables)
    app.write({"wait": ""})
    run = app.trigger("rollout/invoices")
    wait_for("the task", (app.folder / "waiting").exists)
    old.terminate()
    assert old.wait(HANG_S) == 0
    shutil.rmtree(app.state)
    (app.folder / "wait").unlink()
    app.start_worker(RUN_WORKER, **variables)
    assert attempts_of(app, run, "Succeeded") == ["Failed", "Succeeded"]

    (app.folder / "rollout.marked").unlink()
    app.write({"no-reply": ""})
    assert attempts_of(app, app.trigger("rollout/invoices", *FORCE), "Failed") == ["Failed"]
    assert attempts_of(app, app.trigger("rollout/invoices", *FORCE), "Succeeded") == ["Succeeded"]
    assert app.lines("sent") == ["rollout"] * 2


def test_the_run_after_a_crash_and_its_attestation_repeats_nothing(app):
    variables = deploy(app, "crash")
    app.write({"crash": ""})
    worker, run = app.start_worker(RUN_WORKER, **variables), app.trigger("crash/invoices")
    worker.wait(HANG_S)
    (app.folder / "crash").unlink()
    app.start_worker(RUN_WORKER, **variables)
    wait_for("the report", lambda: app.cluster.json("show", run).get("process_exited"))
    advice = app.run("fencepost unknown", **variables).stdout
    attest = next(line for line in advice.splitlines() if f"fencepost attest {run}" in line)
    app.run(fill_in(attest).replace("DIR/", "/etc/fencepost/"))
    assert attempts_of(app, app.trigger("crash/invoices", *FORCE), "Succeeded") == ["Succeeded"]
    assert app.lines("sent") == ["crash"]


@pytest.mark.parametrize(
    ("name", "line"),
    [("separate", RUN_WORKER), pytest.param("embedded", f"python -c '{EMBEDDED}'", marks=pytest.mark.exhaustive)],
    ids=["separate", "embedded"],
)
def test_no_process_of_a_task_inherits_a_secret_but_each_can_submit(app, name, line):
    app.write({"jobs.py": PROBES})
    variables = deploy(app, name)
    worker = app.start_worker(line, **variables)
    for task in ("thread", "isolated"):
        assert attempts_of(app, app.trigger(f"{name}/{task}"), "Succeeded") == ["Succeeded"]
        assert app.cluster.json("show", f"{name}/from-{task}")
    processes = processes_in(app.folder)
    command_line, _ = processes.pop(worker.pid)
    assert any("fencepost-task-server" in each for each, _ in processes.values())
    seen = [command_line, str(processes), app.log.read_text(), app.cluster.log("node1").read_text()]
    seen += [(app.folder / f"{task}.env").read_text() for task in ("thread", "isolated")]
    seen += [each.read_text("latin-1") for each in (*app.temporary.rglob("*"), *app.state.rglob("*")) if each.is_file()]
    tokens = [WorkerSecret.decode(variables[WORKER], "").token, ClientSecret.decode(variables[CLIENT], "").token]
    for secret in (variables[WORKER][20:60], variables[CLIENT][20:60], *tokens):
        assert secret not in "".join(seen)


@pytest.mark.host
@pytest.mark.parametrize(("command", "source"), [("runserver", "environment"), ("fencepost_worker", "dotenv")])
def test_django_settings_read_a_secret_that_tasks_do_not_inherit(app, command, source):
    app.write({"jobs.py": PROBES, "manage.py": MANAGE, "settings.py": SETTINGS})
    app.write({"shop/__init__.py": "", "shop/apps.py": APP_CONFIG, "shop/tasks.py": "import jobs"})
    variables = deploy(app, source)
    app.write({".env": ""})
    if source == "dotenv":
        app.write({".env": "".join(f"{name}={variables.pop(name)}\n" for name in (WORKER, CLIENT))})
    if command == "runserver":
        app.start_worker(f"python manage.py runserver 127.0.0.1:{app.cluster.base + 402}", **variables)
        wait_for("the reloader's child", lambda: "development server at" in app.log.read_text())
    else:
        app.start_worker(RUN_DJANGO_WORKER, **variables)
    for task in ("thread", "isolated"):
        assert attempts_of(app, app.trigger(f"{source}/{task}"), "Succeeded") == ["Succeeded"]
        assert app.cluster.json("show", f"{source}/from-{task}")
        assert "_SECRET" not in (app.folder / f"{task}.env").read_text().replace(f"{CLIENT}_FILE", "")


def test_a_command_and_its_keeper_inherit_no_secret(app):
    variables = app.issue("commands")
    worker = app.start_worker("fencepost worker", **variables)
    app.cluster.apply(
        '[[schedule]]\nnamespace = "commands"\nname = "env"\nmanual = true\n'
        f'command.argv = ["sh", "-c", "cat /proc/$$/environ /proc/$PPID/environ > {app.folder}/seen"]\n'
    )
    attempts_of(app, app.trigger("commands/env"), "Succeeded")
    seen = (app.folder / "seen").read_text() + str({**processes_in(app.folder), worker.pid: ""})
    assert "FENCEPOST_RUN_ID" in seen
    assert "_SECRET" not in seen.replace("FENCEPOST_CLIENT_SECRET_FILE", "")


def test_a_task_that_ignores_the_shutdown_is_still_reported(app):
    app.write({"jobs.py": PROBES})
    variables = deploy(app, "stuck")
    worker = app.start_worker(RUN_WORKER, **variables, FENCEPOST_TERMINATION_GRACE="6", FENCEPOST_DATA_DIR="new/data")
    run = app.trigger("stuck/stuck")
    wait_for("the task", (app.folder / "waiting").exists)
    worker.terminate()
    worker.wait(HANG_S)
    assert attempts_of(app, run, "Quiesced") == ["Quiesced"]


def test_rotation_and_revocation(app):
    first = deploy(app, "rotated")
    mounted = app.folder / "secret"
    mounted.touch(0o640)
    mounted.write_text(first[WORKER] + "\n")
    app.start_worker(RUN_WORKER, SHOP_NAMESPACE="rotated", FENCEPOST_WORKER_SECRET_FILE=str(mounted))
    second = app.issue("rotated", "Rotate the secrets")
    for line in commands(PAGE, "Rotate the secrets")[:2]:
        refused = app.run_on_voter(line.replace("shop", "rotated"), status=1)
        assert "a third token would lock out" in refused.stderr
    app.run("fencepost trigger rotated/invoices --wait", **first)

    mounted.write_text(second[WORKER] + "\n")
    for line in commands(PAGE, "Rotate the secrets")[2:]:
        app.run_on_voter(line.replace("shop", "rotated"))
    assert {(each, "credentials", "wrong") for each in (WORKER, CLIENT)} == diagnose(app, first)
    assert {(each, "voters", "good") for each in (WORKER, CLIENT)} <= diagnose(app, second)
    (app.folder / "rotated.marked").unlink()
    app.run("fencepost schedules", status=1, **first)
    app.run(f"fencepost trigger rotated/invoices --wait {' '.join(FORCE)}", **second)
    assert app.lines("sent") == ["rotated"] * 2

    app.run_on_voter("fencepost credential revoke rotated --yes")
    logged = len(app.log.read_text())
    app.spawn(RUN_WORKER, **second)
    wait_for("the worker to be rejected", lambda: "401" in app.log.read_text()[logged:])


def test_instances_start_from_an_old_secret_with_an_expired_certificate_and_a_moved_voter(app):
    variables, folder = deploy(app, "old"), app.cluster.dir / "credentials"
    authority = Authority((folder / "ca.pem").read_bytes(), (folder / "ca.key").read_bytes())
    key, request = new_key_and_csr()
    expired = authority.issue(request, name="old", role="worker", now_ms=now_ms() - 3 * YEAR_MS) + key
    secret = WorkerSecret.decode(variables[WORKER], WORKER)
    moved = f"https://127.0.0.1:{app.cluster.base + 102}"
    variables[WORKER] = replace(secret, certificate=expired.decode(), urls=(moved, *secret.urls)).encode()
    assert {(WORKER, "voters", "good"), (WORKER, "voters", "wrong")} <= diagnose(app, variables)
    for slots in "23":
        app.start_worker(RUN_WORKER, **variables, FENCEPOST_SLOTS=slots)
    attempts_of(app, app.trigger("old/invoices"), "Succeeded")
    workers = [each for each in app.cluster.json("status")["workers"] if each["name"].startswith("old/")]
    assert sorted(each["places"][0]["most"] for each in workers) == [2, 3]
    assert all(each["certificate_days"] > 300 for each in workers)
    wait_for("the warning", lambda: "the worker secret has outdated addresses" in app.log.read_text())


def test_a_secret_that_could_not_be_printed_is_replaced_as_advised(app):
    issue = commands(PAGE, "1. Issue the secrets")[1].replace("shop", "lost")
    advice = app.run_on_voter(f"{issue} > /dev/full", status=1).stderr.split("`")[1]
    secret = app.run_on_voter(advice).stdout
    app.run("fencepost schedules", **{CLIENT: secret})


def test_a_secret_holds_nothing_of_the_voters(app):
    secrets, folder = app.issue("contents"), app.cluster.dir / "credentials"
    decoded = [WorkerSecret.decode(secrets[WORKER], ""), ClientSecret.decode(secrets[CLIENT], "")]
    contents = str([getattr(each, name) for each in decoded for name in each.__struct_fields__])
    assert (folder / "ca.pem").read_text().splitlines()[1] in contents
    for name in ("ca.key", "cluster.token", "recovery.token", "operator.token"):
        assert max((folder / name).read_text().splitlines(), key=len) not in contents
    assert max(map(len, secrets.values())) < 2048
    invite = "fencepost credential add staff --role recovery --config /etc/fencepost/recovery.toml"
    refused = app.run(f"{invite} | fencepost join --print-secret --url https://10.0.0.1:7501", status=2)
    assert "a recovery credential stays on a voter's host" in refused.stderr


@pytest.mark.parametrize(("page", "heading"), [(HOSTS, "3. Send alerts"), ("operate/kubernetes.md", "Send alerts")])
def test_each_path_to_a_cluster_ends_with_a_notification(app, page, heading):
    cluster = app.cluster
    with closing(WebhookReceiver(app.folder)) as slack:
        slack.answer = lambda *_: 200
        write_secret(cluster.dir, "slack-url", f"{slack.url}/slack", "ops")
        if "worker" not in cluster.processes:
            with (cluster.dir / "worker.toml").open("a") as config:
                config.write('networks = ["127.0.0.1"]\nserves = ["webhook"]\n')
            cluster.start("worker")
        app.write({"alerts.toml": example(page, "alerts.toml")})
        for line in commands(page, heading)[-2:]:
            app.run_on_voter(line.rpartition(" -- ")[2])
        assert any("ops/alerts" in json.loads(each.body)["text"] for each in slack.received["/slack"])
        app.run_on_voter("fencepost delete ops/alerts")
