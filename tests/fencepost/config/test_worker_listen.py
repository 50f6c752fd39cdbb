"""The address of a worker's probes listener."""

import pytest

from fencepost.config.address import Address
from fencepost.config.worker_variables import PROBES_VARIABLE, configure_worker
from fencepost.errors import InputError
from fencepost.main import main


def test_the_variable_overrides_the_file_and_both_are_checked(tmp_path):
    assert main(["init", str(tmp_path / "cluster"), "--voters", "1"]) == 0
    file = tmp_path / "cluster/worker.toml"
    assert configure_worker(file, {PROBES_VARIABLE: ""}).probes is None
    file.write_text(f'listen.probes = "127.0.0.1:7401"\n{file.read_text()}')
    assert configure_worker(file, {}).probes == Address("127.0.0.1", 7401)
    assert configure_worker(file, {PROBES_VARIABLE: "[::1]:80"}).probes == Address("::1", 80)
    with pytest.raises(InputError, match=f"{PROBES_VARIABLE}: expected a host and a port"):
        configure_worker(file, {PROBES_VARIABLE: "7401"})
    file.write_text(file.read_text().replace("127.0.0.1:7401", "7401"))
    with pytest.raises(InputError, match=r"listen\.probes: expected a host and a port"):
        configure_worker(file, {})
