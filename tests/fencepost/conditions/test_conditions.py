import re

import pytest

from fencepost.cli import stdio
from fencepost.cli.output import plain
from fencepost.cli.text import status_text
from fencepost.cli.text.status_text import headline
from fencepost.cluster.storage import disk_space
from fencepost.conditions import find_conditions, health, summarize
from fencepost.conditions import voters as voter_conditions
from fencepost.conditions.incidents import group_incidents
from fencepost.models.outstanding.decisions import DecisionForm
from fencepost.models.status.cluster import SERVE_POOL_HINT, StatusForm
from fencepost.runner.checkpoint.ops.results import ConditionDetail, NotificationEvent
from fencepost.runner.notification_text import event_text
from tests.support.responses import build
from tests.support.screens import on_terminal

DOWN = {"connected": False, "suffrage": None}
CATCHING_UP = {"suffrage": "catching_up"}
REJECTED = {"suffrage": "not_accepted"}
LOW = {"disk_low": True}
FULL = LOW | {"disk_full": True}
SILENT = {"name": "w1", "last_contact_s": 30.0}
STRANDED = {"namespace": "shop", "cause": "task", "schedules": 0, "jobs": 0, "runs": 3}
NOT_SERVING = {"voter": "node1", "url": "https://a:7501", "is_serving": False, "problem": "connection refused"}
ROLLBACK = {"worker": "w1", "evidence": "token"}
DRAINED = {"name": "w1", "drained": "2026-01-01T00:00:00Z"}


def status(total=3, faults=(), **fields):
    """Return node1's status as the owner; `faults` apply to the last voters."""
    states = [{}] * (total - len(faults)) + list(faults)
    voters = [{"name": f"node{n}", "connected": True, "suffrage": "voter"} | each for n, each in enumerate(states, 1)]
    own = {"node": "node1", "owner": "node1", "now": "2026-01-01T00:00:00Z"}
    return build(StatusForm, own | {"voters": voters, "timing": {"contact_s": 30}} | fields)


def problems(view):
    return [(each.name, each.message) for each in summarize(find_conditions(view))]


@pytest.mark.parametrize(
    ("total", "faults", "tolerated", "lost"),
    [
        (1, [], 0, False),
        (3, [], 1, False),
        (3, [LOW], 1, False),
        (3, [FULL], 0, False),
        (3, [{"behind": True}], 0, False),
        (3, [REJECTED], 0, False),
        (3, [DOWN, FULL], 0, True),
        (5, [], 2, False),
        (5, [DOWN], 1, False),
        (5, [DOWN, CATCHING_UP], 0, False),
        (5, [DOWN, FULL], 0, False),
    ],
)
def test_failures_tolerated(total, faults, tolerated, lost):
    quorum = health.quorum(status(total, faults))
    assert (quorum.failures_tolerated, quorum.is_lost) == (tolerated, lost)


def test_a_follower_assumes_that_a_low_disk_of_a_peer_may_be_full():
    assert health.quorum(status(3, [LOW], node="node2")).failures_tolerated == 0
    assert health.quorum(status(3, [LOW], node="node3")).failures_tolerated == 1, "it knows its own disk"
    assert not health.quorum(status(5, [LOW] * 3, node="node2")).is_lost


@pytest.mark.parametrize(
    "fields",
    [
        {},
        {"backup": "2026-01-01T00:00:00Z", "now": "2026-01-03T00:00:00Z"},
        {"certificates": {"authority": 60}},
        {"workers": [{"name": "w1"}], "redirected": ["w1"]},
        {"faults": [{"suffrage": "unknown"}] * 2},
        {"workers": [SILENT | {"last_contact_s": 29.9}], "waiting_pools": ["gpu"]},
        {"workers": [SILENT | DRAINED | {"takes_nothing": True}], "unheard": ["temp"]},
        {"workers": [SILENT | {"name": "web/1"}, {"name": "web/2"}]},
        {"workers": [SILENT | {"name": "web/1", "certificate_days": 3}, {"name": "web/2", "certificate_days": 90}]},
        {"workers": [SILENT | {"name": "web/1", "denied_pools": ["gpu"]}, {"name": "web/2"}]},
        {"workers": [DRAINED, {"name": "w2", "pools": ["gpu"]}], "waiting_pools": ["gpu"]},
    ],
)
def test_healthy_states(fields):
    assert problems(status(**fields)) == []


