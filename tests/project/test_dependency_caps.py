"""Voters use private names of aiohttp, so an installation must not get a minor version that the tests never ran."""

import re

from tests.project.test_host_packages import ROOT, pinned_versions


def test_aiohttp_is_capped_at_the_locked_minor_version():
    major, minor, *_ = pinned_versions("requirements.lock")["aiohttp"].split(".")
    caps = re.findall(r'"aiohttp>=[\d.]+,<([\d.]+)"', (ROOT / "pyproject.toml").read_text())
    assert caps == [f"{major}.{int(minor) + 1}"]
