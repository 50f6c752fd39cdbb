"""`apply --prune` against the real state machine: what each source and set deletes, and what a schedule keeps."""

import json

import pytest

from fencepost.cluster.errors import NotApplied, NotAppliedReason
from fencepost.cluster.http.auth import Principal
from fencepost.errors import InputError, Uncertain
from fencepost.runner.checkpoint.apply.deployment import pruning
from fencepost.runner.checkpoint.ops.schedule_ops import Prune
from fencepost.runner.checkpoint.tables import queries
from tests.support import management
from tests.support.deployments import Site, hourly, rule
from tests.support.management import TENANT
from tests.support.occurrences import at

KEEP = hourly("keep")
PAGER = rule("pager", namespace="*", run_in="demo")


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


@pytest.fixture
def shared(site):
    """A namespace with a definition of every source, and a second namespace."""
    site.send(KEEP)
    site.deploy(code=[hourly("code")], options="")
    site.deploy(code=[hourly("staging/code")], options="--force")
    site.deploy(code=[hourly("code-b")], options="--set b")
    site.deploy(file=[hourly("file"), rule("on-call"), PAGER], options="")
    site.deploy(file=[hourly("file-b"), rule("rule-b")], options="--set b")
    site.send(hourly("runtime"), source="client")
    site.send(hourly("unsourced"))
    return site


@pytest.mark.parametrize(
    ("sources", "options", "deleted"),
    [
        ({"code": [KEEP]}, "", {"code"}),
        ({"code": [KEEP]}, "--set b", {"code-b"}),
        ({"code": [KEEP]}, "--set c", set()),
        ({"code": [KEEP]}, "--namespace staging", {"code", "staging/code"}),
        ({"code": [hourly("staging/new")]}, "", {"staging/code"}),
        ({"code": []}, "--set b --namespace demo", {"code-b"}),
        ({"file": []}, "--set b --namespace demo", {"file-b", "rule-b"}),
        ({"file": [KEEP]}, "--set b", {"file-b", "rule-b"}),
        ({"file": [KEEP]}, "", {"file", "on-call", "pager"}),
        ({"code": [KEEP], "file": [rule("on-call")]}, "", {"code", "file", "pager"}),
        ({"code": [KEEP], "file": [hourly("other/new")]}, "", {"code"}),
        ({"file": [rule("all", namespace="*", run_in="demo")]}, "", set()),
    ],
)
def test_an_apply_prunes_only_its_own_as_its_dry_run_shows(shared, sources, options, deleted):
    before = shared.names()
    preview = shared.deploy(
        **sources, options=f"{options} --prune --dry-run", status=10 if deleted or "file" in sources else 0
    )
    assert shared.names() == before
    output = shared.deploy(**sources, options=f"{options} --prune --yes")
    assert before - shared.names() == deleted
    for text, prefix in ((preview, "would delete "), (output, "deleted: ")):
        listed = [line.removeprefix(prefix) for line in text.splitlines() if line.startswith(prefix)]
        assert {name.removeprefix("demo/") for name in listed} == deleted


def test_an_apply_does_not_prune_another_sets_schedule_that_has_the_target_of_a_new_one(site):
    site.deploy(code=[hourly("theirs", "report")], options="--set b")
    site.deploy(code=[hourly("ours", "report", cron="30 2 * * *")], options="--set a --prune --yes")
    assert site.names() == {"theirs", "ours"}


def test_a_restricted_credential_prunes_no_rule_that_it_could_not_apply(shared, monkeypatch):
    tasks_only = Principal("app", "operator", namespaces=frozenset({"demo"}), targets=("task:shop.*",))
    monkeypatch.setitem(management.TOKENS, tasks_only, b"application-token-1")
    task = {"namespace": "demo", "name": "task", "cron": "0 * * * *", "call": {"task": "shop.report"}}
    before, prune = shared.names(), {"source": "file", "set": "b", "prune": "true"}
    shared.send(hourly("file-b"), rule("rule-b"), PAGER, source="file", set="b")
    assert shared.send(task, **prune, principal=tasks_only)["code"] == "out_of_scope"
    assert shared.send(task | {"renamed_from": "file"}, principal=tasks_only)["code"] == "out_of_scope"
    assert shared.send(**prune, namespaces="staging", principal=TENANT)["status"] == 403
    assert shared.names() == before
    shared.send(task, rule("rule-b"), **prune, principal=TENANT)
    assert shared.send(task, **prune, principal=tasks_only)["schedules"]
    assert shared.names() == before - {"file-b"} | {"task"}


