"""Where a Django project's task modules are imported, and its schedules applied. These tests need no database."""

import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.one_machine import child_pids, dev
from tests.support.processes import ENVIRON, HANG_S, ROOT, running_cluster, wait_for

pytestmark = [pytest.mark.host, pytest.mark.processes]

PROJECT = {
    "settings.py": 'SECRET_KEY, TIME_ZONE = "test", "UTC"\nINSTALLED_APPS = ["shop", "fencepost.django"]\nROOT_URLCONF = "urls"\n',
    "urls.py": "import shop.views\nurlpatterns = []\n",
    "shop/__init__.py": "",
    "shop/views.py": "LIMIT = 3\nfrom shop.tasks import purge\n",  # the cycle resolves only from this side
    "shop/tasks.py": """
import fencepost
from shop.views import LIMIT

@fencepost.task("purge")
def purge(everything=False):
    print("purged", everything, LIMIT)

fencepost.schedule("shop/purge", fencepost.call(purge), cron="0 3 * * *")
""",
}


@pytest.fixture
def env(tmp_path):
    """Write the project, and return its environment."""
    (tmp_path / "shop").mkdir()
    for name, text in PROJECT.items():
        (tmp_path / name).write_text(text)
    path = [str(ROOT), *(str(Path(each).absolute()) for each in os.environ["PYTHONPATH"].split(":"))]
    return {**ENVIRON, "PYTHONPATH": os.pathsep.join(path), "DJANGO_SETTINGS_MODULE": "settings"}


@pytest.fixture
def python(tmp_path, env):
    """Return a function that runs Python in the project, and returns its output or, if it fails, also its errors."""

    def run(*argv, status=0):
        argv = [sys.executable, *argv]
        done = subprocess.run(argv, cwd=tmp_path, env=env, capture_output=True, text=True, timeout=HANG_S, check=False)
        assert done.returncode == status, done.stdout + done.stderr
        return done.stdout + (done.stderr if status else "")

    return run


@pytest.mark.gate
def test_tasks_are_imported_only_where_they_run(python):
    program = """
import sys, django, fencepost
django.setup()
print(sorted({"shop.tasks", "urls"} & sys.modules.keys()))
fencepost.testing.Client().submit("purge", namespace="shop", id="a").wait()
"""
    assert python("-c", program) == "[]\npurged False 3\n"


def test_the_apply_command_offers_only_options_that_it_can_pass_on(python):
    def options(*command):
        return set(re.findall(r"--[a-z-]+", python("-m", *command, "--help")))

    common_to_django = options("django", "shell") | {"--skip-checks"}
    offered = options("django", "fencepost_apply") - common_to_django
    assert {"--prune"} <= offered <= options("fencepost", "apply")


def test_management_commands_validate_apply_and_prune(python, tmp_path):
    assert "shop/purge" in python("-m", "django", "fencepost_validate")
    (tmp_path / "cluster").mkdir()
    with running_cluster(tmp_path / "cluster", voters=1) as cluster:
        cluster.apply('[[schedule]]\nnamespace = "shop"\nname = "filed"\nevery = "9d"\ncall.task = "purge"\n')
        apply = ("-m", "django", "fencepost_apply", "--prune", "--config", cluster.dir / "operator.toml")
        tasks, old = tmp_path / "shop/tasks.py", 'fencepost.schedule("shop/old", fencepost.call(purge), every="8d")\n'
        tasks.write_text(PROJECT["shop/tasks.py"] + old)
        python(*apply, "--yes")
        tasks.write_text(PROJECT["shop/tasks.py"])
        assert "would delete shop/old" in python(*apply, "--dry-run", status=10)
        python(*apply, "--yes")
        assert [each["name"] for each in cluster.json("schedules")] == ["filed", "purge"]


ZONES = """
import logging, sys, django, fencepost, pytest
from pathlib import Path
django.setup()
from django.conf import settings
from fencepost.client.application import declared_schedules
from fencepost.errors import InputError
from tests.support.deployments import Site, hourly, toml_file

site, apply = Site(Path()), "apply --tasks fencepost.django"
settings.TIME_ZONE = "Etc/UTC"
site.cli(apply)
settings.TIME_ZONE = "America/Los_Angeles"
site.cli(apply)
assert site.names() == {"shop/purge"}, "a stored schedule is accepted"

for times in [{"cron": "@daily"}, {"cron": "*/5 9-17 * * *"}, {"at": ["2099-01-01T06:00:00"]}]:
    fencepost.schedule("shop/new", "other", **times)
    with pytest.raises(InputError, match='^shop/new: .*timezone="America/Los_Angeles" or timezone="UTC"'):
        site.cli(f"{apply} --force")
    declared_schedules._declarations.pop()
Path("jobs.toml").write_text(toml_file([hourly("filed", cron="0 8 * * *")]))
with pytest.raises(InputError, match="^demo/filed: "):
    site.cli(f"{apply} -f jobs.toml --dry-run")
assert site.names() == {"shop/purge"}

accepted = [{"cron": "0 * * * *"}, {"every": "1d"}, {"at": "2099-01-01T06:00:00+01:00"}, {"cron": "0 7 * * *", "timezone": "UTC"}]
for number, times in enumerate(accepted):
    fencepost.schedule(f"shop/new-{number}", f"task-{number}", **times)
site.cli(apply)
assert len(site.names()) == 5

logging.basicConfig(stream=sys.stdout)
fencepost.testing.Client().load_schedules()
"""


