"""Host names on stock Debian, where /etc/hosts maps a host's own name to 127.0.1.1."""

import asyncio
import socket
import time
from dataclasses import replace

import pytest
from aiohttp import web

from fencepost.config.files import load_node
from fencepost.doctor import collect, host
from fencepost.doctor.checks import evaluate
from fencepost.doctor.facts import Probe
from fencepost.main import main
from fencepost.models.status.consoles import ConsoleForm
from fencepost.process.certificates import load_voter_tls
from fencepost.process.dev.local_processes import local_voter_names
from fencepost.process.voter.console_probe import probe_console, probe_context


@pytest.fixture
def folder(tmp_path, monkeypatch):
    """A cluster of host names. Only `one` resolves, and every probe is refused without being sent."""
    real = socket.getaddrinfo

    def resolve(name, *args, **options):
        return real({"one": "127.0.1.1"}.get(name, name), *args, **options, flags=socket.AI_NUMERICHOST)

    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    monkeypatch.setattr(host, "port_state", lambda _: "free")
    monkeypatch.setattr(collect, "probe_all", lambda urls, *_: dict.fromkeys(urls, Probe(outcome="refused")))
    assert main(["init", str(tmp_path / "c"), "--host=node1=one", "--host=node2=two", "--host=node3=three"]) == 0
    return tmp_path / "c"


def report(file):
    (facts,) = collect.collect_facts([file], collect.Clocks(lambda: 1_900_000_000, lambda: 0))
    return "\n".join(f"{each.verdict} {each.says}" for each in evaluate([replace(facts, stopped=True)]))


def test_doctor_names_a_listener_that_resolves_to_loopback(folder):
    file = folder / "node1.toml"
    assert "127.0.1.1" not in report(file)
    assert "node2 is not running" in report(file)
    file.write_text(file.read_text().replace("0.0.0.0:", "one:"))  # as earlier releases wrote it
    assert load_node(file).listen.cluster.host == "one"
    text = report(file)
    assert "wrong node1 listens on one, which this host resolves to 127.0.1.1, so other hosts cannot connect" in text
    assert "node2 refuses connections at https://two:7102: it is stopped, or listens only on loopback" in text
    assert "node2 is not running" not in text


def test_voters_that_await_other_hosts_are_neither_checked_nor_started_here(folder):
    assert "note two is not an address of this host" in report(folder / "node2.toml")
    assert local_voter_names(folder) == ["node1"]


def test_a_voter_behind_nat_is_local(folder):
    for name in ("node1", "node3"):
        (folder / f"{name}.toml").unlink()
    assert "not an address of this host" not in report(folder / "node2.toml")
    assert local_voter_names(folder) == ["node2"]


@pytest.mark.parametrize("is_own", [True, False])
async def test_doctor_distinguishes_a_wrong_advertised_address_from_a_taken_port(tmp_path, monkeypatch, is_own):
    async def status(_):
        return web.json_response({"name": "node1"})

    monkeypatch.setattr(host, "port_state", lambda _: "taken")
    monkeypatch.setattr(collect, "probe_all", lambda urls, *_: dict.fromkeys(urls, Probe(outcome="silent")))
    listener = socket.create_server(("127.0.0.1", 0))
    port = listener.getsockname()[1]
    for name in ("own", "other"):
        options = ["--voters=1", "--host=node1=127.0.0.9", "--listen=0.0.0.0"]
        assert await asyncio.to_thread(main, ["init", str(tmp_path / name), *options]) == 0
    file = tmp_path / "own" / "node1.toml"
    file.write_text(file.read_text().replace(":7101", f":{port}"))
    served = load_node(file if is_own else tmp_path / "other" / "node1.toml")
    tls = await load_voter_tls(served, lambda: int(time.time() * 1000))
    server = web.ServerRunner(web.Server(status))
    await server.setup()
    try:
        await web.SockSite(server, listener, ssl_context=tls.contexts.for_voters).start()
        facts = await asyncio.to_thread(collect.collect_facts, [file], collect.Clocks(time.time, lambda: 0))
    finally:
        await server.cleanup()
    (finding,) = (each for each in evaluate(facts) if each.check == "ports")
    wrong_address = f"responds on 0.0.0.0:{port}, but not at its advertised address https://127.0.0.9:{port}"
    assert finding.verdict == "wrong"
    assert (wrong_address in finding.says, "is in use" in finding.says) == (is_own, not is_own)


@pytest.fixture
def ipv6_names(monkeypatch):
    """Resolve every name to ::1 alone."""
    monkeypatch.setattr(socket, "getaddrinfo", lambda _, port, *_a, **_k: [(socket.AF_INET6, 1, 6, "", ("::1", port))])


@pytest.mark.usefixtures("ipv6_names")
@pytest.mark.parametrize("listen", ["0.0.0.0", "[::]"])
def test_doctor_names_a_host_that_has_only_ipv6_addresses(folder, listen):
    file = folder / "node1.toml"
    file.write_text(file.read_text().replace("0.0.0.0:", f"{listen}:"))
    (facts,) = collect.collect_facts([file], collect.Clocks(lambda: 1_900_000_000, lambda: 0))
    text = "\n".join(each.says for each in evaluate([replace(facts, answers_only_locally=True)]))
    is_cause = listen == "0.0.0.0"
    assert ("but one has only IPv6 addresses, so nothing can connect: replace 0.0.0.0 with [::]" in text) == is_cause
    assert ("although two has only IPv6 addresses" in text) == is_cause
    assert ("check DNS" in text) != is_cause


@pytest.mark.usefixtures("ipv6_names")
def test_a_console_that_listens_on_ipv4_under_such_a_name_is_reported_with_the_cause():
    with socket.create_server(("127.0.0.1", 0)) as console, socket.socket(socket.AF_INET6) as reserved:
        port = console.getsockname()[1]
        reserved.bind(("::1", port))
        found = probe_console(ConsoleForm("node1", f"https://one:{port}"), probe_context(None), 0)
    assert found.problem.startswith("connection refused; its host has only IPv6 addresses")