def test_a_definition_of_an_earlier_release_gets_the_source_that_applies_it(site):
    site.send(KEEP, hourly("declared"), hourly("forgotten"))  # without a source, as before 0.5.0
    site.deploy(code=[KEEP, hourly("declared")], options="--prune --dry-run")
    site.deploy(code=[KEEP, hourly("declared")])
    site.send(hourly("declared", "edited by an older client"))
    assert "another source or none" in site.deploy(code=[KEEP, hourly("copy", "forgotten")], status=1)
    site.deploy(code=[KEEP])
    assert site.names() == {"keep", "forgotten"}
    assert [row.get("source") for row in json.loads(site.cli("schedules --json"))] == [None, "code"]


def test_a_schedule_moves_to_the_set_that_applied_it_last(site):
    site.deploy(code=[KEEP, hourly("moved")], options="--set a")
    assert "demo/moved: taken over from code of set a by code of set b" in site.deploy(
        code=[hourly("moved")], options="--set b"
    )
    site.deploy(code=[KEEP], options="--set a --prune --yes")
    assert site.names() == {"keep", "moved"}


def test_applying_and_pruning_are_one_change_or_none(site):
    site.deploy(code=[hourly("load"), hourly("report", after="load")])
    site.deploy(file=[hourly("export", after="report")], options="")
    for options in ("--prune --dry-run", "--prune --yes"):
        assert "it runs after demo/report" in site.deploy(code=[KEEP], options=options, status=1)
    assert site.names() == {"load", "report", "export"}
    site.cli("delete demo/export")
    revision = queries.head(site.db).revision
    site.deploy(code=[KEEP], options="--prune --yes --because retired")
    assert (site.names(), queries.head(site.db).revision) == ({"keep"}, revision + 1)
    assert {event.evidence for event in queries.events(site.db, run_id=None, limit=3)} == {"retired"}
    assert site.db.execute("SELECT COUNT(*) FROM payloads").fetchone() == (1,)


def test_nothing_is_deleted_without_confirmation(site):
    site.deploy(code=[KEEP, hourly("old")], options="--prune")
    with pytest.raises(InputError, match="this would delete demo/old; add --yes"):
        site.deploy(code=[KEEP], options="--prune")
    site.confirm = lambda _: False
    site.deploy(code=[KEEP], options="--prune", status=1)
    site.confirm = lambda _: bool(site.deploy(code=[KEEP, hourly("old"), hourly("added-meanwhile")], options=""))
    assert "more than was confirmed" in site.deploy(code=[KEEP], options="--prune", status=1)
    assert site.names() == {"keep", "old", "added-meanwhile"}
    site.confirm = lambda _: True
    key = site.key()
    site.deploy(code=[KEEP], options=f"--prune --key {key}")
    assert "earlier request with this key" in site.deploy(code=[KEEP], options=f"--prune --key {key}")
    assert site.names() == {"keep"}


@pytest.fixture
def steps(site, monkeypatch):
    """Make an apply of over three rows a large one, and return the live names after each of the next commands."""
    monkeypatch.setattr(pruning, "MAX_ROWS", 3)
    monkeypatch.setattr(pruning, "DELETIONS_PER_STEP", 2)
    site.deploy(code=[*map(hourly, "abcd"), hourly("e", after="a"), hourly("z", "pay")])
    names, commit = [], site.live.commit
    monkeypatch.setattr(site.live, "commit", lambda op: (commit(op), names.append("".join(sorted(site.names()))))[0])
    return names


def test_a_large_apply_prunes_first_so_that_no_old_schedule_runs_beside_a_new_one(site, steps):
    new = [hourly("n"), hourly("y", "pay")]
    assert site.deploy(code=new, options="--prune --dry-run", status=10).count("would delete") == 5
    output = site.deploy(code=new)
    assert (output.count("deleted: "), "demo/y changed, renamed from demo/z" in output) == (5, True)
    assert steps == ["adez", "az", "ny"]


@pytest.mark.usefixtures("steps")
def test_the_steps_of_a_large_apply_rename_nothing_that_its_dry_run_deletes(site):
    site.deploy(code=[hourly(name, "pay") for name in "xyz"])
    new = [hourly("n", "pay")]
    assert site.deploy(code=new, options="--prune --dry-run", status=10).count("would delete") == 3
    assert site.deploy(code=new).count("deleted: ") == 3


@pytest.mark.parametrize("dry_run", ["true", "false"])
@pytest.mark.usefixtures("steps")
def test_a_large_apply_whose_last_step_is_out_of_scope_prunes_nothing(site, monkeypatch, dry_run):
    tasks_only = Principal("app", "operator", namespaces=frozenset({"demo"}), targets=("task:shop.*",))
    monkeypatch.setitem(management.TOKENS, tasks_only, b"application-token-1")
    tasks = [{"namespace": "demo", "name": name, "manual": True, "call": {"task": f"shop.{name}"}} for name in "klmn"]
    site.deploy(code=[], options="--prune --yes --namespace demo")
    site.send(*tasks, hourly("z"), source="code", set="shop")
    reply = site.send(tasks[0], source="code", set="shop", prune="true", dry_run=dry_run, principal=tasks_only)
    assert (reply.get("code"), site.names()) == ("out_of_scope", set("klmnz"))


