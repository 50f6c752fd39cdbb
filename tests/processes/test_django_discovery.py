"""Where a Django project's task modules are imported, and its schedules applied. These tests need no database."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.processes import ENVIRON, HANG_S, ROOT, running_cluster

pytestmark = [pytest.mark.host, pytest.mark.processes]

PROJECT = {
    "settings.py": 'SECRET_KEY = "test"\nINSTALLED_APPS = ["shop", "fencepost.django"]\nROOT_URLCONF = "urls"\n',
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
def python(tmp_path):
    """Return a function that runs Python in the project."""
    (tmp_path / "shop").mkdir()
    for name, text in PROJECT.items():
        (tmp_path / name).write_text(text)
    path = [str(ROOT), *(str(Path(each).absolute()) for each in os.environ["PYTHONPATH"].split(":"))]
    env = {**ENVIRON, "PYTHONPATH": os.pathsep.join(path), "DJANGO_SETTINGS_MODULE": "settings"}

    def run(*argv, status=0):
        argv = [sys.executable, *argv]
        done = subprocess.run(argv, cwd=tmp_path, env=env, capture_output=True, text=True, timeout=HANG_S, check=False)
        assert done.returncode == status, done.stdout + done.stderr
        return done.stdout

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


def test_management_commands_validate_apply_and_prune(python, tmp_path):
    assert "shop/purge" in python("-m", "django", "fencepost_validate")
    (tmp_path / "cluster").mkdir()
    with running_cluster(tmp_path / "cluster", voters=1) as cluster:
        cluster.apply('[[schedule]]\nnamespace = "shop"\nname = "old"\nevery = "9d"\ncall.task = "purge"\n')
        apply = ("-m", "django", "fencepost_apply", "--prune", "--config", cluster.dir / "operator.toml")
        assert "would delete shop/old" in python(*apply, "--dry-run", status=10)
        python(*apply, "--yes")
        assert [each["name"] for each in cluster.json("schedules")] == ["purge"]
