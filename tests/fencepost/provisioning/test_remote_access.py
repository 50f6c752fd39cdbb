"""Remote access: its files, the console's certificate, and the voters' checks of a console."""

import socket
import ssl
import threading
from contextlib import contextmanager
from dataclasses import replace
from datetime import timedelta
from http.server import BaseHTTPRequestHandler
from socketserver import TCPServer

import pytest
import structlog

from fencepost.config.console_file import load_console
from fencepost.config.files import load_node
from fencepost.console.access.guard import rejection_reason
from fencepost.errors import Failure
from fencepost.main import main
from fencepost.models.status.consoles import ConsoleForm
from fencepost.process.voter.console_probe import probe_console, probe_context
from fencepost.process.voter.console_watch import ConsoleWatch
from fencepost.provisioning.console_certificate import renew_if_due
from fencepost.provisioning.remote_access import follow_voter
from fencepost.tls.certificate_files import CertificateFiles
from tests.support.certificates import ClusterCA, complete_handshake, now_ms

DAY_MS = 86_400_000


def init(tmp_path, *options):
    """Create a cluster of one voter, and return the files of the voter and the console."""
    assert main(["init", str(tmp_path / "c"), "--voters=1", *options]) == 0
    return tmp_path / "c/node1.toml", tmp_path / "c/console.toml"


def enable(voter):
    return main(["voter", "enable-remote-access", "--config", str(voter)])


