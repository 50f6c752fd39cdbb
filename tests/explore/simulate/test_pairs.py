"""Pair plans: the table has every change, a fixed sample passes, and the oracle detects earlier versions' defects."""

import inspect
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

import fencepost
from fencepost.commands import parser
from fencepost.runner.authorization import LISTENERS
from fencepost.runner.checkpoint.apply.schedules import pause
from fencepost.runner.management.deployment import review
from fencepost.runner.management.deployment.checks import other_namespaces
from tests.explore.simulate.cutover_faults import never_wait
from tests.explore.simulate.old_rules import run_with_old_rules
from tests.explore.simulate.pairs import (
    every_pair,
    history,
    oracle,
    pager,
    periods,
    quiet_commands,
    required_work,
    resolved_work,
    timetable,
)
from tests.explore.simulate.pairs.actions import ACTIONS
from tests.explore.simulate.pairs.interfaces import Outcome
from tests.explore.simulate.pairs.plans import INTERFACES, REPORT, draw_pairs, pair_plan
from tests.explore.simulate.pairs.scenario import PairScenario
from tests.explore.simulate.plan import Action, Plan
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan
from tests.explore.simulate.simulate import REGRESSIONS
from tests.support.failures import FAILURES

PARTS = 500
ADD_ONCE = Action(0, "add_once")

# Changes that are not in the table of actions, by the reason.
NOT_PAIRED = {
    "webhooks are delivered at least once, which job and backlog plans check": (
        *("POST /v1/redeliver", "POST /v1/endpoints/delete", "POST /v1/endpoints/enable"),
        *("fencepost redeliver", "fencepost endpoint delete", "fencepost endpoint enable", "fencepost notify test"),
        "Client.submit_webhook",
    ),
    "changes access, which fault plans check": (
        *(f"POST /v1/credentials/{each}" for each in ("add", "rotate", "revoke", "pools")),
        *(f"fencepost credential {each}" for each in ("add", "issue", "rotate", "revoke")),
        *("POST /v1/join", "fencepost join", "fencepost worker add", "fencepost worker pools"),
    ),
    "only raises a condition": ("POST /v1/apply/refusal",),
    "changes the voters, and no run or definition": (
        *("POST /v1/voters/replace", "POST /v1/voters/invite", "POST /v1/backup"),
        *(
            f"fencepost {each}"
            for each in (
                "voter invite",
                "voter prepare",
                "voter replace",
                "voter enable-remote-access",
                "init",
                "grow",
                "migrate",
            )
        ),
    ),
    "works on a stopped voter's files; the plans call its function on the tables": ("fencepost restore",),
    "sends the requests of attest, resolve, rerun and backfill, which are paired": ("fencepost recover",),
    "starts a server": tuple(f"fencepost {each}" for each in ("dev", "up", "runner", "worker", "console", "mcp")),
    "uses only local files": (
        *(f"fencepost {each}" for each in ("import", "validate", "schema", "completion", "docs", "doctor")),
        *("fencepost calendar write", "fencepost worker allow-users"),
    ),
}

# The state, and any earlier actions, after which an action changes something; by default "scheduled".
TAKES_EFFECT_AFTER = {
    "apply": ("scheduled", "delete"),
    "roll back": ("scheduled", "edit"),
    "resume": ("running and paused",),
    "resume --catch-up": ("running and paused",),
    "reuse a name": ("scheduled", "rename and edit"),
    "add a check": ("running, with a dependant",),
    "pause the dependant": ("running, with a dependant",),
    "resume the dependant": ("running, with a dependant", "pause the dependant"),
    "backfill the dependant --force": ("attested, but complete", REPORT),
    "backfill the webhook": ("succeeded", "deploy a webhook"),
    "rerun --current": ("failed", "edit"),
    "undrain": ("scheduled", "drain"),
    "unfreeze": ("scheduled", "freeze"),
    "backfill": ("running", "clock accept"),
    "backfill --force": ("succeeded", "restore an old backup", REPORT),
    "backfill --succeeded": ("unknown, but complete", "restore an old backup", REPORT),
    "cancel": ("running",),
    "cancel --schedule": ("running",),
    "rerun": ("failed",),
    "attest --restored": ("restored without its success",),
    "rerun --restored": (
        "scheduled",
        Action(0, "declare", (True,)),
        "drain",
        "trigger",
        Action(0, "backup", ("recent",)),
        "restore",
        "attest --restored",
    ),
    "rerun all": ("failed",),
    "rerun --succeeded": ("succeeded",),
    "rerun --state Pending": ("awaiting a retry",),
    "rerun --force": ("failed", "restore", REPORT),
    "rerun all --state Quiesced": ("attested, but complete",),
    **dict.fromkeys(("resolve --done", "resolve all --not-needed"), ("failed",)),
    "resolve a range": ("running", "clock accept"),
    "resolve --period": ("due later today", ADD_ONCE),
    "paste as printed": ("succeeded", Action(0, "outage", (400,))),
    "resolve --undo": ("failed", "resolve --done"),
    "resolve as printed": ("cancelling", "toggle required", "trigger"),
    "run as printed": ("cancelling", "toggle required", "trigger", Action(0, "wait", (21,))),
    **dict.fromkeys(("attest", "attest --host", "attest --worker"), ("unknown, but complete",)),
}
CHANGES_NOTHING = {"change the namespace", "submit again", "reuse a name"}