@pytest.mark.usefixtures("steps")
def test_an_apply_is_refused_if_one_command_cannot_compare_its_possible_renames(site):
    site.deploy(code=[hourly(name, "pay") for name in "wxyz"])
    assert "add the new schedules afterwards" in site.deploy(code=[hourly("n", "pay")], status=1)
    assert site.names() == set("wxyz")


@pytest.mark.usefixtures("steps")
def test_a_large_strict_apply_prunes_nothing_if_a_later_step_would_warn(site):
    site.cli("disable demo/z")
    assert "demo/z" in site.refused(code=[hourly("n")], options="--prune --yes --strict")


def test_a_large_apply_that_is_invalid_prunes_nothing(site, steps):
    site.deploy(code=[hourly("n", pool="missing")], status=1)
    assert steps == ["abcdez"]


def test_a_large_apply_that_is_interrupted_is_reported_as_unknown_and_continues_under_its_key(site, steps, monkeypatch):
    key, submit = site.key(), site.live.submit

    async def lose_ownership(op):
        if len(steps) == 1:
            raise NotApplied(NotAppliedReason.NOT_LEADER)
        return await submit(op)

    monkeypatch.setattr(site.live, "submit", lose_ownership)
    with pytest.raises(Uncertain, match="2 definitions are pruned"):
        site.deploy(code=[KEEP], options=f"--prune --yes --key {key}")
    monkeypatch.setattr(site.live, "submit", submit)
    site.deploy(code=[KEEP], options=f"--prune --yes --key {key}")
    assert site.names() == {"keep"}


@pytest.mark.parametrize(("pause", "expected"), [("", []), (f"--until {at(3.5)}", [5, 6]), (f"--until {at(5.5)}", [6])])
def test_a_pruned_schedule_returns_with_its_pause_and_without_catching_up(site, pause, expected):
    tick = hourly("tick", catch_up={"policy": "all", "window": "1d"})
    site.deploy(code=[KEEP, tick])
    site.cli(f"disable demo/tick {pause}")
    site.deploy(code=[KEEP])
    site.advance(4.5, work=True)
    assert ("still disabled" in site.deploy(code=[KEEP, tick])) is (expected != [5, 6])
    site.advance(5, 5.6, 6, work=True)
    assert site.drain() == expected


def test_a_pruned_schedule_keeps_its_count_however_long_until_it_is_deleted(site):
    tick = hourly("tick", max_runs=2, retention="1h")
    site.deploy(code=[KEEP, tick])
    site.advance(1, work=True)
    site.deploy(code=[KEEP])
    site.advance(1_000.5)
    site.live.commit(Prune(site.row("tick").schedule_id, site.clock.now_ms, 100))
    site.deploy(code=[KEEP, tick])
    site.advance(1_001, 1_002, work=True)
    assert site.drain() == [1, 1_001]
    site.cli("disable demo/tick")
    site.deploy(code=[KEEP])
    site.cli("delete demo/tick")
    site.deploy(code=[KEEP, tick])
    site.advance(1_003, 1_004, 1_005, work=True)
    assert site.drain() == [1, 1_001, 1_003, 1_004]


def test_pruning_does_not_release_held_runs(site):
    site.deploy(code=[hourly("tick", catch_up={"window": "1d"})])
    site.advance(1)
    site.cli("disable demo/tick --hold")
    assert "1 run is suspended" in site.deploy(code=[], options="--prune --yes --namespace demo")
    assert site.drain() == []
    site.deploy(code=[hourly("tick", catch_up={"window": "1d"})])
    assert site.drain() == []
    site.cli("enable demo/tick")
    assert site.drain() == [1]


@pytest.mark.parametrize("ran", [True, False])
def test_a_one_time_schedule_returns_without_running_late_or_again(site, ran):
    once = hourly("tick", at=at(1))
    site.deploy(code=[KEEP, once])
    site.advance(1 if ran else 0.5, work=True)
    site.deploy(code=[KEEP])
    site.advance(1.5)
    site.deploy(code=[KEEP, once])
    site.advance(1.6)
    assert site.drain() == [1] * ran


@pytest.mark.parametrize(
    "query",
    [
        {"prune": "true"},
        {"set": "a"},
        {"source": "code", "set": "A b"},
        {"source": "code", "namespaces": "demo"},
        {"source": "code", "prune": "true", "namespaces": "demo,"},
        {"source": "code", "from_code": "1"},
        {"source": "file", "from_code": "2"},
    ],
)
def test_contradictory_options_are_rejected(site, query):
    assert (site.send(KEEP, **query)["code"], site.names()) == ("invalid_option", set())
