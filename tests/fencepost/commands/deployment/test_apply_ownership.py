"""An apply owns what it declared: omissions, takeovers, edits by name and adoption, against the real state machine."""

import asyncio
import io
import json
import os
import re
import sys
from types import SimpleNamespace

import msgspec
import pytest

from fencepost.cluster.http.auth import Principal
from fencepost.process.dev.schedule_follower import ScheduleFollower
from fencepost.runner.management.deployment.checks import omissions
from fencepost.schedules.schedule_set import load_schedule_files
from tests.support import incident, management
from tests.support.deployments import Site, hourly, python_module, rule, toml_file
from tests.support.occurrences import at

A, B, C = map(hourly, "abc")
ELSEWHERE = hourly("other/x")
PRUNE = "--prune --yes"


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


def apply(site, options="", *, status=0, **files):
    """Apply the files NAME.toml with these definitions. A refusal must change nothing, and be that of the dry run."""
    for name, entries in files.items():
        (site.folder / f"{name}.toml").write_text(toml_file(entries))
    line = " ".join(["apply", options, *(f"-f {site.folder / name}.toml" for name in files)])
    if status == 0:
        return site.cli(line)
    before = site.names()
    message = site.cli(line, status)
    assert (site.cli(f"{line} --dry-run", status), site.names()) == (message, before)
    return message


def pipe(site, monkeypatch, text, options="", status=0):
    monkeypatch.setattr(sys, "stdin", SimpleNamespace(buffer=io.BytesIO(text.encode())))
    return site.cli(f"apply -f - {options}", status)


def next_commands(site):
    """Return the programs that the next hour launches."""
    site.commands.clear()
    site.advance(1, work=True)
    return sorted(site.commands)


def owners(site):
    rows = json.loads(site.cli("schedules --json"))
    return {row["name"]: row.get("set") or row.get("source_name") for row in rows}


@pytest.mark.parametrize("options", ["", "--set shop"])
@pytest.mark.parametrize("source", ["file", "code"])
def test_an_omission_is_refused_until_it_is_pruned(site, source, options):
    site.deploy(**{source: [A, B]}, options=options)
    message = site.refused(**{source: [A]}, options=options)
    assert "demo/b: " in message
    assert message.index("--set NAME") < message.index("add --prune;")
    site.deploy(**{source: [A]}, options=f"{options} {PRUNE}")
    assert "demo/b" not in site.deploy(**{source: [A]}, options=options)
    assert next_commands(site) == ["a"]


def test_a_second_team_with_the_same_file_name_is_accepted_with_a_set(site):
    apply(site, schedules=[A])
    apply(site, schedules=[B], status=1)
    for _ in range(2):
        assert "demo/a" not in apply(site, f"--set second {PRUNE}", schedules=[B])
        assert "demo/b" not in apply(site, PRUNE, schedules=[A])
    assert (next_commands(site), owners(site)) == (["a", "b"], {"a": "schedules.toml", "b": "second"})


@pytest.mark.parametrize("options", ["", "--set shop"])
def test_two_teams_with_their_own_namespaces_do_not_meet(site, options):
    for _ in range(2):
        assert "other/" not in apply(site, f"{options} {PRUNE} --strict", schedules=[A])
        assert "demo/" not in apply(site, f"{options} {PRUNE} --strict", schedules=[ELSEWHERE])
    assert next_commands(site) == ["a", "x"]


def test_only_the_same_source_name_and_work_are_questioned_in_another_namespace(site):
    apply(site, schedules=[A])
    assert "--namespace demo" in apply(site, schedules=[hourly("moved/a")], status=1)
    assert "demo/a" not in apply(site, "--strict", schedules=[hourly("second/a", "other-work")])
    assert "demo/a" not in apply(site, "--strict", third=[hourly("third/a")])


def test_force_accepts_an_omission_and_names_it(site):
    apply(site, jobs=[A, B])
    assert "--force" not in apply(site, jobs=[A], status=1), "it would leave the schedule running"
    assert "demo/b: " in apply(site, "--force", jobs=[A])
    assert next_commands(site) == ["a", "b"]


@pytest.mark.parametrize(
    ("settings", "command", "status"),
    [
        ({}, "disable demo/b", 0),
        ({}, f"disable demo/b --until {at(9)}", 1),
        ({"max_runs": 1}, None, 0),
        ({"max_runs": 2}, None, 1),
        ({"at": at(1)}, None, 0),
        ({"at": [at(1), at(9)]}, None, 1),
    ],
)
def test_only_a_schedule_that_can_run_again_is_refused(site, settings, command, status):
    apply(site, jobs=[A, hourly("b", **settings)])
    site.advance(1, 1.5, work=True)
    if command:
        site.cli(command)
    assert ("note: demo/b: " in apply(site, jobs=[A], status=status)) is (status == 0)