VERSION_4_COPIES = {
    ("unknown after a crash", "rename"): "rule 2: launched despite an Unknown hold",
    ("running", "rename", "trigger"): "rule 2: launched despite the overlap policy",
}
VERSION_4_DEFECTS = {
    ("attested, but complete", "rerun", "freeze"): "rule 1: repeated a reported success without its override",
    ("failed, clock behind", "clock rewind", "rerun all"): "rule 3: a run holds its slot until a rewound time",
    ("running, with a dependant, rewound",): "rule 3: a run holds its slot until a rewound time",
    ("scheduled, clock behind", "freeze", "submit"): "rule 3: `submit` succeeded, but the work never launched",
}
VERSION_5_DEFECTS = {
    "reruns_beside_a_live_occurrence_and_a_dependant": "rule 4: a rerun or backfill displaced a live occurrence",
    "dependant_paused_while_its_upstream_runs": "rule 4: the dependant did not follow",
    "backfill_of_a_webhook_that_a_restore_lost": "rule 4: a webhook arrived under a second key",
}
"""By saved plan, what goes wrong under cluster version 5."""
VERSION_6_DEFECTS = {
    ("failed, and a dependant replaced a cron schedule", "rerun"): "rule 1: nobody asked to repeat a reported success",
    ("succeeded, with a paused dependant", "resume the dependant"): "rule 4: the paused dependant recorded nothing",
    ("paused for three periods, with a slow dependant", "resume --catch-up"): "rule 4: the dependant did not follow",
}
VERSION_7_DEFECTS = {
    ("failed, and a new dependant has a tenant's target", "rerun"): "rule 4: the dependant did not follow",
}
PAIRS_WARNED_OF = {
    ("running, with a dependant", "add a check"): "rule 4: an edit skipped a waiting occurrence",
    ("pruned for a period", "roll back"): "rule 4: a revival hid a missed run",
}

SAMPLE = [
    *VERSION_4_DEFECTS,
    *VERSION_6_DEFECTS,
    *VERSION_7_DEFECTS,
    *PAIRS_WARNED_OF,
    ("succeeded today, from a list", "retime later"),
    ("running and paused", "prune", "roll back"),
    ("unknown after a crash", "rename", "trigger"),
    ("running and paused", "rename and edit", "roll back"),
    ("succeeded", "rename", "backfill"),
    ("succeeded", "deploy others", "apply"),
    ("succeeded", "put_schedule", "prune"),
    ("timed out, but complete", "rerun all", "rerun"),
    ("failed outside retry_on", "rerun all"),
    ("failed permanently", "rerun all"),
    ("succeeded", "rerun --succeeded", REPORT, "rerun"),
    ("unknown, but complete", "cancel", REPORT, "rerun"),
    ("awaiting a retry", "pause --hold", "restore"),
    ("awaiting a retry", "pause --hold", "rerun --state Pending"),
    ("restored while running", "attest", "rerun"),
    ("restored without its success", "attest", "rerun all --state Quiesced"),
    ("restored without its rerun", "rename", "rerun all"),
    ("restored while running", "restore an old backup", "backfill", "backfill --force"),
    ("restored while running", "restore an old backup", REPORT, "backfill", "backfill --force"),
    ("unknown, but complete", "restore an old backup", REPORT, "backfill --force"),
    ("failed, rewound", "rerun all", "cancel --schedule"),
    ("cancelled before its launch", "rerun", "restore", REPORT, "rerun --force"),
    ("failed, clock behind", "restore an old backup", "apply"),
    ("scheduled, rewound", "cancel all"),
    ("stranded", "rename and edit"),
    ("running, with a dependant", "prune", "rename"),
    ("skipped", "rerun", "backfill"),
    ("failed", "edit", "rerun --current"),
    ("attested, but complete", "backfill the dependant --force", REPORT, "backfill the dependant --force"),
]


