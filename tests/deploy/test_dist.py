"""`make dist` builds the files of a release. test_wheel.py and test_debian_package.py install the packages."""

import hashlib
import os
import subprocess
import tarfile
import tomllib

import pytest

from tests.support.helm import CHART
from tests.support.processes import ROOT

pytestmark = [pytest.mark.host, pytest.mark.timeout(1_200)]

DIST = ROOT / "dist"


def test_a_release_has_exactly_its_own_files_and_their_checksums():
    version = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
    architecture = subprocess.check_output(["dpkg", "--print-architecture"], text=True).strip()
    DIST.mkdir(exist_ok=True)
    (DIST / "fencepost-0.0.1.tar.gz").touch()  # left by an earlier build

    env = {**os.environ, "DPKG_DEB_COMPRESSOR_LEVEL": "0"}  # the fastest xz preset
    subprocess.run(["make", "dist"], cwd=ROOT, env=env, check=True)

    chart = f"fencepost-chart-{version}.tgz"
    manual = f"fencepost-manual-{version}.tar.gz"
    names = {
        f"fencepost-{version}.tar.gz",
        f"fencepost-{version}-py3-none-any.whl",
        f"fencepost_{version}-1_{architecture}.deb",
        chart,
        manual,
    }
    assert {path.name for path in DIST.iterdir()} == {*names, "SHA256SUMS"}
    checksums = {f"{hashlib.sha256((DIST / name).read_bytes()).hexdigest()}  {name}" for name in names}
    assert set((DIST / "SHA256SUMS").read_text().splitlines()) == checksums
    with tarfile.open(DIST / manual) as archive:
        assert f"fencepost-manual-{version}/index.html" in archive.getnames()
    with tarfile.open(DIST / chart) as archive:
        sources = {str(path.relative_to(CHART.parent)) for path in CHART.rglob("*") if path.is_file()}
        assert set(archive.getnames()) == sources
