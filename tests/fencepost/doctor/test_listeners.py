"""Host names on stock Debian, where /etc/hosts maps a host's own name to 127.0.1.1."""

import socket
from dataclasses import replace

import pytest

from fencepost.config.files import load_node
from fencepost.doctor import collect, host
from fencepost.doctor.checks import evaluate
from fencepost.doctor.facts import Probe
from fencepost.main import main
from fencepost.process import one_machine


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
    assert one_machine._local_voter_names(folder) == ["node1"]


def test_a_voter_behind_nat_is_local(folder):
    for name in ("node1", "node3"):
        (folder / f"{name}.toml").unlink()
    assert "not an address of this host" not in report(folder / "node2.toml")
    assert one_machine._local_voter_names(folder) == ["node2"]
