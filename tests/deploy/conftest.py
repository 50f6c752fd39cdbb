"""Shared fixtures for deployment tests."""

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.explore.storms.network import Namespaces
from tests.support.debian_hosts import ROOT


@pytest.fixture(scope="session")
def package() -> Path:
    """Build the Debian package."""
    env = {**os.environ, "DPKG_DEB_COMPRESSOR_LEVEL": "0"}  # the fastest xz preset
    done = subprocess.run(["make", "deb"], cwd=ROOT, env=env, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    (made,) = (ROOT / "dist").glob("fencepost_*.deb")
    return made


@pytest.fixture
def network() -> Iterator[Namespaces]:
    """Yield three connected network namespaces."""
    made = Namespaces()
    try:
        made.create()
        yield made
    finally:
        made.destroy()