def test_only_a_new_schedule_with_a_fixed_hour_must_choose_between_utc_and_the_projects_zone(python):
    assert python("-c", ZONES).count("note: shop/purge: without a timezone") == 1


@pytest.mark.parametrize("program", ["validate", "dev"])
def test_a_schedule_that_ignores_the_projects_zone_gets_a_note(tmp_path, env, program):
    (tmp_path / "settings.py").write_text(PROJECT["settings.py"] + 'TIME_ZONE = "Asia/Tokyo"')
    # `dev` loads its definitions in this subprocess.
    argv = {"validate": ["django", "fencepost_validate"], "dev": ["fencepost.process.definitions"]}[program]
    request = '[[], ["fencepost.django"], false]'
    done = subprocess.run(
        [sys.executable, "-m", *argv], cwd=tmp_path, env=env, input=request, capture_output=True, text=True, check=True
    )
    assert "shop/purge: without a timezone" in done.stdout + done.stderr


MODEL_TASKS = """
import os, fencepost
from django.contrib.contenttypes.models import ContentType

@fencepost.task("describe")
def describe():
    assert os.path.dirname(os.__file__) not in os.environ["PYTHONPATH"].split(":")
    print("version 1 of", ContentType._meta.app_config.name)

@fencepost.task("fail")
def fail():
    raise KeyError("missing")

fencepost.schedule("shop/describe", fencepost.call(describe), every=1)
fencepost.schedule("shop/fail", fencepost.call(fail), every=1, max_runs=1)
"""
MODEL_SETTINGS = """
INSTALLED_APPS = ["django.contrib.contenttypes", "shop", "fencepost.django"]
LOGGING = {"version": 1}  # disables the loggers that exist already
"""


def import_a_model(project):
    """Make the project's tasks import a model, which is possible only once Django is set up."""
    (project / "settings.py").write_text(MODEL_SETTINGS)
    (project / "shop/tasks.py").write_text(MODEL_TASKS)


@pytest.mark.gate
def test_the_app_as_a_task_module_stands_for_the_project(python, tmp_path):
    import_a_model(tmp_path)
    validate = ("-m", "fencepost", "validate", "--tasks")
    assert "shop/describe" in python(*validate, "fencepost.django")
    assert "put `--tasks fencepost.django` first" in python(*validate, "shop.tasks", status=2)
    (tmp_path / "settings.py").write_text("INSTALLED_APPS = []")
    assert 'add "fencepost.django" to INSTALLED_APPS' in python(*validate, "fencepost.django", status=2)


def test_the_dev_command_runs_and_reloads_the_projects_tasks(tmp_path, env):
    import_a_model(tmp_path)
    (tmp_path / "apps").mkdir()
    (tmp_path / "shop").rename(tmp_path / "apps/shop")
    (tmp_path / "manage.py").write_text(
        "import os, sys, django.core.management\n"
        "os.environ['DJANGO_SETTINGS_MODULE'] = 'settings'\n"
        "sys.path.append('apps')\n"
        "django.core.management.execute_from_command_line()"
    )
    del env["DJANGO_SETTINGS_MODULE"]
    argv, output = [sys.executable, "manage.py", "fencepost_dev"], tmp_path / "output"
    with output.open("wb") as out, subprocess.Popen(argv, cwd=tmp_path, env=env, stdout=out, stderr=out) as process:
        try:
            wait_for("task output", lambda: "version 1 of django.contrib.contenttypes" in output.read_text())
            wait_for("the logged failure", lambda: "failed (raised): raised KeyError" in output.read_text())
            (tmp_path / "apps/shop/tasks.py").write_text(MODEL_TASKS.replace("version 1", "version two"))
            wait_for("the edited task", lambda: "version two of" in output.read_text())
            process.send_signal(signal.SIGINT)
            assert process.wait(HANG_S) == 0
        finally:
            process.kill()
    assert not child_pids(tmp_path / ".fencepost")
    assert "not set up" not in output.read_text()


def test_a_worker_warns_if_its_tasks_use_django_without_setting_it_up(tmp_path, env):
    (tmp_path / "schedules.toml").touch()
    (tmp_path / "jobs.py").write_text("from django.core.management import call_command")
    with dev(tmp_path, "--tasks", "jobs", env=env) as (_, output):
        wait_for("the warning", lambda: "import Django, which is not set up" in output.read_text())
