"""Renames against the real state machine: what a schedule keeps, rollbacks, and refusals."""

import asyncio
import json

import pytest

from fencepost.errors import InputError
from fencepost.process.dev.schedule_follower import ScheduleFollower
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.owner.edits import edited_schedules
from tests.support import incident
from tests.support.deployments import Site, advised_keys, hourly, rule, toml_file
from tests.support.occurrences import at

OLD = hourly("old", "pay")
NEW = hourly("new", "pay-v2", renamed_from="old")


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


def launched(site):
    """Run everything that can start; return the hour of every launch so far, under any name."""
    site.drain()
    return sorted(hour for hours in site.launched.values() for hour in hours)


@pytest.mark.parametrize("options", ["", "--prune --yes"])
@pytest.mark.parametrize("source", ["code", "file"])
def test_a_rename_and_its_rollback_keep_the_id_history_and_overlap_slot(site, source, options):
    site.deploy(**{source: [OLD]}, options=options)
    schedule_id, attempt = site.row("old").schedule_id, site.block(2)
    assert "would rename demo/old to demo/new" in site.deploy(
        **{source: [NEW]}, options=f"{options} --dry-run", status=10
    )
    for hour, definition in enumerate((NEW, NEW, OLD, OLD, NEW), 3):
        site.deploy(**{source: [definition]}, options=options)
        site.advance(hour)
        name = definition["name"]
        assert (site.names(), site.row(name).schedule_id, launched(site)) == ({name}, schedule_id, [1])
        assert {row["schedule"] for row in json.loads(site.cli(f"runs --schedule demo/{name} --json"))} == {name}
    site.finish(attempt)
    site.advance(8)
    assert (launched(site), site.commands) == ([1, 8], ["pay", "pay-v2"])
    assert "demo/new: name, target, renamed from old" in site.cli("events")


def test_a_rename_keeps_the_pause_and_the_count(site):
    site.deploy(code=[OLD | {"max_runs": 2}])
    site.advance(1, work=True)
    site.cli("disable demo/old")
    site.deploy(code=[NEW | {"max_runs": 2, "renamed_from": "demo/old"}])
    site.advance(2, work=True)
    site.cli("enable demo/new")
    site.advance(3, 4, work=True)
    assert launched(site) == [1, 3]


def test_a_one_time_schedule_that_has_run_can_be_renamed(site):
    site.deploy(code=[hourly("old", "pay", at=at(1))])
    site.advance(1, 5, work=True)
    site.deploy(code=[hourly("new", "pay", at=at(1), renamed_from="old")])
    site.advance(5.1)
    assert (site.names(), launched(site)) == ({"new"}, [1])


def test_a_rollback_may_skip_names_and_come_from_an_older_client(site):
    site.deploy(code=[OLD])
    schedule_id = site.row("old").schedule_id
    site.deploy(code=[hourly("newest", "pay", renamed_from=["new", "old"])])
    site.cli("disable demo/newest")
    site.deploy(code=[hourly("new", "pay", renamed_from="old")])
    site.deploy(code=[hourly("newest", "pay", renamed_from="new")])
    assert site.send(OLD)["schedules"][0]["renamed_from"] == "newest"
    assert (site.names(), site.row("old").schedule_id, site.row("old").enabled) == ({"old"}, schedule_id, False)


@pytest.mark.parametrize("source", ["client", "file"])
@pytest.mark.parametrize(
    "history",
    [
        [(OLD, "code"), (hourly("old", "fix"), "hand"), (NEW, "code"), (hourly("new", "fix"), "hand")],
        [(OLD, "code"), (hourly("old", "fix"), "hand"), (NEW, "hand")],
        [(OLD, None), (hourly("old", "fix"), "hand"), (NEW, "code"), (NEW, "hand")],
    ],
    ids=["edited before and after", "edited and renamed", "from an earlier release"],
)
def test_a_rollback_past_an_edit_by_hand_must_name_the_schedule(site, history, source):
    for definition, applied_by in history:
        site.send(definition, **({"source": applied_by.replace("hand", source)} if applied_by else {}))
    site.deploy(code=[OLD | advised_keys(site.refused(code=[OLD]))])
    site.advance(1)
    assert (site.names(), launched(site), site.commands) == ({"old"}, [1], ["pay"])