def test_idle_schedules_hide_no_running_one(site, monkeypatch):
    monkeypatch.setattr(omissions, "MAX_ROWS", 2)
    apply(site, paused=[A, *map(hourly, "bcdefz")], finished=[hourly(f"other/{each}", max_runs=1) for each in "bcdef"])
    site.advance(1, 1.5, work=True)
    for name in "bcdef":
        site.cli(f"disable demo/{name}")
    assert "demo/z: " in apply(site, paused=[A], status=1)
    apply(site, finished=[ELSEWHERE], status=1)


@pytest.mark.parametrize("options", ["", "--set shop"])
@pytest.mark.parametrize("prune", ["", "--prune"])
def test_the_last_schedule_of_a_namespace_is_not_forgotten(site, options, prune):
    apply(site, options, jobs=[A, ELSEWHERE])
    message = apply(site, f"{options} {prune} --yes", jobs=[A], status=1)
    (advised,) = re.findall(r"if you removed it, add ([^;]+);", message)
    apply(site, f"{options} {prune} {advised} --yes", jobs=[A])
    assert "other/x" not in apply(site, f"{options} {prune} --yes", jobs=[A])
    assert next_commands(site) == ["a"]


def test_a_namespace_that_the_caller_cannot_see_is_not_named(site, monkeypatch):
    tenant = Principal("app", "operator", namespaces=frozenset({"demo"}))
    monkeypatch.setitem(management.TOKENS, tenant, b"application-token-1")
    site.send(A, ELSEWHERE, source="file", set="shop")
    reply = site.send(A, source="file", set="shop", principal=tenant)
    assert "schedules" in reply
    assert "other" not in json.dumps(reply)


def test_pruning_spares_other_files_modules_and_clients(site):
    apply(site, ops=[A, B, rule("ops-rule")])
    apply(site, shop=[C, rule("shop-rule")])
    site.deploy(code=[hourly("code")], options="")
    site.send(hourly("put"), source="client")
    site.send(hourly("posted"))
    apply(site, PRUNE, ops=[A])
    assert site.names() == {"a", "c", "shop-rule", "code", "put", "posted"}


@pytest.mark.parametrize("first", ["", "--set web"])
@pytest.mark.parametrize("second", ["", "--set db"])
def test_another_sources_schedule_is_not_replaced_without_force(site, first, second):
    apply(site, first, web=[hourly("backup", "web")])
    refusal = apply(site, second, db=[hourly("backup", "db")], status=1)
    assert (refusal.count("--set NAME"), refusal.count("--force")) == (1, 1)
    assert next_commands(site) == ["web"]
    apply(site, f"{second} --force", db=[hourly("backup", "db")])
    assert "belongs to" not in apply(site, second, db=[hourly("backup", "db-2")])


def test_a_file_whose_name_varies_is_accepted_once_it_has_a_set(site):
    apply(site, tmp1=[hourly("a", "v1")])
    apply(site, tmp2=[hourly("a", "v2")], status=1)
    apply(site, "--set shop --force", tmp2=[hourly("a", "v2")])
    apply(site, "--set shop --strict", tmp3=[hourly("a", "v3")])
    assert next_commands(site) == ["v3"]


def test_a_schedule_moves_freely_between_files_that_are_applied_together(site):
    apply(site, one=[A, B], two=[C])
    output = apply(site, f"{PRUNE} --strict", one=[A], two=[hourly("b", "edited"), C])
    assert "demo/b: " not in output
    assert owners(site) == {"a": "one.toml", "b": "two.toml", "c": "two.toml"}


def test_a_file_can_be_renamed_even_with_other_limits(site):
    apply(site, old=[A, B])
    limited = A | {"command": {"argv": ["a"], "timeout": "1m"}}
    assert "taken over from file old.toml by file new.toml" in apply(site, f"{PRUNE} --strict", new=[limited, B])
    apply(site, PRUNE, new=[limited])
    assert next_commands(site) == ["a"]


EARLIER = pytest.mark.parametrize(
    "earlier",
    [{"old": [A, B]}, {"new": [A], "dropped": [B]}],
    ids=["renamed file", "dropped file"],
)


@EARLIER
def test_what_a_file_leaves_behind_gets_one_warning(site, earlier):
    apply(site, **earlier)
    assert "`fencepost delete demo/b`" in apply(site, new=[A])
    assert "demo/b" not in apply(site, new=[A])
    assert next_commands(site) == ["a", "b"]


