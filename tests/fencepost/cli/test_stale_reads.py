"""Commands try every voter, and use a stale response only if the caller allows it."""

import json
from types import SimpleNamespace

import pytest

from fencepost.cli import remote
from fencepost.client.sync import RetryPolicy
from fencepost.main import main
from fencepost.models.runs import ShowForm
from tests.support.scripted_voter import ScriptedVoter, problem, responds, responds_json, write_operator_config

RUN_ID = "019ca6b1-dc00-8d52-b3d3-4cbeaccb96c4"
ROUNDS = 40
"""More than fit into the 10 s for which a stale read is repeated."""
READS = [
    "runs",
    "schedules",
    "jobs",
    "job show shop/order-1",
    "events",
    "unknown",
    "deliveries",
    "endpoints",
    "notify list",
    f"show {RUN_ID}",
    "show shop/close",
    "why shop/close --from 1h",
    "next shop/close",
    "logs shop/close",
]


@pytest.fixture(autouse=True)
def delays(monkeypatch):
    delays = []
    clock = SimpleNamespace(sleep=delays.append, monotonic=lambda: sum(delays), time_ns=remote.time.time_ns)
    monkeypatch.setattr(remote, "time", clock)
    monkeypatch.setattr(remote, "RetryPolicy", RetryPolicy)
    return delays


def stale(content, index=40):
    return responds_json(200, content, Fencepost_Stale=str(index))


def run(tmp_path, words, *voters):
    return main([*words.split(), "--config", write_operator_config(tmp_path, *(each.url for each in voters))])


@pytest.mark.parametrize("words", READS)
def test_a_read_fails_if_every_voter_is_stale(tmp_path, capsys, delays, words):
    with ScriptedVoter(*[stale([])] * ROUNDS) as voter:
        assert run(tmp_path, f"{words} --json", voter) == 1
    out, err = capsys.readouterr()
    assert out == ""
    assert f"{voter.url} cannot reach an owner" in err
    assert "--allow-stale" in err
    assert 9 < sum(delays) <= 10


@pytest.mark.parametrize("option", ["", "--allow-stale"])
@pytest.mark.parametrize("first", [stale(["old"]), problem(409, "not_done", Fencepost_Stale="40")])
def test_a_later_voter_with_an_owner_is_preferred(tmp_path, capsys, option, first):
    with ScriptedVoter(first) as isolated, ScriptedVoter(responds_json(200, ["new"])) as healthy:
        assert run(tmp_path, f"jobs --json {option}", isolated, healthy) == 0
    out, err = capsys.readouterr()
    assert (json.loads(out), err) == (["new"], "")


def test_a_read_waits_for_an_election(tmp_path, capsys):
    with ScriptedVoter(stale(["old"]), stale(["old"]), responds_json(200, ["new"])) as voter:
        assert run(tmp_path, "jobs --json", voter) == 0
    assert json.loads(capsys.readouterr().out) == ["new"]


def test_allow_stale_shows_the_most_recent_state_at_once_with_a_warning(tmp_path, capsys, delays):
    with (
        ScriptedVoter(stale(["old"], 9)) as first,
        ScriptedVoter(stale(["newest"], 41)) as second,
        ScriptedVoter(stale(["older"], 40)) as third,
    ):
        assert run(tmp_path, "jobs --json --allow-stale", first, second, third) == 0
    out, err = capsys.readouterr()
    assert (json.loads(out), delays) == (["newest"], [])
    assert "stale" in err
    assert "applied index 41" in err


def test_a_stale_voter_does_not_hide_that_the_others_reject_the_credential(tmp_path, capsys):
    with ScriptedVoter(*[stale([])] * ROUNDS) as isolated, ScriptedVoter(*[problem(401, "not_done")] * ROUNDS) as other:
        assert run(tmp_path, "jobs", isolated, other) == 1
    assert "invalid, expired or revoked" in capsys.readouterr().err


@pytest.mark.parametrize("options", ["--prune", "--prune --dry-run", "--dry-run"])
def test_apply_decides_nothing_from_stale_data(tmp_path, capsys, options):
    file = tmp_path / "jobs.toml"
    file.write_text('[[schedule]]\nnamespace = "a"\nname = "b"\nevery = "1h"\ncommand = { argv = ["true"] }\n')
    with ScriptedVoter(*[stale([])] * ROUNDS) as voter:
        assert run(tmp_path, f"apply -f {file} {options}", voter) == 1
    out, err = capsys.readouterr()
    assert (out, "cannot reach an owner" in err, "--allow-stale" in err) == ("", True, False)
    assert [each.line for each in voter.requests if each.line.startswith("POST") and "dry_run" not in each.line] == []


def test_a_stale_response_does_not_resolve_a_short_id_for_a_change(tmp_path):
    with ScriptedVoter(*[responds(ShowForm, {"run_id": RUN_ID}, Fencepost_Stale="40")] * ROUNDS) as voter:
        assert run(tmp_path, f"cancel {RUN_ID[-8:]}", voter) == 1
    assert {each.line.split()[0] for each in voter.requests} == {"GET"}