def test_a_rollback_finds_a_schedule_that_was_edited_by_hand_after_the_rename(site):
    for definition, source in ((OLD, "code"), (NEW, "code"), (hourly("new", "fix"), "client"), (OLD, "code")):
        site.send(definition, source=source)
    site.advance(1)
    assert (site.names(), launched(site), site.commands) == ({"old"}, [1], ["pay"])


def test_a_file_does_not_copy_a_clients_schedule_that_it_renamed_by_inference(site):
    site.send(OLD, source="client")
    asyncio.run(site.post("apply", {"schedules": [hourly("new", "pay")], "withdrawn": ["demo/old"]}, source="file"))
    site.send(hourly("new", "fix"), source="code", set="fixes", force="true")
    site.deploy(file=[OLD | advised_keys(site.refused(file=[OLD], options=""))], options="--force")
    site.advance(1)
    assert (site.names(), launched(site), site.commands) == ({"old"}, [1], ["pay"])


def test_a_row_remembers_a_bounded_number_of_names_and_sources(site):
    site.deploy(code=[hourly("n0")])
    for number in range(1, 20):
        site.send(hourly(f"n{number}", renamed_from=f"n{number - 1}"), source="code")
    for number in range(8):
        site.send(hourly("n19"), source="code", set=f"s{number}")
    row = site.row("n19")
    assert row.earlier_names == [f"n{number}" for number in range(18, 2, -1)]
    assert len(row.former_names.split()) == 16 + 4
    assert list(json.loads(row.former_targets)) == row.earlier_names


def test_a_schedule_that_was_created_under_its_new_name_can_be_rolled_back(site):
    site.deploy(code=[NEW])
    site.cli("disable demo/new")
    site.deploy(code=[hourly("other")])
    site.deploy(code=[OLD | advised_keys(site.refused(code=[OLD]))])
    assert (site.names(), site.row("old").enabled) == ({"old"}, False)


@pytest.mark.parametrize("source", [{"source": "client"}, {"source": "code", "set": "other"}, {}])
def test_another_source_can_reuse_the_old_name(site, source):
    site.deploy(code=[OLD])
    site.deploy(code=[NEW])
    response = site.send(hourly("old", "unrelated"), **source)
    assert response["schedules"][0]["outcome"] == "created"
    assert "demo/old: a new schedule under a former name of demo/new, which remains" in response["warnings"][0]
    site.deploy(code=[NEW], options="--prune --dry-run")
    site.cli("delete demo/new")
    site.deploy(code=[NEW])
    assert site.names() == {"old", "new"}


def test_reusing_an_old_name_together_with_the_renamed_schedule_gives_no_warning(site):
    site.deploy(code=[OLD])
    site.deploy(code=[NEW])
    assert "former name" not in site.deploy(code=[NEW, hourly("old", "unrelated")])
    assert site.names() == {"old", "new"}


def test_a_client_that_reuses_its_own_old_name_gets_a_new_schedule(site):
    for definition in (OLD, NEW, OLD):
        site.send(definition, source="client")
    assert site.names() == {"old", "new"}


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ([OLD, hourly("new")], [NEW]),
        ([OLD], [NEW, hourly("old", "unrelated")]),
        ([OLD], [NEW, NEW | {"name": "copy"}]),
        ([OLD, hourly("other")], [NEW | {"renamed_from": ["old", "other"]}]),
    ],
)
def test_an_ambiguous_rename_is_refused(site, before, after):
    site.deploy(code=before)
    for options in ("--prune --dry-run", "--prune --yes"):
        assert "would merge two schedules" in site.deploy(code=after, options=options, status=1)
    assert site.names() == {each["name"] for each in before}


def test_a_deleted_schedule_gives_up_its_name_unless_something_restrains_it(site):
    site.deploy(code=[OLD, hourly("new")])
    schedule_id = site.row("old").schedule_id
    site.cli("disable demo/new")
    site.deploy(code=[OLD])
    site.follow(site.refused(code=[NEW]), "delete")
    for definition in (NEW, OLD, NEW):
        site.deploy(code=[definition])
        assert (site.names(), site.row(definition["name"]).schedule_id) == ({definition["name"]}, schedule_id)


