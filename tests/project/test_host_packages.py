"""Host tests import from both package lists, so a package in both must have one version."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]


def pinned_versions(path):
    pins = re.findall(r"^([\w.-]+)==(\S+)", (ROOT / path).read_text(), re.MULTILINE)
    return {name.replace("_", "-"): version for name, version in pins}


def test_host_packages_agree_with_the_lock_file():
    locked, host = pinned_versions("requirements.lock"), pinned_versions("tests/host.txt")
    shared = locked.keys() & host.keys()
    assert shared
    assert {name: host[name] for name in shared} == {name: locked[name] for name in shared}