@pytest.mark.parametrize(
    ("fields", "codes", "detail"),
    [
        ({"frozen": {"by": "olga", "because": "migration"}}, "frozen", "olga (migration)"),
        (
            {"frozen": {"by": "node1"}, "rollback": ROLLBACK, "rollback_reports": [ROLLBACK]},
            "rollback",
            "backup --from",
        ),
        (
            {"rollback_reports": [ROLLBACK], "workers": [{"name": "w1", "takes_nothing": True}]},
            "rollback_reported",
            "w1 has seen a fencing token",
        ),
        ({"trouble": "disk full"}, "not_ready", "disk full"),
        ({"faults": [DOWN]}, "voter_unreachable", "One more failure"),
        ({"faults": [DOWN, DOWN]}, "voter_unreachable", "majority"),
        ({"faults": [DOWN, DOWN], "owner": None}, "no_owner voter_unreachable", "2 of 3"),
        ({"faults": [REJECTED] * 2, "owner": None, "generation": 2}, "no_owner mixed_restores", "node2, node3"),
        ({"faults": [REJECTED] * 2, "owner": None, "generation": 1}, "no_owner disk_not_accepted", "node2, node3"),
        ({"faults": [FULL]}, "disk_full", "node3"),
        ({"faults": [LOW, LOW]}, "disk_low", "No new runs"),
        ({"certificates": {"authority": 59}}, "certificate", "59 days"),
        ({"certificates": {"node1": -1}}, "certificate", "expired"),
        ({"clock": "clock_stepped"}, "clock_stepped", "`fencepost clock accept`"),
        ({"clock": "clock_behind", "now": "2036-12-23T10:00:00Z"}, "clock_behind", "until 2036-12-23T10:00:00Z"),
        ({"workers": [], "unheard": ["w2"]}, "no_workers", "w2"),
        ({"workers": [SILENT], "redirected": ["w1"]}, "worker_cut_off", "cannot reach the owner"),
        (
            {"workers": [{"name": "w1"}], "redirected": ["w2"], "unheard": ["w2"]},
            "worker_cut_off",
            "w2. Run `fencepost doctor`",
        ),
        ({"refused": {"w2": "wrong generation"}}, "worker_refused", "wrong generation"),
        ({"workers": [SILENT | {"name": "web/1"}]}, "worker_out_of_contact", "web (30 s)"),
        ({"workers": [SILENT], "waiting_pools": ["gpu"]}, "worker_out_of_contact pool_stalled", "pool gpu"),
        ({"workers": [{"takes_nothing": True}], "waiting_pools": ["gpu"]}, "worker_no_capacity pool_stalled", "gpu"),
        ({"workers": [DRAINED], "waiting_pools": ["gpu"]}, "pool_stalled", "`fencepost undrain w1`"),
        (
            {"workers": [{"pools": ["default"]}], "waiting_pools": ["gpu"]},
            "pool_stalled",
            "`fencepost worker pools NAME",
        ),
        ({"overloaded": {"reports": "2026-01-01T00:00:00Z"}}, "overloaded", "reports (since 2026"),
        ({"stranded": [STRANDED | {"says": str(n)} for n in range(7)]}, "stranded " * 7, "cannot start: 6"),
        ({"stranded": [STRANDED | {"cause": "slots", "since": "noon"}]}, "long_wait", "since noon: 3 runs in shop"),
        ({"troubled": [{"name": "a/b", "by": "overdue"}]}, "failing", "a/b is overdue"),
        ({"faults": [{"clock_ahead_s": -90.0}], "timing": {"clock_step_s": 5}}, "clock_skew", "1 m 30 s behind"),
        ({"backup": "2026-01-01T00:00:00Z", "now": "2026-01-04T00:00:00Z"}, "backup_old", "3 days"),
        ({"faults": [{"tzdata": "2025a"}, {"tzdata": "2026a"}]}, "tzdata_mismatch", "node2 2025a, node3 2026a"),
        ({"faults": [{"behind": True}]}, "voter_behind", "node3. One more failure"),
        (
            {
                "faults": [
                    {"free_bytes": 300 << 20, "data_bytes": 700 << 20},
                    {"free_bytes": 700 << 20, "data_bytes": 100 << 20},
                ]
            },
            "snapshot_space",
            "node3 has 700 MiB free, but snapshots and backups may need 775 MiB",
        ),
        (
            {"unsuccessful_jobs": [{"namespace": "a", "task": "endpoint:shop", "outcome": "failed", "count": 2_000}]},
            "failing",
            "2,000 jobs of endpoint shop in a failed.",
        ),
        ({"consoles": [NOT_SERVING, {"is_serving": True}]}, "console_down", "at a:7501 (connection refused)"),
        ({"consoles": [NOT_SERVING, {"is_serving": None}]}, "console_down", "The console of node1"),
        ({"consoles": [NOT_SERVING]}, "no_console console_down", "applications cannot submit jobs"),
        ({"consoles": [{"certificate_days": 9, "is_expiring": True}]}, "console_certificate", "expires in 9 days"),
        ({"untold": ["ops/on-call"]}, "notification", "ops/on-call"),
    ],
)
def test_problems(fields, codes, detail):
    found = problems(status(**fields))
    assert [name for name, _ in found] == codes.split()
    assert any(detail in message for _, message in found)