def run(plan):
    with logs_silenced():
        return run_plan(plan)


def _commands(command):
    """Yield the commands that have an operation key, and those that do not use the API client."""
    if command.get_default("main") or "--key" in command.options:
        yield command.prog
    for each in command.commands:
        yield from _commands(each)


def state_changing_interfaces():
    routes = {f"{method} {path}" for method, path in LISTENERS["management"] if method != "GET"}
    methods = {
        f"{owner.__name__}.{name}"
        for owner in (fencepost.Client, fencepost.Job)
        for name, method in inspect.getmembers(owner, inspect.isfunction)
        if "key" in inspect.signature(method).parameters
    }
    return routes | methods | set(_commands(parser()))


def test_the_table_has_every_route_command_and_method_that_changes_state(monkeypatch):
    monkeypatch.setattr(PairScenario, "_finish", AsyncMock())
    used = set()
    for name in ACTIONS:
        for interface in INTERFACES:
            result = run(pair_plan(*TAKES_EFFECT_AFTER.get(name, ["scheduled"]), name, interface=interface))
            assert result.last_step.has_changed == (name not in CHANGES_NOTHING), "\n".join(result.transcript)
            used |= result.interfaces.used
    not_paired = {each for names in NOT_PAIRED.values() for each in names}
    assert state_changing_interfaces() - used == not_paired, "add an action to pairs/actions.py for each new change"


@pytest.mark.parametrize("case", SAMPLE, ids="; ".join)
@pytest.mark.parametrize("interface", INTERFACES)
def test_fixed_pair(case, interface):
    result = run(pair_plan(*case, interface=interface))
    assert not result.violations, "\n".join(result.transcript)


@pytest.mark.parametrize("interface", INTERFACES)
def test_a_resolved_period_gets_no_run(interface):
    steps = ADD_ONCE, "resolve --period", Action(0, "wait", (10,)), "backfill", "trigger"
    result = run(pair_plan("due later today", *steps, interface=interface))
    assert not result.violations, "\n".join(result.transcript)
    assert [each.work for each in result.oracle.launches()] == ["job:order-1"]


@pytest.mark.parametrize("case", VERSION_4_COPIES, ids="; ".join)
def test_oracle_detects_the_copy_that_a_rename_left_under_version_4(case, monkeypatch):
    monkeypatch.setattr(review, "with_ownership", lambda _request, op: op)
    plan = pair_plan(*case, idempotent=True)  # the owner refuses a copy of other work
    assert VERSION_4_COPIES[case] in "\n".join(run_with_old_rules(plan, 4).violations)


@pytest.mark.parametrize("case", VERSION_4_DEFECTS, ids="; ".join)
def test_oracle_detects_defect_of_version_4(case):
    assert VERSION_4_DEFECTS[case] in "\n".join(run_with_old_rules(pair_plan(*case), 4).violations)


@pytest.mark.parametrize("case", VERSION_6_DEFECTS, ids="; ".join)
def test_oracle_detects_defect_of_version_6(case):
    assert VERSION_6_DEFECTS[case] in "\n".join(run_with_old_rules(pair_plan(*case), 6).violations)


@pytest.mark.parametrize("case", VERSION_7_DEFECTS, ids="; ".join)
def test_oracle_detects_defect_of_version_7(case):
    assert VERSION_7_DEFECTS[case] in "\n".join(run_with_old_rules(pair_plan(*case), 7).violations)


@pytest.mark.parametrize("case", PAIRS_WARNED_OF, ids="; ".join)
def test_oracle_detects_a_pair_without_its_warning(case, monkeypatch):
    monkeypatch.setattr(Outcome, "warnings", [])
    assert PAIRS_WARNED_OF[case] in "\n".join(run(pair_plan(*case)).violations)


def saved_plan(name):
    return Plan.from_json((REGRESSIONS / f"{name}.json").read_text())


@pytest.mark.parametrize("name", VERSION_5_DEFECTS)
def test_oracle_detects_defect_of_version_5(name):
    assert VERSION_5_DEFECTS[name] in "\n".join(run_with_old_rules(saved_plan(name), 5).violations)


