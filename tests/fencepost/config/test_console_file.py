"""console.toml: allowed listen addresses, and errors for invalid settings."""

from pathlib import Path

import pytest

from fencepost.config.console_file import load_console
from fencepost.errors import InputError
from fencepost.tls.authority import Authority, new_key_and_csr

RIGHT = 'management_urls = ["http://127.0.0.1:7301"]\nlisten = "127.0.0.1:7501"\ncluster = "payouts"\n'


def written(folder: Path, text: str) -> Path:
    path = folder / "console.toml"
    path.write_text(text)
    return path


def test_a_minimal_console_file_loads(tmp_path: Path) -> None:
    config = load_console(written(tmp_path, RIGHT))
    assert (config.cluster, config.stage, config.colour, config.public) == ("payouts", None, "violet", None)
    assert not config.encrypted


@pytest.mark.parametrize(
    ("url", "public"),
    [
        ("https://jobs.example.org", "jobs.example.org"),
        ("https://Jobs.example.org:443/ops/fencepost/", "jobs.example.org"),
        ("https://jobs.example.org:8443/", "jobs.example.org:8443"),
    ],
)
def test_the_public_host_is_normalized_as_browsers_send_it(tmp_path: Path, url: str, public: str) -> None:
    config = load_console(written(tmp_path, f'{RIGHT}url = "{url}"\n'))
    assert (config.public, config.encrypted) == (public, True)


@pytest.mark.parametrize(
    ("line", "says"),
    [
        ('url = "http://jobs.example.org"', 'url = "http://jobs.example.org" is invalid; expected an HTTPS URL'),
        ('url = "https://olga:secret@jobs.example.org"', "is invalid; expected an HTTPS URL"),
        ('url = "https://jobs.example.org/?a=b"', "is invalid; expected an HTTPS URL"),
        ('url = "https://[jobs"', "is invalid; expected an HTTPS URL"),
        ('colour = "red"', 'colour = "red"; expected one of'),
        ('stage = ""', 'stage = "" is not one line of 1 to 40 characters'),
        ('tls = { certificate = "no.pem", key = "no.key" }', "are not a valid certificate and key: No such file"),
    ],
)
def test_an_error_names_its_line(tmp_path: Path, line: str, says: str) -> None:
    with pytest.raises(InputError) as fault:
        load_console(written(tmp_path, f"{RIGHT}{line}\n"))
    assert "console.toml:4: " in str(fault.value)
    assert says in str(fault.value)


def test_no_credential_crosses_a_network_in_clear_text(tmp_path: Path) -> None:
    open_to_all = RIGHT.replace("127.0.0.1:7501", "0.0.0.0:7501")
    with pytest.raises(InputError, match="credentials would cross the network in clear text"):
        load_console(written(tmp_path, open_to_all))
    now_ms = 1_767_225_600_000
    ca, ca_key = Authority.create("0198c0de-0000-7000-8000-000000000000", now_ms=now_ms)
    key, request = new_key_and_csr()
    certificate = Authority(ca, ca_key).issue(request, name="w1", role="worker", now_ms=now_ms)
    (tmp_path / "c.pem").write_bytes(certificate)
    (tmp_path / "c.key").write_bytes(key)
    config = load_console(written(tmp_path, f'{open_to_all}tls = {{ certificate = "c.pem", key = "c.key" }}\n'))
    assert config.tls is not None


@pytest.mark.parametrize("name", ["Authorization", "Cookie", "", "X-Two Words"])
def test_the_token_header_must_be_one_of_its_own(tmp_path, name):
    path = tmp_path / "console.toml"
    rest = 'management_urls = ["http://127.0.0.1:7301"]\nlisten = "127.0.0.1:7501"\ncluster = "c"\n'
    path.write_text(f'token_header = "{name}"\n{rest}')
    with pytest.raises(InputError, match="X-Fencepost-Token"):
        load_console(path)