@pytest.mark.parametrize(("history", "returning"), [([OLD], NEW), ([OLD, NEW], OLD)])
def test_a_pruned_schedule_keeps_its_pause_under_the_name_of_one_that_was_deleted_earlier(site, history, returning):
    for definition in (hourly("new"), *history):
        site.deploy(code=[definition])
    site.cli(f"disable demo/{history[-1]['name']}")
    site.deploy(code=[hourly("other")])
    site.deploy(code=[returning])
    site.advance(1)
    assert (site.names(), launched(site)) == ({returning["name"]}, [])


@pytest.mark.parametrize("declared", [{}, {"idempotent": True}])
@pytest.mark.parametrize("source", [{"source": "code"}, {"source": "file"}, {"source": "client"}])
def test_a_rename_is_refused_if_the_old_schedule_would_stay_under_another_source(site, source, declared):
    site.send(OLD | declared, **source)
    copy, options = hourly("new", "pay", **declared), "--set shop --prune"
    for mode in ("--dry-run", "--yes"):
        assert "add renamed_from" in site.deploy(code=[copy], options=f"{options} {mode}", status=1)
    site.deploy(code=[hourly("half-past", "pay", cron="30 * * * *")], options=f"{options} --yes")
    site.deploy(code=[copy | {"renamed_from": "old"}], options=f"{options} --yes")
    site.advance(1)
    assert launched(site) == [1]


def test_a_schedule_whose_only_change_is_its_name_is_renamed_without_being_told(site):
    site.deploy(code=[OLD, hourly("after-old", "report", after="old")])
    attempt = site.block(1)
    output = site.deploy(code=[hourly("new", "pay"), hourly("after-new", "report", after="new")])
    assert "demo/new changed, renamed from demo/old" in output
    site.advance(2)
    assert launched(site) == [1]
    site.finish(attempt)
    site.drain()
    assert site.launched == {"old": [1], "after-new": [1]}


@pytest.mark.parametrize(
    ("restraint", "message"),
    [
        ("run", "unfinished or Unknown run"),
        ("pause", "that is disabled"),
        ("count", "some of its max_runs"),
        ("", None),
    ],
)
def test_a_probable_rename_is_refused_while_anything_restrains_the_old_schedule(site, restraint, message):
    site.deploy(code=[OLD | ({"max_runs": 5} if restraint == "count" else {})])
    site.advance(1, work=restraint != "run")
    if restraint == "pause":
        site.cli("disable demo/old")
    moved = hourly("new", "pay", cron="30 * * * *")
    for options in ("--prune --dry-run", "--prune --yes") if message else ():
        output = site.deploy(code=[moved], options=options, status=1)
        assert message in output
        assert "add renamed_from" in output
    site.deploy(code=[moved | ({"renamed_from": "old"} if message else {})])
    assert site.names() == {"new"}


def test_dependants_of_any_source_follow_a_rename_with_the_occurrence_that_they_wait_for(site):
    theirs = [hourly("theirs", after="old")]
    site.deploy(code=[OLD, hourly("ours", after="old")])
    site.deploy(code=theirs, options="--set b")
    attempt = site.block(1)
    site.clock.now_ms += 1_000
    site.deploy(code=[NEW, hourly("ours", after="new")])
    assert "demo/theirs unchanged" in site.deploy(code=theirs, options="--set b --prune --yes")
    site.finish(attempt)
    site.drain()
    site.deploy(code=[OLD, hourly("ours", after="old")])
    site.advance(2, work=True)
    assert site.launched == {"old": [1, 2], "ours": [1, 2], "theirs": [1, 2]}


def test_a_rule_for_the_old_name_still_notifies(site):
    site.deploy(code=[OLD], file=[rule("on-call", schedules="old"), rule("unrelated", schedules="other")])
    site.deploy(code=[NEW])
    site.finish(site.block(1), succeeded=False)
    waiting = {row["name"]: row["waiting"] for row in json.loads(site.cli("notify list --json"))}
    assert waiting == {"on-call": 1, "unrelated": 0}


def test_the_owner_plans_the_due_occurrences_of_renamed_and_pruned_schedules_first(site, monkeypatch):
    site.deploy(code=[OLD, hourly("pruned")])
    submitted, submit = list[Apply](), site.live.submit
    monkeypatch.setattr(site.live, "submit", lambda op: submitted.append(op) or submit(op))
    site.deploy(code=[NEW])
    assert edited_schedules(*submitted) == {("demo", "new"), ("demo", "old"), ("demo", "pruned")}


