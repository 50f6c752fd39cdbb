"""Worker and client secrets, their variables and files, and the variables that override a worker's settings."""

import base64
import json
import os
import socket
import subprocess
import textwrap
import zlib
from pathlib import Path
from unittest.mock import patch

import pytest

import fencepost
from fencepost.cluster.errors import Unfit
from fencepost.config.client_file import find_client_source, load_client
from fencepost.config.secret import ClientSecret, WorkerSecret, only_certificates
from fencepost.config.worker_variables import configure_worker
from fencepost.errors import InputError
from fencepost.main import main
from tests.support.production import CLIENT, WORKER
from tests.support.scripted_voter import ScriptedVoter, responds_json, write_operator_config

TOKEN = "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08"
URL = "http://127.0.0.1:7201"


def pack(kind, **fields):
    """Build a secret without the product's encoder. Deployed secrets have this format, so it must stay readable."""
    content = json.dumps({"name": "shop", "urls": [URL], "token": TOKEN} | fields).encode()
    return f"fencepost-{kind}-{base64.urlsafe_b64encode(zlib.compress(content)).decode().rstrip('=')}"


SECRET = pack("worker", cluster_id="75f42893-e813-4e9e-b3c4-2be26a33f70b", from_a_later_release=1)


@pytest.fixture(autouse=True)
def temporary_directory(tmp_path, monkeypatch):
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)


def test_a_secret_alone_configures_instances(tmp_path):
    config = configure_worker(None, {WORKER: SECRET})
    assert (config.name, config.admission_urls, config.token.decode()) == ("shop", (URL,), TOKEN)
    assert (config.copies, config.slots.total, config.pools) == (True, 8, None)
    assert config.data_dir == tmp_path / f"fencepost-{os.geteuid()}" / "shop-6a33f70b"
    assert config.data_dir.stat().st_mode & 0o777 == 0o700
    assert TOKEN not in repr(config) + repr(WorkerSecret.decode(SECRET, ""))
    assert SECRET[20:40] not in repr(config)


def default_parent(**variables):
    return configure_worker(
        None, {WORKER: SECRET} | {name: str(each) for name, each in variables.items()}
    ).data_dir.parent


def test_a_new_ledger_is_kept_where_it_survives_a_reboot(tmp_path):
    assert default_parent(HOME=tmp_path) == tmp_path / ".local/state" / f"fencepost-{socket.gethostname()}"
    state = f"{tmp_path}/state:{tmp_path}/other"
    assert default_parent(HOME=tmp_path, STATE_DIRECTORY=state) == tmp_path / "state/fencepost"


def test_a_ledger_in_the_temporary_directory_stays_in_use(tmp_path):
    (earlier := tmp_path / f"fencepost-{os.geteuid()}" / "shop-6a33f70b").mkdir(parents=True, mode=0o700)
    assert default_parent(HOME=tmp_path, STATE_DIRECTORY=tmp_path / "state") == earlier.parent


@pytest.mark.parametrize(("home", "kubernetes"), [("missing", ""), (".", "10.0.0.1")])
def test_a_pod_or_a_user_without_a_home_uses_the_temporary_directory(tmp_path, monkeypatch, home, kubernetes):
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", kubernetes)
    assert default_parent(HOME=tmp_path / home) == tmp_path / f"fencepost-{os.geteuid()}"


@pytest.mark.parametrize(
    "content",
    [
        f"{SECRET}\r\n".encode("utf-8-sig"),
        f"{SECRET}\r\n".encode("utf-16"),
        "\n  ".join(textwrap.wrap(SECRET, 40)).encode(),
        f'# für shop\nexport {WORKER}="{SECRET}"  # production\n'.encode(),
        f"{SECRET}\xa0".encode(),
    ],
)
def test_a_file_may_come_from_any_editor(tmp_path, content):
    (path := tmp_path / "secret").touch(0o640)
    path.write_bytes(content)
    assert configure_worker(None, {f"{WORKER}_FILE": str(path), WORKER: ""}).token.decode() == TOKEN