@pytest.mark.parametrize(
    ("groups_before", "unseen", "expected"), [(0, [], False), (0, ["w2"], True), (5, [], True)], ids=str
)
def test_an_unserved_pool_is_repeated_only_to_add_information(groups_before, unseen, expected):
    stranded = [*[STRANDED] * groups_before, STRANDED | {"cause": "pool", "subject": "gpu"}]
    view = status(workers=[{"pools": ["default"]}], waiting_pools=["gpu"], stranded=stranded, unheard=unseen)
    assert ("pool_stalled" in dict(problems(view))) is expected


def test_one_low_disk_of_three_does_not_block_work():
    assert not health.disks_block_work(status(3, [LOW]))


def test_a_refused_worker_is_not_also_reported_as_unseen():
    assert health.unseen_workers(status(unheard=["w1", "w2"], refused={"w2": "wrong generation"})) == ["w1"]


def test_the_disk_reserve_is_that_of_the_voters():
    assert voter_conditions.LOW_DISK_BYTES == disk_space.LOW_BYTES


def test_a_notification_cannot_mention_anyone():
    event = NotificationEvent(
        "condition", "", "x", 0, detail=ConditionDetail("warning", "<!channel> @here\nBcc: a. Next.")
    )
    assert event_text(event) == "Warning: (!channel) @\u200bhere Bcc: a. Next. As of 1970-01-01T00:00:00Z."


def test_status_gives_no_all_clear_above_failed_jobs():
    assert headline(status())[1] == "No action needed."
    jobs = {"namespace": "shop", "task": "mail", "outcome": "failed", "count": 2, "run_id": "r1"}
    text = plain(headline(status(unsuccessful_jobs=[jobs])))
    assert ("No action needed" in text, "2 jobs" in text, "`fencepost recover`" in text) == (False, True, True)


def test_status_gives_no_all_clear_while_work_awaits_a_decision():
    text = plain(headline(status(), [build(DecisionForm, {"namespace": "shop", "schedule": "cleanup"})]))
    assert ("No action needed" in text, "shop/cleanup" in text, "`fencepost recover`" in text) == (False, True, True)


@pytest.mark.parametrize(("absent", "advises_pools"), [([], True), (["w2"], False)])
def test_a_pool_whose_worker_was_only_stopped_gets_no_advice_on_pools(absent, advises_pools):
    group = STRANDED | {"cause": "pool", "subject": "gpu", "says": SERVE_POOL_HINT, "absent_workers": absent}
    view = status(workers=[{"pools": ["default"]}], waiting_pools=["gpu"], stranded=[group], unheard=absent)
    assert any("worker pools" in message for _, message in problems(view)) is advises_pools


def test_a_failure_does_not_hide_that_no_worker_is_connected():
    jobs = {"namespace": "shop", "task": "mail", "outcome": "interrupted", "ended_at": "2026-01-01T00:00:00Z"}
    incidents = group_incidents(find_conditions(status(workers=[], unsuccessful_jobs=[jobs])), 3)
    assert [each.name for each in incidents] == ["no_workers", "outstanding"]


@pytest.mark.parametrize(
    ("fields", "cause", "mentions"),
    [({"workers": [], "unheard": ["w1"]}, "task", 1), ({"workers": [DRAINED]}, "drained", 3)],
)
def test_a_terminal_gives_the_reason_and_the_next_step_of_waiting_work_once(fields, cause, mentions):
    waiting = STRANDED | {"cause": cause, "pool": "gpu", "says": "REASON", "absent_workers": fields.get("unheard", [])}
    page = status_text.status(status(stranded=[waiting], waiting_pools=["gpu"], **fields))
    text = " ".join(on_terminal(80, lambda: stdio.write_stdout(stdio.render_page(page, False))).split())
    assert ("3 runs in shop" in text, "REASON" in text, "backup" in text) == (True, False, False)
    assert (len(re.findall("(?i)start (it|worker)|`fencepost", text)), text.count("w1")) == (1, mentions), text