def test_oracle_detects_a_copy_in_another_namespace(monkeypatch):
    monkeypatch.setattr(other_namespaces, "find_namesakes", lambda *_: [])
    monkeypatch.setattr(other_namespaces, "find_payment_elsewhere", lambda *_: [])
    violations = run(saved_plan("schedule_moved_to_another_namespace")).violations
    assert "rule 4: a period ran twice" in "\n".join(violations)


def test_oracle_detects_a_new_time_that_does_not_wait(monkeypatch):
    never_wait(monkeypatch)
    assert "rule 4: a period ran twice" in "\n".join(run(saved_plan("daily_schedule_moved_later")).violations)


def test_a_restore_excuses_nothing_that_preceded_it(monkeypatch):
    never_wait(monkeypatch)
    next_day = Action(0, "wait", (70,)), Action(0, "outage", (timetable.DAY_S,)), Action(0, "wait", (40,))
    plan = pair_plan("succeeded today", "retime later", *next_day, "restore", idempotent=True)
    assert "rule 4: a period ran twice" in "\n".join(run(plan).violations)


def test_oracle_detects_a_change_that_nobody_asked_for(monkeypatch):
    monkeypatch.setitem(ACTIONS, "pause", lambda operator: operator._command("disable shop/report"))
    assert run(pair_plan("succeeded today", "pause")).violations == ["rule 4: changed without being asked: report"]


@pytest.mark.parametrize("interface", INTERFACES)
def test_routine_deployments_give_no_warning_that_would_excuse_them(interface):
    def warnings(*actions):
        return run(pair_plan("succeeded today", *actions, interface=interface)).interfaces.warnings

    assert warnings("edit", "rename and edit", "roll back", "deploy others", "prune", "apply") == warnings()


def test_oracle_detects_a_lost_hold(monkeypatch):
    monkeypatch.setattr(pause, "_SET_ENABLED", pause._SET_ENABLED.replace("held_ms = ?", "held_ms = ? + NULL"))
    violations = run(pair_plan("awaiting a retry", "pause --hold")).violations
    assert [each.split(": ")[1] for each in violations] == ["a pause was changed", "a pause was lost"]


def test_saved_plan_replays_exactly():
    def launches(plan):
        return [line for line in run(plan).transcript if " launch " in line]

    plan = draw_pairs(1)
    assert launches(plan) == launches(Plan.from_json(plan.to_json())) != []


def test_oracle_uses_no_product_code():
    for module in (history, oracle, pager, periods, quiet_commands, required_work, resolved_work, timetable):
        assert "fencepost" not in Path(module.__file__).read_text()


def test_the_search_of_all_pairs_saves_each_failing_plan(tmp_path, monkeypatch):
    monkeypatch.setattr(Outcome, "warnings", [])  # so that the pair fails

    def try_one_pair(*_, **__):
        result = every_pair.Result()
        result.run("pruned for a period", "roll back", interface="cli")
        return result

    monkeypatch.setattr(every_pair, "try_pairs", try_one_pair)
    assert every_pair.main(["0", str(len(every_pair.starts())), "--jobs=1", f"--save={tmp_path / 'plans'}"]) == 1
    (saved,) = (tmp_path / "plans").iterdir()
    assert "a revival hid a missed run" in run(Plan.from_json(saved.read_text())).violations[0]


@pytest.mark.exhaustive
@pytest.mark.timeout(1_800)
@pytest.mark.parametrize("part", range(PARTS))
def test_every_pair(part, pytestconfig):
    assert every_pair.main([str(part), str(PARTS), "--jobs=1", f"--save={pytestconfig.rootpath / FAILURES}"]) == 0


@pytest.mark.parametrize("idempotent", [True, False])
def test_the_commands_after_a_restore_repeat_only_idempotent_work(idempotent):
    steps = ("attest --restored", "rerun --restored", "rerun --restored")
    plan = pair_plan("pending", Action(0, "backup", ("recent",)), "restore", *steps, idempotent=idempotent)
    result = run(plan)
    transcript = "\n".join(result.transcript)
    assert not result.violations, transcript
    assert transcript.count("$ fencepost rerun --restored --as-of") == idempotent, transcript


def test_a_restored_run_is_not_repeated_once_its_schedule_declares_false():
    steps = ("attest --restored", "freeze", "rerun --restored", Action(0, "declare", (False,)), "unfreeze")
    result = run(pair_plan("pending", Action(0, "backup", ("recent",)), "restore", *steps, idempotent=True))
    transcript = "\n".join(result.transcript)
    assert "$ fencepost rerun --restored --as-of" in transcript
    assert not result.violations, transcript