@EARLIER
@pytest.mark.parametrize("keeps", [False, True])
def test_pruning_is_refused_until_what_is_left_behind_is_deleted_or_kept(site, earlier, keeps):
    apply(site, **earlier)
    message = apply(site, PRUNE, new=[A], status=1)
    if keeps:
        apply(site, f"{PRUNE} --force", new=[A])
    else:
        site.follow(message, "delete")
    assert "demo/b" not in apply(site, PRUNE, new=[A])
    assert next_commands(site) == ["a", "b"][: 1 + keeps]


def test_a_dropped_file_is_found_through_a_schedule_that_is_pruned(site):
    apply(site, one=[A], two=[ELSEWHERE])
    assert "other/x: " in apply(site, PRUNE, one=[C], status=1)


def test_what_stays_in_another_set_gets_only_a_warning(site):
    apply(site, "--set shop", jobs=[A, B])
    assert "`fencepost delete demo/b`" in apply(site, f"{PRUNE} --strict", jobs=[A])


def test_a_set_that_drops_its_file_is_refused(site):
    site.deploy(code=[A], file=[B], options="--set shop")
    assert "demo/b: " in site.refused(code=[A], options=f"--set shop {PRUNE}")


def test_a_schedule_belongs_to_the_module_whose_import_declares_it(site, monkeypatch):
    modules = {
        "owned_helper": python_module([B]),
        "owned_first": python_module([A]),
        "owned_second": f"import owned_helper\n{python_module([C])}",
    }
    for name, text in modules.items():
        (site.folder / f"{name}.py").write_text(text)
    monkeypatch.syspath_prepend(site.folder)
    site.deploy(options="--tasks owned_first --tasks owned_second")
    assert owners(site) == {"a": "owned_first", "b": "owned_second", "c": "owned_second"}


@pytest.mark.parametrize("options", ["", "--set shop"])
@pytest.mark.parametrize("editor", ["put_schedule", "standard input", "HTTP without sources"])
def test_an_edit_by_name_keeps_the_owner_and_omits_nothing(site, monkeypatch, options, editor):
    apply(site, options, jobs=[A, B, ELSEWHERE])
    before = owners(site)
    if editor == "standard input":
        pipe(site, monkeypatch, site.cli("show demo/b").replace('["b"]', '["fixed"]'))
    else:
        site.send(hourly("b", "fixed"), source="client" if editor == "put_schedule" else "file")
    assert (owners(site), next_commands(site)) == (before, ["a", "fixed", "x"])
    assert "demo/b, other/x: " in apply(site, options, jobs=[A], status=1)


def test_an_exported_file_is_told_how_to_edit_for_the_owner(site, monkeypatch):
    apply(site, jobs=[A, B])
    message = apply(site, exported=[hourly("b", "fixed")], status=1)
    assert "`fencepost apply -f - < FILE`" in message
    pipe(site, monkeypatch, (site.folder / "exported.toml").read_text())
    assert (next_commands(site), owners(site)["b"]) == (["a", "fixed"], "jobs.toml")


@pytest.mark.parametrize("kind", ["pipe", "redirected file"])
def test_a_descriptor_owns_nothing(site, kind):
    for entry in (A, B):
        if kind == "pipe":
            descriptor, writer = os.pipe()
            os.write(writer, toml_file([entry]).encode())
            os.close(writer)
        else:
            (site.folder / "jobs.toml").write_text(toml_file([entry]))
            descriptor = os.open(site.folder / "jobs.toml", os.O_RDONLY)
        site.cli(f"apply -f /dev/fd/{descriptor}")
        os.close(descriptor)
    apply(site, PRUNE, jobs=[C])
    assert owners(site) == {"a": None, "b": None, "c": "jobs.toml"}


def test_an_edit_by_name_cannot_prune(site, monkeypatch):
    apply(site, jobs=[A, B])
    for options in (PRUNE, f"{PRUNE} --force", f"{PRUNE} -f {site.folder / 'jobs.toml'}"):
        assert "add --set NAME" in pipe(site, monkeypatch, toml_file([C]), options, status=1)
    assert "add --set NAME" in site.send(A, source="file", prune="true")["detail"]
    assert site.names() == {"a", "b"}


@pytest.fixture
def upgraded(site):
    """A cluster in which one file without a set was applied without its name, as before cluster version 12."""
    site.send(A, B, C, source="file")
    site.send(hourly("put"), source="client")
    return site


def test_the_first_apply_adopts_what_it_declares(upgraded):
    assert "demo/a: " not in apply(upgraded, f"{PRUNE} --strict", jobs=[hourly("a", "edited"), B, C])
    assert upgraded.row("a").former_names is None
    apply(upgraded, PRUNE, jobs=[B])
    assert upgraded.names() == {"b", "put"}


