"""A worker that is set up beside a voter, and registered by it later."""

import asyncio
import hashlib
import json
import shutil
import time

import pytest

from fencepost.client.messages import Response
from fencepost.config import packaged
from fencepost.config.files import load_node, load_worker
from fencepost.doctor import collect
from fencepost.doctor.checks import evaluate
from fencepost.doctor.facts import Probe
from fencepost.main import main
from fencepost.process.voter import local_worker
from fencepost.provisioning.local_worker import FILE_NAME, read_pending
from tests.support.processes import ROOT

ADD, JOIN = "/v1/credentials/add", "/v1/join"


@pytest.fixture
def voter(tmp_path, monkeypatch):
    monkeypatch.setattr(local_worker, "RETRY_S", 0)
    assert main(["init", str(tmp_path / "c"), "--voters=1", "--local-worker=web"]) == 0
    return load_node(tmp_path / "c" / "node1.toml")


async def register(voter, *statuses):
    """Answer the voter's changes with these statuses, repeating the last; return its paths and bodies."""
    sent, left = [], list(statuses)

    async def send(_token, change):
        sent.append((change.path, json.loads(change.body)))
        status = left.pop(0) if len(left) > 1 else left[0]
        return Response(status, {}, b'{"code": "credential_exists", "detail": "exists"}' if status == 409 else b"{}")

    await local_worker.register_local_worker(voter, send)
    return sent


async def test_the_workers_token_is_registered_once_there_is_an_owner(voter, tmp_path):
    worker = load_worker(tmp_path / "c-worker" / "worker.toml")
    sent = await register(voter, 503, 503, 200, 401, 503, 200)
    assert [path for path, _ in sent] == [ADD] * 3 + [JOIN] * 3
    assert (sent[0][1]["name"], sent[0][1]["pools"]) == ("web", ["default"])
    assert sent[-1][1]["digest"] == hashlib.sha256(worker.token).hexdigest()
    assert await register(voter, 200) == []
    assert [each.role for each, _ in voter.principals] == ["operator", "recovery"]


def test_init_and_prepare_name_the_packaged_services(tmp_path, monkeypatch, capsys):
    folder = tmp_path / "fencepost"
    monkeypatch.setattr(packaged, "STATE_DIRECTORIES", {"runner": folder, "worker": tmp_path / "fencepost-worker"})
    monkeypatch.setattr(packaged, "UNIT_DIRECTORY", ROOT / "deploy" / "systemd")
    assert main(["init", str(folder), *(f"--host=node{i}=127.0.0.{i}" for i in (1, 2, 3)), "--local-worker=web"]) == 0
    assert capsys.readouterr().out.splitlines()[1:] == [
        "next: systemctl enable --now fencepost-runner@node1; systemctl enable --now fencepost-worker",
        "then invite the other voters; the first election needs all of them:",
        f"  fencepost voter invite node2 | ssh 127.0.0.2 fencepost join {folder} --local-worker worker2 --start",
        f"  fencepost voter invite node3 | ssh 127.0.0.3 fencepost join {folder} --local-worker worker3 --start",
    ]
    shutil.rmtree(folder / "data" / "node3")
    assert main(["voter", "prepare", "--config", str(folder / "node3.toml"), "--generation=1"]) == 0
    assert "  systemctl enable --now fencepost-runner@node3\n" in capsys.readouterr().out


def test_init_does_not_chain_commands_that_stay_in_the_foreground(tmp_path, capsys):
    assert main(["init", str(tmp_path / "c"), "--voters=1", "--local-worker=web"]) == 0
    assert capsys.readouterr().out.splitlines()[1:] == [
        "next: run each of these in its own terminal:",
        f"  fencepost runner --config {tmp_path / 'c' / 'node1.toml'}",
        f"  fencepost worker --config {tmp_path / 'c-worker' / 'worker.toml'}",
    ]


async def test_a_registration_continues_after_a_restart(voter):
    assert [path for path, _ in await register(voter, 409, 200)] == [ADD, JOIN]


