"""The commands that a new user tries first find the local cluster, and their errors name the right fix."""

import json
import os
import socket
import ssl
import threading
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from secrets import token_hex

import pytest

from fencepost.client.sync import RetryPolicy
from fencepost.commands.join import redeem_invitation
from fencepost.config.invitation import Invitation
from fencepost.config.layout import NAMES_FILE
from fencepost.errors import Failure
from fencepost.main import main
from fencepost.tls.authority import Authority
from tests.support.processes import free_base_port
from tests.support.scripted_voter import KEY, ScriptedVoter, closed_url, responds_json, write_operator_config


def new_ca(name: str) -> tuple[bytes, bytes]:
    """Return a self-signed certificate and its key."""
    return Authority.create(name, now_ms=time.time_ns() // 1_000_000)


@pytest.fixture
def self_signed_url(tmp_path: Path) -> Iterator[str]:
    """Serve one TLS handshake with a self-signed certificate."""
    (tmp_path / "console.pem").write_bytes(b"".join(new_ca("console")))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "console.pem")

    def handshake() -> None:
        with suppress(OSError):
            context.wrap_socket(listener.accept()[0], server_side=True).close()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=handshake)
        thread.start()
        yield f"https://127.0.0.1:{listener.getsockname()[1]}"
        listener.shutdown(socket.SHUT_RDWR)
        thread.join()


@pytest.mark.parametrize("command", ["status", "doctor"])
def test_a_client_that_does_not_trust_a_console_is_pointed_to_the_ca_option(
    command: str, self_signed_url: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main([command, "--config", write_operator_config(tmp_path, self_signed_url)]) == 1
    printed = "".join(capsys.readouterr())
    assert 'set tls = { ca = "FILE" }' in printed
    assert "`fencepost credential issue --ca FILE`" in printed
    assert "fencepost init" not in printed


def test_a_host_that_joins_another_cluster_is_pointed_to_the_cluster_ca(self_signed_url: str, tmp_path: Path) -> None:
    urls, ca = [self_signed_url], new_ca("cluster")[0].decode()
    invitation = Invitation(
        name="vera", role="viewer", secret="s" * 64, admission_urls=urls, management_urls=urls, ca=ca
    )
    retry = RetryPolicy(mono_s=lambda: 0.0, sleep=lambda _: None)
    with pytest.raises(Failure, match=r"need the ca\.pem from the same `fencepost init`"):
        redeem_invitation(tmp_path / "vera", invitation, retry, lambda: KEY, token_hex)


@pytest.fixture
def local_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Path:
    """Create a stopped cluster in `.fencepost` of the working directory, and an installed client configuration."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "etc").mkdir()
    write_operator_config(tmp_path / "etc", closed_url())
    monkeypatch.setattr("fencepost.commands.doctor.ETC", (tmp_path / "etc",))
    assert main(["init", ".fencepost", "--voters", "1", "--base-port", str(free_base_port(1))]) == 0
    capsys.readouterr()
    return Path(".fencepost")


def test_doctor_prefers_the_variable_then_the_local_folder_then_the_installed_one(
    local_folder: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def examined() -> set[str]:
        main(["doctor", "--json"])
        return {each["about"] for each in json.loads(capsys.readouterr().out)}

    assert examined() >= {"node1.toml", "worker.toml", "operator.toml"}
    with monkeypatch.context() as patch:
        patch.setenv("FENCEPOST_CONFIG", "etc/operator.toml")
        assert examined() == {"operator.toml"}
    local_folder.rename("moved")
    assert examined() == {"operator.toml"}


@pytest.mark.parametrize("name", ["node1.toml", "worker.toml", "operator.toml", "recovery.toml"])
def test_doctor_refuses_a_local_folder_in_which_any_file_names_another_host(
    name: str, local_folder: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = local_folder / name
    file.write_text(file.read_text().replace("//127.0.0.1", "//localhost"))  # only the literal address is trusted
    assert main(["doctor"]) == 2
    error = capsys.readouterr().err
    assert f"{file} belongs to another user or refers to another host" in error
    assert error.endswith("pass --config .fencepost\n")


def test_doctor_refuses_the_local_folder_of_another_user(local_folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: local_folder.stat().st_uid + 1)
    assert main(["doctor"]) == 2


def test_doctor_reports_an_invalid_file_in_the_local_folder(
    local_folder: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (local_folder / "worker.toml").write_text("[")
    assert main(["doctor", "--json"]) == 1
    findings = json.loads(capsys.readouterr().out)
    assert [each["verdict"] for each in findings if each["about"] == "worker.toml"] == ["wrong"]


def test_why_without_occurrences_points_to_the_runs_of_the_schedule(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with ScriptedVoter(*[responds_json(200, [])] * 3) as voter:
        config = ["--config", write_operator_config(tmp_path, voter.url)]
        assert main(["why", "shop/export", "--json", *config]) == 0
        assert json.loads(capsys.readouterr().out) == []
        assert main(["why", "shop/export", *config]) == 0
        text, suggested, _ = capsys.readouterr().out.split("`")
        assert text == "no occurrences in this range; for manual triggers, see "
        assert suggested == "fencepost runs --schedule shop/export"
        assert main([*suggested.split()[1:], *config]) == 0


@pytest.mark.parametrize("words", [["runs"], ["trigger", "shop/export"], ["backup", "--into", "backups"]])
@pytest.mark.parametrize(
    ("name", "was_followed", "is_dev"), [(".fencepost", False, True), ("data", True, True), ("cluster", False, False)]
)
def test_a_stopped_dev_cluster_is_to_be_started_rather_than_restored(
    words: list[str],
    name: str,
    was_followed: bool,
    is_dev: bool,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.chdir(tmp_path)
    folder = tmp_path / name
    folder.mkdir()
    if was_followed:  # as after `dev --data`
        (folder / NAMES_FILE).touch()
    assert main([*words, "--config", write_operator_config(folder, closed_url())]) == 1
    error = capsys.readouterr().err
    assert "cannot connect to any voter" in error
    assert ("`fencepost dev` or `fencepost up` has stopped, start it again" in error) == is_dev
    assert ("run this on a host with a running voter" in error) != is_dev
    assert "disaster-recovery" not in error

    (folder / "credentials").mkdir(exist_ok=True)
    (folder / "credentials" / "cluster.token").touch()  # as on a voter's host
    assert main([*words, "--config", write_operator_config(folder, closed_url())]) == 1
    assert ("disaster-recovery" in capsys.readouterr().err) != is_dev
