"""Each supported way of installing gives a package that runs a schedule outside the checkout."""

import email
import os
import re
import shlex
import signal
import subprocess
import sys
import zipfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

import pytest
from markdown_it import MarkdownIt

from tests.support.examples import at_local_noon, write_python_examples
from tests.support.manual import broken_links
from tests.support.processes import HANG_S, wait_for

pytestmark = [pytest.mark.host, pytest.mark.processes, pytest.mark.timeout(600)]

ROOT = Path(__file__).parents[2]
README = (ROOT / "README.md").read_text()
FILES = dict(re.findall(r"^```\w+\n# (\w+\.\w+)\n(.*?)^```$", README, re.MULTILINE | re.DOTALL))
"""The files that the README tells its reader to save, by name. Of `jobs.py`, this is the part to append."""
PINS = re.findall(r"^[a-z][\w-]*==\S+", (ROOT / "requirements.lock").read_text(), re.MULTILINE)


@pytest.fixture(scope="module")
def wheel() -> Path:
    """Build the wheel from the sdist. `make test-dist` uses the one that is about to be published."""
    if not os.environ.get("TEST_BUILT_WHEEL"):
        run("make", "wheel", cwd=ROOT)
    (made,) = (ROOT / "dist").glob("fencepost-*.whl")
    return made


@pytest.fixture(scope="module")
def installed(tmp_path_factory: pytest.TempPathFactory) -> Mapping[str, str]:
    """Run the README's pipx command in a clean clone, with the locked versions; return the environment of its user."""
    home = tmp_path_factory.mktemp("home")
    (home / "pins.txt").write_text("\n".join(PINS))
    known = {name: value for name, value in os.environ.items() if name.startswith(("PIP_", "SSL_", "REQUESTS_"))}
    env = {**known, "HOME": str(home), "PATH": f"{home}/.local/bin:/usr/bin:/bin"}
    pipx_path = os.environ.get("PYTHONPATH", "").split(os.pathsep)  # relative to this checkout
    run("git", "clone", ROOT, home / "source")
    subprocess.run(
        [sys.executable, "-m", *readme_command("pipx"), "--pip-args", f"--constraint {home}/pins.txt"],
        cwd=home / "source",
        env={**env, "PYTHONPATH": os.pathsep.join(str(Path(each).resolve()) for each in pipx_path)},
        check=True,
    )
    return env


def readme_command(start: str) -> list[str]:
    lines = re.findall(rf"^\$ ({re.escape(start)}.*)", README, re.MULTILINE)
    (command,) = {tuple(shlex.split(line, comments=True)) for line in lines}
    return list(command)


@contextmanager
def dev(command: list[str], folder: Path, env: Mapping[str, str]) -> Iterator[Path]:
    """Run a `fencepost dev` command, and yield the file that receives its output."""
    output = folder / "output"
    with output.open("wb") as out:
        process = subprocess.Popen(command, cwd=folder, env=env, stdout=out, stderr=out)
    try:
        yield output
        process.send_signal(signal.SIGINT)
        assert process.wait(HANG_S) == 0
    finally:
        process.kill()
        process.wait()


def test_the_wheel_holds_each_module_and_the_licence(wheel: Path) -> None:
    packages = [ROOT / name for name in ("cluster", "runner", "worker")]
    modules = {f"fencepost/{path.relative_to(ROOT)}" for package in packages for path in package.rglob("*.py")}
    modules |= {str(path.relative_to(ROOT)) for path in (ROOT / "fencepost").rglob("*.py")}
    held = set(zipfile.ZipFile(wheel).namelist())
    assert {name for name in held if name.endswith(".py") and "/manual/files/" not in name} == modules
    assert {"fencepost/py.typed", "fencepost/manual/files/recovery.md"} <= held
    assert [name for name in held if name.endswith("/LICENSE")]


def test_the_wheel_has_the_readme_as_its_description_without_relative_links(wheel):
    with zipfile.ZipFile(wheel) as archive:
        (name,) = (each for each in archive.namelist() if each.endswith(".dist-info/METADATA"))
        metadata = email.message_from_string(archive.read(name).decode())
    assert metadata["Description-Content-Type"] == "text/markdown"
    assert FILES["jobs.py"] in metadata.get_payload()
    page = MarkdownIt().enable("table").render(metadata.get_payload())
    assert re.findall(r'(?:href|src)="(?!https://|#)[^"]*', page) == []