@pytest.mark.parametrize("choice", ["delete", "show", "adopt"])
def test_pruning_does_not_silently_leave_an_unadopted_schedule(upgraded, choice):
    for name in "bc":
        message = apply(upgraded, PRUNE, jobs=[A], status=1)
        assert (f"demo/{name}" in message, "demo/put" in message) == (True, False)
        if choice == "adopt":
            apply(upgraded, **{name: [hourly(name)]})
        else:
            upgraded.follow(message, choice)
    apply(upgraded, PRUNE, jobs=[A])
    assert next_commands(upgraded) == (["a", "put"] if choice == "delete" else ["a", "b", "c", "put"])


def test_only_what_an_older_release_pruned_must_be_adopted(upgraded):
    upgraded.send(hourly("code"), source="code")
    upgraded.send(rule("pager"), source="file")
    message = apply(upgraded, PRUNE, jobs=[A, B, C], status=1)
    assert ("demo/code" in message, "demo/pager" in message) == (True, True)
    upgraded.deploy(code=[hourly("code")])
    apply(upgraded, f"--set shop {PRUNE}", shop=[hourly("new")])


@pytest.mark.parametrize("is_piped", [False, True])
def test_the_rollback_of_a_rename_from_before_the_upgrade_makes_no_copy(site, monkeypatch, is_piped):
    site.send(A, source="file")
    site.send(hourly("b", "a", renamed_from="a"), source="file")
    older = [hourly("a", "older")]
    message = pipe(site, monkeypatch, toml_file(older), status=1) if is_piped else apply(site, jobs=older, status=1)
    assert 'add renamed_from = "b"' in message


def test_up_pauses_what_it_omits_and_is_not_refused_once_that_is_enabled(site):
    file, lines = site.folder / "jobs.toml", []
    follower = ScheduleFollower(file, site.folder / "followed", incident.client(site.owner), lines.append, lambda: 0)
    for entries in ([A, B], [A]):
        file.write_text(toml_file(entries))
        follower.apply_if_changed()
    assert (next_commands(site), owners(site)) == (["a"], {"a": "jobs.toml", "b": "jobs.toml"})
    site.cli("enable demo/b")
    file.write_text(toml_file([A, C]))
    follower.apply_if_changed()
    assert (site.names(), "`fencepost delete demo/b`" in lines[-1]) == ({"a", "b", "c"}, True)


@pytest.mark.parametrize(
    "rivals",
    [[("jobs.toml", A), ("jobs.toml", B)], [("web.toml", hourly("a", "web")), ("db.toml", hourly("a", "db"))]],
    ids=["omission", "replacement"],
)
async def test_of_two_simultaneous_applies_the_second_is_refused(site, monkeypatch, rivals):
    submit = site.live.submit

    async def submit_late(op):
        for _ in range(100):  # the other request can finish its review meanwhile
            await asyncio.sleep(0)
        return await submit(op)

    monkeypatch.setattr(site.live, "submit", submit_late)
    bodies = [
        {"schedules": [entry], "sources": [{"kind": "file", "name": name, "definitions": [f"demo/{entry['name']}"]}]}
        for name, entry in rivals
    ]
    replies = await asyncio.gather(*(site.post("apply", body, source="file") for body in bodies))
    assert [reply.get("code") for reply in replies] == [None, "unsafe_edit"]


@pytest.mark.parametrize("name", ["two words: ü", os.fsdecode(b"\xff")])
def test_any_file_name_can_own_a_schedule(site, name):
    path = site.folder / name
    for entries in ([A, B], [hourly("c", "a", renamed_from="a")]):
        path.write_text(toml_file(entries))
        site.cli(f"apply -f '{path}' {PRUNE}")
    assert site.names() == {"c"}
    assert site.row("c").earlier_names == ["a"]


def test_a_single_file_does_not_enlarge_its_request_by_listing_its_schedules(site):
    (site.folder / "jobs.toml").write_text(toml_file([hourly("long-name", "pay")]))
    assert msgspec.json.encode(load_schedule_files([site.folder / "jobs.toml"])).count(b"long-name") == 1


@pytest.mark.parametrize("query", [{}, {"source": "client"}, {"source": "code"}, {"source": "file", "set": "shop"}])
async def test_sources_must_match_the_options(site, query):
    body = {"schedules": [A], "sources": [{"kind": "file", "name": "jobs.toml", "definitions": ["demo/a"]}]}
    assert (await site.post("apply", body, **query))["code"] == "invalid_option"