@pytest.mark.parametrize(
    ("environ", "message"),
    [
        ({}, "a worker needs FENCEPOST_WORKER_SECRET"),
        ({WORKER: ""}, "FENCEPOST_WORKER_SECRET is empty"),
        ({WORKER: TOKEN}, "does not begin with fencepost-worker-"),
        ({WORKER: pack("client")}, "holds a client secret"),
        ({WORKER: f"fencepost-invitation-{TOKEN}"}, "holds an invitation"),
        ({WORKER: SECRET[:-1]}, "truncated or damaged"),
        ({WORKER: SECRET * 2}, "truncated or damaged"),
        ({WORKER: SECRET[:60] + SECRET[60:].swapcase()}, "truncated or damaged"),
        ({WORKER: pack("worker", name="../etc")}, "truncated or damaged"),
        ({WORKER: pack("worker", urls=[])}, "truncated or damaged"),
        ({WORKER: pack("worker", token=f"{TOKEN}\n")}, "truncated or damaged"),
        ({WORKER: pack("worker", ca=" " * 1_000_000)}, "truncated or damaged"),
        ({f"{WORKER}_FILE": SECRET}, "FENCEPOST_WORKER_SECRET_FILE is itself a secret"),
        ({f"{WORKER}_FILE": "/no/such/file"}, "cannot be read: No such file"),
        ({f"{WORKER}_FILE": "/"}, "cannot be read: Is a directory"),
        ({WORKER: SECRET, "FENCEPOST_POOLS": SECRET}, "FENCEPOST_POOLS is itself a secret"),
        ({WORKER: SECRET, "FENCEPOST_POOLS": "a,,b"}, "not a list of up to"),
        ({WORKER: SECRET, "FENCEPOST_SLOTS": "0"}, "not an integer from 1 to 10000"),
        ({WORKER: SECRET, "FENCEPOST_TERMINATION_GRACE": "nan"}, "not a positive duration"),
        ({WORKER: SECRET, "FENCEPOST_TERMINATION_GRACE": "-1"}, "not a positive duration"),
        ({WORKER: SECRET, "FENCEPOST_DATA_DIR": "/dev/null/data"}, "set FENCEPOST_DATA_DIR to a writable directory"),
    ],
    ids=lambda each: each if isinstance(each, str) else "",
)
def test_an_error_gives_the_cause_and_no_secret(environ, message):
    with pytest.raises((InputError, Unfit), match=message) as raised:
        configure_worker(None, environ)
    assert TOKEN[:16] not in str(raised.value)
    assert SECRET[20:40] not in str(raised.value)


def test_a_file_that_all_can_read_needs_a_read_only_mount(tmp_path):
    (path := tmp_path / "secret").write_text(SECRET)
    with pytest.raises(InputError, match=r"accessible to all users \(mode 0644\); run: chmod o="):
        configure_worker(None, {f"{WORKER}_FILE": str(path)})
    with patch("os.fstatvfs") as mount:
        mount.return_value.f_flag = os.ST_RDONLY
        assert configure_worker(None, {f"{WORKER}_FILE": str(path)}).name == "shop"


def test_only_a_valid_secret_of_the_same_credential_replaces_the_token(tmp_path):
    (path := tmp_path / "secret").touch(0o600)
    path.write_text(SECRET)
    config, tokens = configure_worker(None, {f"{WORKER}_FILE": str(path)}), []
    for text in (SECRET[:50], pack("worker", name="other", token="o" * 16), pack("worker", token="n" * 16)):
        path.write_text(text)
        tokens.append(config.current_token().decode())
    assert tokens == [TOKEN, TOKEN, "n" * 16]


@pytest.mark.parametrize(
    "prepare", [lambda path: path.symlink_to(path.parent), lambda path: (path.mkdir(), path.chmod(0o777))]
)
def test_a_directory_that_another_user_could_control_is_refused(tmp_path, prepare):
    prepare(tmp_path / f"fencepost-{os.geteuid()}")
    with pytest.raises(Unfit, match="is a link, or another user owns it or can write to it"):
        configure_worker(None, {WORKER: SECRET})


@pytest.mark.parametrize("has_file", [False, True])
def test_variables_override_a_file_which_precedes_the_secret(tmp_path, has_file):
    (tmp_path / "token").touch(0o600)
    (tmp_path / "token").write_text("t" * 16)
    (file := tmp_path / "worker.toml").write_text(
        f'name = "filed"\nslots = 1\npools = ["a"]\ndata_dir = "data"\nadmission_urls = ["{URL}"]\n'
        'credential = "token"\ntiming.termination_grace_s = 5\n'
    )
    environ = {WORKER: SECRET, "FENCEPOST_SLOTS": "3", "FENCEPOST_POOLS": "b, c", "FENCEPOST_TERMINATION_GRACE": "2m"}
    config = configure_worker(file if has_file else None, environ | {"FENCEPOST_DATA_DIR": str(tmp_path / "x/y")})
    assert (config.slots.total, config.pools, config.timing.termination_grace_s) == (3, {"b", "c"}, 120)
    assert (config.name, config.data_dir) == (
        ("filed", tmp_path / "x/y") if has_file else ("shop", tmp_path / "x/y/shop-6a33f70b")
    )
    assert config.data_dir.is_dir()