def assert_runs_the_readme_schedule(installed: Mapping[str, str], tmp_path: Path) -> None:
    (tmp_path / "schedules.toml").write_text(re.sub(r'every = ".*"', 'every = "1s"', FILES["schedules.toml"]))
    with dev(readme_command("fencepost dev schedules.toml"), tmp_path, installed) as output:
        wait_for("the first run", lambda: "demo/hello Succeeded" in output.read_text())
        assert "hello at 20" in output.read_text()


def test_the_command_prints_the_version_of_the_wheel(installed: Mapping[str, str], wheel: Path) -> None:
    done = subprocess.run(["fencepost", "--version"], env=installed, capture_output=True, text=True, check=True)
    assert done.stdout.split()[-1] == wheel.name.split("-")[1]


def test_a_pipx_install_runs_a_schedule(installed, tmp_path):
    assert_runs_the_readme_schedule(installed, tmp_path)


def run(*command, **options):
    done = subprocess.run(command, capture_output=True, text=True, check=False, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def pip(venv, *arguments):
    env = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    run(sys.executable, "-m", "pip", "--python", venv / "bin/python", *arguments, env=env, cwd=venv)


def create_venv(venv, pins, *requirements, python=sys.executable):
    """Install `requirements`, constrained by `pins`, into a new virtual environment."""
    run(python, "-m", "venv", "--without-pip", venv)
    (venv / "pins.txt").write_text("\n".join(pins))
    pip(venv, "install", "--no-compile", "--constraint", "pins.txt", *requirements)
    return venv


def user_environment(venv):
    return {"HOME": str(venv), "PATH": f"{venv}/bin:/usr/bin:/bin"}


def assert_has_the_manual_and_the_console(venv):
    (package,) = venv.glob("lib/*/site-packages/fencepost")
    assert broken_links(package / "manual/files") == []
    assert "Unknown" in run("fencepost", "docs", "recovery", env=user_environment(venv))
    assert any(package.glob("console/templates/*/attest.html"))


def test_the_wheel_runs_the_readme_examples(wheel, tmp_path_factory):
    venv = create_venv(tmp_path_factory.mktemp("venv"), PINS, wheel, "pytest")
    env = user_environment(venv)
    project = tmp_path_factory.mktemp("project")
    # The schedule must not be due during the test.
    write_python_examples("README.md", project)
    (project / "jobs.py").write_text(at_local_noon((project / "jobs.py").read_text()))
    pay = readme_command("fencepost trigger billing")

    with dev(readme_command("fencepost dev --tasks"), project, env) as output:
        wait_for("the schedule", lambda: "billing/payout" in output.read_text())
        run(*readme_command("fencepost trigger shop"), cwd=project, env=env)
        run(*pay, cwd=project, env=env)
        wait_for("the result", lambda: "billing/payout Succeeded" in output.read_text())
        assert subprocess.run(pay, cwd=project, env=env, check=False).returncode == 1
    assert "mailing the daily digest" in output.read_text()
    assert output.read_text().count("paying out eu") == 1
    assert "1 passed" in run("pytest", cwd=project, env=env)
    assert_runs_the_readme_schedule(env, tmp_path_factory.mktemp("commands"))
    assert_has_the_manual_and_the_console(venv)


@pytest.fixture(scope="module")
def shared_venv(wheel, tmp_path_factory):
    return create_venv(tmp_path_factory.mktemp("venv"), PINS, wheel)


def git_url(_folder):
    return f"git+{ROOT.as_uri()}"


def zip_archive(folder):
    run("git", "archive", "--prefix=source/", "--output", folder / "source.zip", "HEAD", cwd=ROOT)
    return folder / "source.zip"


def checkout_without_symlinks(folder):
    run("git", "clone", "--config", "core.symlinks=false", ROOT, folder / "source")
    assert (folder / "source/fencepost/worker").is_file()
    return folder / "source"


def sdist(folder):
    build = "import sys, setuptools.build_meta as backend; backend.build_sdist(sys.argv[1])"
    run("git", "clone", ROOT, folder / "source")
    run(sys.executable, "-c", build, folder, cwd=folder / "source")
    return next(folder.glob("*.tar.gz"))


@pytest.mark.parametrize("source", [git_url, zip_archive, checkout_without_symlinks, sdist])
def test_a_source_install_runs_a_schedule(source, shared_venv, tmp_path):
    pip(shared_venv, "install", "--no-compile", "--no-deps", "--force-reinstall", source(tmp_path))
    assert_has_the_manual_and_the_console(shared_venv)
    assert_runs_the_readme_schedule(user_environment(shared_venv), tmp_path)
