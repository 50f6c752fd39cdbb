"""The bounds in pyproject.toml follow the versions that the tests run."""

import re
import tomllib

import pytest

from tests.project.test_host_packages import ROOT, pinned_versions


@pytest.mark.parametrize("name", ["aiohttp", "msgspec"])
def test_a_library_whose_private_names_are_used_is_capped_at_the_locked_minor_version(name):
    major, minor, *_ = pinned_versions("requirements.lock")[name].split(".")
    caps = re.findall(rf'"{name}>=[\d.]+,<([\d.]+)"', (ROOT / "pyproject.toml").read_text())
    assert caps == [f"{major}.{int(minor) + 1}"]


def test_each_lower_bound_is_the_locked_version():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    declared = [
        *project["dependencies"],
        *(each for extra in project["optional-dependencies"].values() for each in extra),
    ]
    bounds = dict(re.match(r"([\w-]+)[>=]=([\d.]+)", each).groups() for each in declared)
    locked = pinned_versions("tests/host.txt") | pinned_versions("requirements.lock")
    assert bounds == {name: locked[name] for name in bounds}