async def test_another_credential_of_that_name_is_left_alone(voter):
    assert {path for path, _ in (await register(voter, 409, 401))[1:]} == {JOIN}
    assert read_pending(voter.data_dir) is None
    assert await register(voter, 200) == []


@pytest.fixture
def doctor(tmp_path, monkeypatch):
    """Return a function that lists the findings about registration and credentials while all voters answer 401."""
    monkeypatch.setattr(
        collect, "probe_all", lambda urls, *_: dict.fromkeys(urls, Probe(outcome="answered", status=401))
    )

    def run():
        paths = [tmp_path / "c" / "node1.toml", tmp_path / "c-worker"]
        found = evaluate(collect.collect_facts(paths, collect.Clocks(time.time, time.monotonic)))
        return [
            (each.verdict, each.says)
            for each in found
            if each.check == "local_worker" or (each.about == "worker.toml" and each.check in {"credentials", "voters"})
        ]

    return run


def test_doctor_explains_an_unregistered_worker_until_it_is_replaced(voter, doctor, tmp_path):
    ((verdict, text),) = doctor()
    assert (verdict, text.partition(":")[0]) == ("note", "the worker web is not registered yet")
    asyncio.run(register(voter, 409, 401))
    ((verdict, text),) = doctor()
    assert verdict == "wrong"
    assert "web could not be registered (another credential has its name)" in text
    assert f"`fencepost worker add NAME | fencepost join {tmp_path}/c-worker`" in text
    load_worker(tmp_path / "c-worker" / "worker.toml").credential.write_text("a" * 64 + "\n")
    assert not any("registered" in text for _, text in doctor())


def test_doctor_reports_an_unreadable_request(voter, doctor):
    (voter.data_dir / FILE_NAME).write_text("{")
    assert f"{FILE_NAME}: cannot be read; delete it" in doctor()[0][1]


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (["--local-worker=operator"], "another credential has this name"),
        (["--listen=0.0.0.0"], "--listen needs --host"),
        (["--start"], "--start needs systemd and the Debian package"),
        (
            ["--local-worker=w", "--cluster-id=0198c0de-0000-7000-8000-000000000000"],
            "the next step is `fencepost restore`",
        ),
    ],
)
def test_init_refuses_unusable_host_options_before_writing(tmp_path, capsys, options, message):
    assert main(["init", str(tmp_path / "c"), *options]) == 2
    assert message in capsys.readouterr().err
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    ("options", "bound"),
    [([], ["0.0.0.0", "10.0.0.2"]), (["--listen=::"], ["::", "::"]), (["--listen=10.1.1.1"], ["10.1.1.1", "10.0.0.2"])],
)
def test_init_advertises_a_host_name_without_binding_it(tmp_path, options, bound):
    assert main(["init", str(tmp_path / "c"), "--host=node1=one.example", "--host=node2=10.0.0.2", *options]) == 0
    nodes = [load_node(tmp_path / "c" / f"node{i}.toml") for i in (1, 2)]
    assert [each.listen.cluster.host for each in nodes] == [each.listen.admission.host for each in nodes] == bound
    assert nodes[1].voters["node1"] == "https://one.example:7101"


@pytest.mark.parametrize(
    ("options", "endings"),
    [
        ([], ["", ""]),
        (["--local-worker=worker3"], [" --local-worker worker2", " --local-worker worker4"]),
        (["--local-worker=web", "--workers=2"], [" --local-worker worker3", " --local-worker worker4"]),
    ],
)
def test_init_suggests_unused_worker_names_for_the_other_hosts(tmp_path, capsys, options, endings):
    folder = tmp_path / "c"
    assert main(["init", str(folder), *(f"--host=node{i}=127.0.0.{i}" for i in (1, 2, 3)), *options]) == 0
    assert [line.partition(f"join {folder}")[2] for line in capsys.readouterr().out.splitlines()[-2:]] == endings
