"""TLS settings in configuration files, and the settings required without TLS."""

import shutil
from pathlib import Path

import pytest

from fencepost.cluster.errors import Unfit
from fencepost.config.files import load_node, load_worker
from fencepost.errors import InputError
from fencepost.provisioning import init
from tests.support.configuration import layout, secret_generator


@pytest.fixture(scope="module")
def made(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("made") / "c"
    hosts = {f"node{i}": f"10.0.0.{i}" for i in (1, 2, 3)}
    init.create(folder, layout(hosts=hosts, tls_from_ms=1_800_000_000_000), secret_generator())
    return folder


@pytest.fixture
def folder(made: Path, tmp_path: Path) -> Path:
    return Path(shutil.copytree(made, tmp_path / "c"))


def altered(path: Path, *changes: tuple[str, str]) -> Path:
    text = path.read_text()
    for old, new in changes:
        assert old in text
        text = text.replace(old, new)
    path.write_text(text)
    return path


NO_TLS = ('[tls]\nca = "credentials/ca.pem"\nkey = "credentials/ca.key"\n', "")
OWN = ('name = "node1"\n', 'name = "node1"\ninsecure_network = "I have my own encryption"\n')
PROXY = ("[tls]\n", "[tls]\nadmission = false\n")


def test_clear_text_off_loopback_requires_insecure_network(folder: Path) -> None:
    path = altered(folder / "node1.toml", NO_TLS, ("https:", "http:"))
    with pytest.raises(
        InputError, match=r"listen\.cluster would be exposed to the network in clear text; `fencepost init --host"
    ) as no:
        load_node(path)
    assert 'insecure_network = "I have my own encryption"' in str(no.value)
    assert load_node(altered(path, OWN)).tls is None


def test_insecure_network_requires_the_exact_phrase(folder: Path) -> None:
    path = altered(folder / "node1.toml", NO_TLS, OWN, ('"I have my own encryption"', '"yes"'))
    with pytest.raises(InputError, match="I have my own encryption"):
        load_node(path)


def test_admission_behind_a_tls_proxy_must_listen_on_loopback(folder: Path) -> None:
    path = altered(folder / "node1.toml", PROXY)
    with pytest.raises(InputError, match=r"listen\.admission would be exposed to the network in clear text"):
        load_node(path)
    tls = load_node(altered(path, ('admission = "10.0.0.1:7201"', 'admission = "127.0.0.1:7201"'))).tls
    assert tls is not None
    assert not tls.admission


@pytest.mark.parametrize(
    ("change", "words"),
    [
        (
            ('node2 = "https:', 'node2 = "http:'),
            r':12: "http://10.0.0.2:7102": with \[tls\] it must begin with https://',
        ),
        (('urls = ["https:', 'urls = ["http:'), r"with \[tls\] it must begin with https://"),
        (("node3 =", f"{'n' * 64} ="), r"with \[tls\] a voter's name must be a host name"),
        (('key = "credentials/ca.key"\n', ""), '"key" is missing'),
    ],
)
def test_a_tls_error_names_its_location(folder: Path, change: tuple[str, str], words: str) -> None:
    with pytest.raises(InputError, match=words):
        load_node(altered(folder / "node1.toml", change))


def test_a_worker_with_tls_rejects_plain_http_addresses(folder: Path) -> None:
    with pytest.raises(InputError, match=r"with \[tls\] it must begin with https://"):
        load_worker(altered(folder / "worker.toml", ("https:", "http:")))


def test_a_key_file_must_exist_and_be_owner_only(folder: Path) -> None:
    key = folder / "credentials" / "ca.key"
    key.chmod(0o640)
    with pytest.raises(Unfit, match=r"ca\.key is open to other users"):
        load_node(folder / "node1.toml")
    key.unlink()
    with pytest.raises(Unfit, match=r"ca\.key cannot be read"):
        load_node(folder / "node1.toml")