@pytest.mark.parametrize("renamed", [NEW, hourly("new", "pay")])
def test_a_rename_in_a_watched_file_keeps_the_pause(site, renamed):
    path, lines = site.folder / "watched.toml", []
    for definition in (OLD, renamed, OLD):
        path.write_text(toml_file([definition]))
        client = incident.client(site.owner)
        ScheduleFollower(path, site.folder / "followed", client, lines.append, site.clock.wall_ms).apply_if_changed()
        if len(lines) == 1:
            site.cli("disable demo/old")
        (row,) = queries.schedules(site.db)
        assert (row.spec.name, row.enabled, row.source) == (definition["name"], False, "file")
    assert lines[1].endswith("demo/new changed, renamed from demo/old")


def test_a_watched_file_is_refused_like_a_pruning_apply_but_deletes_nothing(site):
    path, lines = site.folder / "watched.toml", []
    client = incident.client(site.owner)
    follower = ScheduleFollower(path, site.folder / "followed", client, lines.append, site.clock.wall_ms)
    site.send(hourly("unrelated"), source="file")
    for hour, entries in enumerate(([OLD | {"max_runs": 1}, hourly("gone")], [hourly("new", "pay", max_runs=1)]), 1):
        path.write_text(toml_file(entries))
        follower.apply_if_changed()
        site.advance(hour, work=True)
    site.follow(lines[-1], "delete")
    follower.apply_if_changed()  # this poll plans the retry, and the next one makes it
    follower.apply_if_changed()
    site.advance(3, work=True)
    assert site.launched == {"old": [1], "gone": [1, 2], "new": [3], "unrelated": [1, 2, 3]}
    assert site.names() == {"gone", "new", "unrelated"}


@pytest.mark.parametrize(
    ("value", "message"),
    [("other/old", "only within demo"), ("Old Name", "expected a name"), ("new", "own name"), (3, "renamed_from")],
)
def test_an_invalid_former_name_is_rejected_with_its_line(site, value, message):
    with pytest.raises(InputError, match=rf"schedules\.toml:\d+: .*{message}"):
        site.deploy(file=[NEW | {"renamed_from": value}])


@pytest.mark.parametrize(
    ("after", "message"),
    [
        (
            [hourly("other"), hourly("new", cron="5 * * * *", command={"argv": ["pay"], "timeout": "5m"})],
            "add renamed_from",
        ),
        ([hourly("other", "pay")], "in an apply of its own"),
        ([hourly("old", "other"), hourly("new", "pay")], "in an apply of its own"),
    ],
    ids=["new timeout and time", "to an existing name", "old name reused"],
)
def test_paused_work_cannot_move_to_another_schedule(site, after, message):
    site.deploy(code=[OLD, hourly("other")])
    site.cli("disable demo/old")
    for mode in ("--dry-run", "--yes"):
        assert message in site.deploy(code=after, options=f"--prune {mode}", status=1)
    site.cli("enable demo/old")
    site.deploy(code=after)
    assert site.names() == {each["name"] for each in after}


def test_a_rollback_by_an_older_client_cannot_escape_a_pause(site):
    site.send(OLD)
    site.deploy(code=[NEW])
    site.cli("disable demo/new")
    assert "former name" in site.send(hourly("old", "pay-v0"))["detail"]
    site.send(OLD)
    assert (site.names(), site.row("old").enabled) == ({"old"}, False)


def test_renamed_from_does_not_take_the_unrelated_schedule_of_another_set(site):
    site.deploy(code=[hourly("old", "theirs")], options="--set a")
    assert "belongs to code of set a" in site.deploy(code=[NEW], options="--set b", status=1)
    site.deploy(code=[hourly("new", "theirs", renamed_from="old")], options="--set b")
    assert site.names() == {"new"}


def test_a_probable_rename_into_another_namespace_does_not_escape_a_pause(site):
    kept = hourly("kept")
    site.deploy(file=[OLD, kept])
    site.cli("disable demo/old")
    assert "that is disabled" in site.deploy(file=[hourly("other/new", "pay", cron="30 * * * *"), kept], status=1)
    assert site.names() == {"old", "kept"}
