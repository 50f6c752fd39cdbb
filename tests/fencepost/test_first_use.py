"""The commands that a new user tries first find the local cluster, and their errors name the right fix."""

import socket
import ssl
import threading
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from secrets import token_hex

import pytest

from fencepost.cli.join import redeem_invitation
from fencepost.client.sync import RetryPolicy
from fencepost.config.invitation import Invitation
from fencepost.errors import Failure
from fencepost.main import main
from fencepost.tls.authority import Authority
from tests.rigs.scripted_voter import KEY, write_operator_config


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
