"""Each supported way of installing gives a package that runs a schedule outside the checkout."""

import os
import re
import signal
import subprocess
import sys
import tomllib
import zipfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.manual import broken_links
from tests.support.processes import HANG_S, wait_for

pytestmark = [pytest.mark.host, pytest.mark.processes, pytest.mark.timeout(600)]

ROOT = Path(__file__).parents[2]
README = (ROOT / "README.md").read_text()
PINS = re.findall(r"^[a-z][\w-]*==\S+", (ROOT / "requirements.lock").read_text(), re.MULTILINE)


@pytest.fixture(scope="module")
def wheel() -> Path:
    subprocess.run(["make", "wheel"], cwd=ROOT, check=True, capture_output=True)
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
    (command,) = re.findall(r"^\$ (pipx .*)", README, re.MULTILINE)
    run("git", "clone", ROOT, home / "source")
    subprocess.run(
        [sys.executable, "-m", *command.split(), "--pip-args", f"--constraint {home}/pins.txt"],
        cwd=home / "source",
        env={**env, "PYTHONPATH": os.pathsep.join(str(Path(each).resolve()) for each in pipx_path)},
        check=True,
    )
    return env


@contextmanager
def dev(folder: Path, env: Mapping[str, str]) -> Iterator[Path]:
    """Run `fencepost dev` and yield the file that receives its output."""
    output = folder / "output"
    with output.open("wb") as out:
        process = subprocess.Popen(["fencepost", "dev", "schedules.toml"], cwd=folder, env=env, stdout=out, stderr=out)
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


def assert_runs_the_readme_schedule(installed: Mapping[str, str], tmp_path: Path) -> None:
    first = re.findall(r"^```toml\n(.*?)^```$", README, re.MULTILINE | re.DOTALL)[0]
    (tmp_path / "schedules.toml").write_text(re.sub(r'every = ".*"', 'every = "1s"', first))
    with dev(tmp_path, installed) as output:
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


def create_venv(venv, pins, requirement):
    """Install `requirement`, constrained by `pins`, into a new virtual environment."""
    run(sys.executable, "-m", "venv", "--without-pip", venv)
    (venv / "pins.txt").write_text("\n".join(pins))
    pip(venv, "install", "--no-compile", "--constraint", "pins.txt", requirement)
    return venv


def user_environment(venv):
    return {"HOME": str(venv), "PATH": f"{venv}/bin:/usr/bin:/bin"}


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
    (package,) = shared_venv.glob("lib/*/site-packages/fencepost")
    assert broken_links(package / "manual/files") == []
    assert "Unknown" in run("fencepost", "docs", "recovery", env=user_environment(shared_venv))
    assert any(package.glob("console/templates/*/attest.html"))
    assert_runs_the_readme_schedule(user_environment(shared_venv), tmp_path)


def test_the_declared_minimum_versions_run_a_schedule(wheel, tmp_path):
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    extras = project["optional-dependencies"]
    declared = [*project["dependencies"], *extras["mcp"], *extras["holidays"]]
    lowest = [requirement.partition(",")[0].replace(">=", "==") for requirement in declared]
    assert all("==" in pin for pin in lowest)
    env = user_environment(create_venv(tmp_path / "venv", lowest, f"{wheel}[mcp,holidays]"))
    assert_runs_the_readme_schedule(env, tmp_path)
    # The remaining dependencies are loaded only by the commands that need them.
    for shell in ("bash", "zsh", "fish"):
        assert "backfill" in run("fencepost", "completion", shell, env=env)
    run("fencepost", "init", tmp_path / "tls", "--voters=1", "--host=node1=127.0.0.1", env=env)
    assert (tmp_path / "tls/credentials/ca.pem").is_file()
    modules = (
        "console.server",
        "mcp.server",
        "commands.top",
        "schedules.importing.kubernetes",
        "schedules.public_holidays",
    )
    run("python", "-c", "import " + ", ".join(f"fencepost.{name}" for name in modules), env=env, cwd=tmp_path)
