import socket

import msgspec
import pytest

from fencepost.config.files import load_worker
from fencepost.errors import InputError
from fencepost.provisioning import init
from fencepost.worker.protocol import HostName
from tests.support.configuration import layout, secret_generator


@pytest.fixture
def host_id(tmp_path, monkeypatch):
    init.create(tmp_path / "c", layout(), secret_generator())
    path = tmp_path / "c" / "worker.toml"
    original = path.read_text()

    def load(name="web-1.example.org", setting="", variable=""):
        path.write_text(f"{setting}\n{original}")
        monkeypatch.setattr(socket, "gethostname", lambda: name)
        monkeypatch.setenv("FENCEPOST_HOST_ID", variable)
        return load_worker(path).host_id

    return load


def test_the_environment_overrides_the_file_which_overrides_the_host_name(host_id):
    assert host_id() == "web-1.example.org"
    assert host_id(setting='host_id = "rack4/7"') == "rack4/7"
    assert host_id(setting='host_id = "rack4/7"', variable="i-0abc123") == "i-0abc123"


@pytest.mark.parametrize(("name", "used"), [("Ann's laptop", "Ann-s-laptop"), ("(none)", "none"), ("", None)])
def test_an_unusual_host_name_does_not_stop_a_worker(host_id, name, used):
    assert msgspec.convert(host_id(name), HostName | None) == used


@pytest.mark.parametrize("bad", ["two words", "-flag", "$(id)", "x" * 254, "web-1\n"])
def test_an_invalid_id_is_rejected_with_its_source(host_id, bad):
    with pytest.raises(InputError, match=r"worker\.toml:1: host_id = .* is not a valid host ID: use up to 253"):
        host_id(setting=f"host_id = {msgspec.json.encode(bad).decode()}")
    with pytest.raises(InputError, match=r"FENCEPOST_HOST_ID=.* is not a valid host ID"):
        host_id(variable=bad)
    with pytest.raises(msgspec.ValidationError):
        msgspec.convert(bad, HostName)