def test_a_ca_file_contributes_only_its_certificates():
    certificate = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"
    key = certificate.replace("CERTIFICATE", "PRIVATE KEY")
    assert only_certificates(f"# ours\n{certificate}{key}{certificate}") == certificate * 2


def test_a_client_never_chooses_between_two_clusters():
    with pytest.raises(InputError, match="both FENCEPOST_CONFIG and FENCEPOST_CLIENT_SECRET are set"):
        find_client_source({CLIENT: pack("client"), "FENCEPOST_CONFIG": "app.toml"})
    assert find_client_source({CLIENT: "", "FENCEPOST_CONFIG": "app.toml"}) == Path("app.toml")
    with pytest.raises(InputError, match="FENCEPOST_CLIENT_SECRET is empty"):
        load_client(find_client_source({CLIENT: ""}))


def test_the_cli_prefers_its_option_to_the_secret_and_prints_no_misplaced_one(tmp_path, monkeypatch, capsys):
    with ScriptedVoter(*[responds_json(200, {"run_id": "r1"})] * 2) as voter:
        secret = ClientSecret(name="app", urls=(voter.url,), token=TOKEN).encode()
        monkeypatch.setenv(CLIENT, secret)
        assert main(["trigger", "demo/close"]) == 0
        assert main(["trigger", "demo/close", "--config", write_operator_config(tmp_path, voter.url)]) == 0
    assert [TOKEN in each.headers["authorization"] for each in voter.requests] == [True, False]
    for command in ("status", "worker"):
        assert main([command, "--config", secret]) == 2
        assert "is itself a secret (not shown)" in capsys.readouterr().err


@pytest.mark.parametrize("client", [fencepost.Client, fencepost.AsyncClient])
def test_the_clients_read_the_environment(client, monkeypatch):
    with pytest.raises(fencepost.ConfigError, match="FENCEPOST_CLIENT_SECRET is not set"):
        client.from_env()
    monkeypatch.setenv(CLIENT, SECRET)
    with pytest.raises(fencepost.ConfigError, match="holds a worker secret"):
        client.from_env()
    monkeypatch.setenv(CLIENT, pack("client"))
    assert URL in repr(client.from_env())


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("join", "give either DIR"),
        ("join folder --print-secret", "give either DIR"),
        ("join folder --secret-manifest shop", "give either DIR"),
        ("join --secret-manifest shop_worker", "cannot name a Kubernetes Secret"),
        ("join --secret-manifest=", "cannot name a Kubernetes Secret"),
        ("join --print-secret --start", "they need DIR"),
        ("join folder --url https://jobs.example.org", "--url and --ca need --print-secret"),
    ],
)
def test_join_checks_its_options_before_it_reads_the_invitation(words, message, capsys):
    assert main(words.split()) == 2
    assert message in capsys.readouterr().err


@pytest.mark.host
def test_systemd_does_not_clean_up_the_files_of_a_running_worker(tmp_path):
    files = [configure_worker(None, {WORKER: SECRET}).data_dir / "lock", tmp_path / "other"]
    for each in files:
        each.touch()
    subprocess.run(["systemd-tmpfiles", "--clean", "-"], input=f"d {tmp_path} - - - 0", text=True, check=True)
    assert [each.exists() for each in files] == [True, False]


@pytest.mark.parametrize("words", [[], ["worker"], ["status"], ["doctor", "--config"]])
def test_a_secret_among_the_arguments_is_not_printed(words, capsys):
    assert main([*words, SECRET]) == 2
    assert SECRET[17:30] not in capsys.readouterr().err


def test_doctor_checks_the_secrets_and_creates_nothing(tmp_path, monkeypatch, capsys):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        monkeypatch.setenv(WORKER, pack("worker", urls=[url := f"http://127.0.0.1:{closed.getsockname()[1]}"]))
        monkeypatch.setenv(CLIENT, pack("client")[:-5])
        assert main(["doctor", "--json"]) == 1
    worker, client = json.loads(capsys.readouterr().out)
    assert (worker["about"], worker["verdict"], f"refused at {url}" in worker["says"]) == (WORKER, "wrong", True)
    assert f"{CLIENT} is truncated" in client["says"]
    assert not [*tmp_path.iterdir()]