@contextmanager
def https_server(tmp_path, pem, status=200):
    """Answer one request, and yield the server's address."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response_only(status)
            self.end_headers()

    (path := tmp_path / "server.pem").write_bytes(pem)
    with TCPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = CertificateFiles(path, path).context.wrap_socket(server.socket, server_side=True)
        thread = threading.Thread(target=server.handle_request, daemon=True)
        thread.start()
        yield server.server_address
        thread.join()


def test_it_is_off_until_enabled_and_then_keeps_other_settings(tmp_path):
    voter, console = init(tmp_path, "--host=node1=10.0.0.1")
    assert (load_node(voter).remote_access, load_node(voter).link_url) == (None, None)
    assert (load_console(console).local_url, load_console(console).api) == ("http://127.0.0.1:7501", False)
    console.write_text(console.read_text() + 'stage = "live"  # mine\n')

    assert enable(voter) == 0
    assert load_console(console).local_url == load_node(voter).link_url == "https://10.0.0.1:7501"
    assert load_console(console).api
    assert str(load_node(voter).listen.management) == "127.0.0.1:7301"
    assert 'stage = "live"  # mine\n' in console.read_text()
    before = voter.read_text(), console.read_text()
    assert enable(voter) == 0
    assert (voter.read_text(), console.read_text()) == before


def test_it_is_refused_without_tls_or_behind_a_proxy(tmp_path, capsys):
    assert main(["init", str(tmp_path / "c"), "--remote-access"]) == 2
    voter, console = init(tmp_path)
    assert enable(voter) == 2
    console.write_text(console.read_text() + 'url = "https://jobs.example.org"\n')
    assert enable(voter) == 2
    errors = capsys.readouterr().err
    assert all(each in errors for each in ("needs --host", "has no [tls]", "behind a reverse proxy"))
    assert load_node(voter).remote_access is None


def test_your_own_certificate_is_watched_and_never_replaced(tmp_path):
    voter, console = init(tmp_path, "--host=node1=10.0.0.1", "--remote-access")
    (own := voter.with_name("own.pem")).write_bytes(pem := ClusterCA().issue_pem("site"))
    with pytest.raises(Failure, match="is left alone"):
        renew_if_due(load_node(voter), own, now_ms())
    console.write_text(edited := console.read_text().replace("console/issued.pem", "own.pem"))
    follow_voter(voter, pytest.fail)
    assert enable(voter) == 0
    assert (own.read_bytes(), console.read_text()) == (pem, edited)
    assert (load_node(voter).remote_access.port, load_node(voter).remote_access.certificate) == (7501, None)


def test_the_console_moves_with_its_voter_but_cannot_hold_it_up(tmp_path):
    voter, console = init(tmp_path, "--host=node1=10.0.0.1", "--remote-access")
    voter.write_text(voter.read_text().replace("10.0.0.1", "10.0.0.4"))
    follow_voter(voter, pytest.fail)
    assert load_console(console).local_url == "https://10.0.0.4:7501"
    console.write_text("damaged")
    follow_voter(voter, (warnings := []).append)
    assert "the console is not set up" in warnings[0]


def test_the_certificate_is_renewed_when_old_damaged_or_for_another_name_or_ca(tmp_path):
    file, console = init(tmp_path, "--host=node1=host1", "--remote-access")
    voter, served, other = load_node(file), load_console(console).tls, ClusterCA()
    path = voter.remote_access.certificate
    assert [renew_if_due(voter, path, now_ms() + days * DAY_MS) for days in (120, 123, 124)] == [False, True, False]
    assert renew_if_due(voter, path, now_ms()), "after a clock was corrected"
    for length in (0, 100, -100):
        path.write_bytes(path.read_bytes()[:length])
        assert renew_if_due(voter, path, now_ms())
    voter = replace(voter, console_url="https://jobs.example.org", balancer_url="https://lb.example.org:7200")
    assert renew_if_due(voter, path, now_ms())
    assert renew_if_due(
        replace(voter, tls=replace(voter.tls, ca=other.ca + voter.tls.ca, key=other.key)), path, now_ms()
    )

    served.reload(structlog.get_logger())
    hosts = ("host1:7501", "jobs.example.org", "lb.example.org", "other.example.org")
    assert [rejection_reason("GET", {"Host": each}, None, served.names) is None for each in hosts] == [
        True,
        True,
        True,
        False,
    ]


def test_a_consoles_certificate_is_accepted_as_neither_a_voters_nor_a_workers(tmp_path):
    ca = ClusterCA()
    voter, worker, console = ca.contexts("node1"), ca.contexts("worker1", "worker"), ca.contexts("node1", "console")
    complete_handshake(worker.client, voter.for_workers, "127.0.0.1")
    for listener in (voter.for_voters, voter.for_workers):
        with pytest.raises(ssl.SSLError, match="certificate purpose"):
            complete_handshake(console.client, listener, "127.0.0.1")
    for client in (voter.client, worker.client, worker.anonymous_client):
        with pytest.raises(ssl.SSLError, match="belongs to a console"):
            complete_handshake(client, console.for_workers, "127.0.0.1")
    with (
        https_server(tmp_path, ca.issue_pem("node1", "console")) as address,
        socket.create_connection(address) as plain,
        pytest.raises(ssl.SSLError, match="belongs to a console"),
    ):
        worker.client.wrap_socket(plain, server_hostname="127.0.0.1")


@pytest.mark.parametrize(
    ("lifetime", "left", "status", "trusts", "problem", "is_expiring"),
    [
        (365, 62, 200, "issuer", None, False),
        (365, 58, 200, "issuer", None, True),
        (90, 29, 200, "any", None, False),  # certbot renews it now
        (90, 14, 200, "any", None, True),
        (90, -1, 200, "any", "has expired", True),
        (365, -1, 200, "issuer", "has expired", False),
        (365, 300, 200, "other", "is rejected", False),
        (365, 300, 503, "issuer", "/readyz returned 503", False),
    ],
)
def test_a_probe_finds_what_would_stop_an_application(tmp_path, lifetime, left, status, trusts, problem, is_expiring):
    ca = ClusterCA()
    pem = ca.issue_pem("node1", "console", later_ms=(left - lifetime) * DAY_MS, lifetime=timedelta(days=lifetime))
    trusted = {"issuer": ca.ca.decode(), "other": ClusterCA().ca.decode(), "any": None}[trusts]
    with https_server(tmp_path, pem, status) as (host, port):
        found = probe_console(ConsoleForm("node1", f"https://{host}:{port}"), probe_context(trusted), now_ms())
    assert (found.is_serving, found.is_expiring) == (problem is None, is_expiring)
    assert (problem or "") in (found.problem or "")


def test_a_console_is_down_only_after_two_failures_in_a_row(tmp_path):
    voter = load_node(init(tmp_path, "--host=node1=::1", "--remote-access")[0])
    watch, reported = ConsoleWatch(voter, voter.voters, now_ms), []
    for is_serving in (False, True, False, True, False, False, True):
        watch.record([ConsoleForm("node1", "https://[::1]:7501", is_serving=is_serving)])
        reported += [each.is_serving for each in watch.consoles()]
    assert reported == [None, True, True, True, True, False, True]
