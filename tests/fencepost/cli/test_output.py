"""Output to a pipe and to a runner's standard input. `test_screens.py` covers terminal output."""

from typing import Any

import pytest

from fencepost.cli.output import Bad, Page, Table, plain
from fencepost.cli.text import change_text, run_details_text, run_text, status_text
from fencepost.client.formatting import format_duration
from fencepost.client.results import Result
from fencepost.models.common import Decided
from fencepost.models.definitions import Applied, PreviewForm
from fencepost.models.queries import RunOrRange
from fencepost.models.runs import EventForm, ShowForm
from fencepost.models.schedules import Triggered
from fencepost.models.status.cluster import StatusForm
from tests.support.incident import render_page
from tests.support.responses import build

ATTEMPT = {
    "row_revision": 204,
    "n": 1,
    "state": "Unknown",
    "worker": "worker1",
    "incarnation": "a4",
    "epoch": 3,
    "permit": 7,
    "execution_id": None,
    "started_at": None,
    "ended_at": None,
    "exit_code": None,
}
RUN = {
    "namespace": "demo",
    "schedule": "close",
    "schedule_id": "s",
    "scheduled_for": "2026-03-29T01:00:00Z",
    "run_id": "r1",
    "state": "Unknown",
    "reason": None,
    "attempts": [ATTEMPT],
}
RANGE = RUN | {
    "scheduled_until": "2026-03-29T01:00:09Z",
    "count": 10,
    "run_id": None,
    "state": "Skipped",
    "reason": "overlap",
    "blocked_by": "r0",
    "attempts": [],
}
MANUAL = RUN | {"scheduled_for": None, "triggered_at": "2026-03-29T02:00:00.123Z", "state": "Active"}
FULL = ATTEMPT | {
    "reason": "worker_out_of_contact",
    "evidence": "boot id changed\nticket 7\x1b[2J",
    "tail": "last\nwords\n",
}


def shown(**changes: Any) -> str:
    return plain(run_details_text.run(build(ShowForm, RUN | {"attempts": [], "unknown_because": None} | changes)))


def test_the_runs_table_shows_runs_skip_ranges_and_triggered_runs() -> None:
    assert plain(run_text.runs(build(list[RunOrRange], [RUN, RANGE, MANUAL]))).split("\n") == [
        "SCHEDULE    PLANNED FOR               STATE    TOOK  RUN  WHY",
        "demo/close  2026-03-29T01:00:00Z      Unknown  -     r1   -",
        "demo/close  2026-03-29T01:00:00Z      Skipped  -     -    overlap with run r0; 10 times, until 2026-03-29T01:00:09Z",
        "demo/close  2026-03-29T02:00:00.123Z  Active   -     r1   triggered",
    ]


def test_a_failed_run_shows_its_exit_code_and_how_long_it_took() -> None:
    first = ATTEMPT | {"started_at": "2026-03-29T01:00:00Z", "ended_at": "2026-03-29T01:03:20.400000Z", "exit_code": 3}
    failed = RUN | {"state": "Failed", "reason": "exit", "attempts": [first]}
    again = failed | {"attempts": [first, first | {"n": 2, "ended_at": "2026-03-29T01:00:00.300000Z"}]}
    text = plain(run_text.runs(build(list[RunOrRange], [failed, again])))
    assert "Failed  3m20s  r1   exit 3\n" in text
    assert text.endswith("Failed  0.3s   r1   exit 3; attempt 2")


@pytest.mark.parametrize(
    ("length_s", "expected"),
    [(0, "0.0 s"), (9.44, "9.4 s"), (42.4, "42 s"), (59.6, "1 m 0 s"), (18_720, "5 h 12 m"), (273_600, "3 d 4 h")],
)
def test_durations_are_human_readable(length_s: float, expected: str) -> None:
    assert format_duration(length_s) == expected


def test_control_characters_in_a_response_are_escaped() -> None:
    event = {"revision": 1, "at": "t", "actor": "w\x1b[2J", "run_id": None, "attempt": None, "op": "lose", "from": None}
    text = plain(
        run_text.events(build(list[EventForm], [event | {"to": "a\nb", "why": "\udce9\u202e", "evidence": "x\x1b"}]))
    )
    assert all(line.isprintable() for line in text.split("\n"))
    assert len(text.split("\n")) == 2
    assert plain([Bad("one\nline\x1b[31m")]).isprintable()


@pytest.mark.parametrize("width", [None, 20, 80])
@pytest.mark.parametrize("local", [False, True])
@pytest.mark.parametrize(
    "text",
    [
        "2026-13-45T99:99:99Z",
        "0001-01-01T00:00:00Z",
        "9999-12-31T23:59:59Z",
        "`2026-01-01T00:00:00Z",
        "[red]x[/]",
        "",
        "- ",
    ],
)
def test_untrusted_text_renders_as_printable_lines(width: int | None, text: str, *, local: bool) -> None:
    page: Page = [text, Bad(text), Table(("A", "B"), [(text, text), ("b", f"{text} {'long ' * 30}")], droppable=("A",))]
    shown = render_page(page, width, local=local)
    assert all(line.isprintable() for line in shown.split("\n"))
    assert "[red]x[/]" in shown or "red" not in text


def test_show_begins_with_the_next_step_and_quotes_what_a_job_reported() -> None:
    parts = shown(attempts=[FULL], uncertainty_summary=["What happened.", "What it holds up."]).split("\n\n")
    next_step, *summary = parts[0].split("\n")
    assert ("`fencepost recover`" in next_step, summary) == (True, ["What happened.", "What it holds up."])
    assert parts[3] == "Last output:\n  last\n  words"
    text = shown(state="Cancelling", attempts=[FULL | {"state": "Cancelling", "unresolved": True}])
    assert "\n1  Cancelling, unresolved  worker1" in text
    report = {"at": "2026-03-29T01:00:05Z", "code": "quiet", "text": "stopped", "message": FULL["evidence"]}
    ended = shown(state="Quiesced", attempts=[FULL | {"state": "Quiesced", "reports": [report]}])
    assert "Evidence:\n- 2026-03-29T01:00:05Z stopped: boot id changed ticket 7\ufffd[2J" in ended


def test_show_reports_what_a_pending_run_waits_for() -> None:
    assert "\n\nWaiting for: a place in pool a\n\n" in shown(
        state="Pending", attempts=[], waits_for="a place in pool a"
    )
    assert "Waiting for" not in shown(state="Pending", attempts=[], waits_for=None)


STATUS: dict[str, Any] = {
    "node": "node2",
    "owner": None,
    "epoch": 3,
    "voters": [{"name": "node1", "connected": False, "applied_index": 11}],
    "workers": None,
    "runs": {"Succeeded": 5, "Skipped": 10, "Failed": 0},
    "clock": None,
    "unresolved": 0,
    "troubled": [],
}


def test_status_lists_voting_rights_and_unseen_workers():
    voters = [
        {"name": "node1", "connected": True, "suffrage": "not_accepted"},
        {"name": "node2", "connected": True, "suffrage": "voter", "disk_full": True},
    ]
    view = STATUS | {"owner": "node2", "voters": voters, "workers": [], "unheard": ["temp2"]}
    text = plain(status_text.status(build(StatusForm, view)))
    assert "\nnode1  yes        not accepted" in text
    assert "\nnode2  yes        no, disk full" in text
    assert "\ntemp2: stopped, or not seen since node2 took over." in text
    assert "Recorded runs: 10 Skipped, 5 Succeeded." in text


@pytest.mark.parametrize(
    ("owner", "peer", "has_indexes"),
    [
        ("node2", {}, False),
        ("node2", {"connected": False, "suffrage": None}, False),
        ("node2", {"behind": True}, True),
        ("node2", {"suffrage": "catching_up"}, True),
        ("node2", {"disk_full": True}, True),
        (None, {}, False),
    ],
)
def test_status_shows_raft_counters_only_where_they_explain_a_problem(owner, peer, has_indexes):
    voters = [{"name": name, "connected": True, "suffrage": "voter"} for name in ("node1", "node2", "node3")]
    voters[0] |= peer
    page = status_text.status(build(StatusForm, STATUS | {"owner": owner, "voters": voters}))
    assert ("APPLIED INDEX" in render_page(page, 200)) == has_indexes
    assert "epoch" not in plain(page)
    assert "APPLIED INDEX" in plain(page), "a pipe's columns are stable"


@pytest.mark.parametrize(
    ("workers", "runs", "has_details"),
    [
        ({"worker1": None}, {"Active": 1}, False),
        ({"worker1": None}, {"Pending": 1}, True),
        ({"worker1": ["shop"]}, {}, True),
        ({"worker1": None, "worker2": None}, {}, True),
    ],
)
def test_a_single_server_shows_slots_and_scopes_only_where_they_explain_something(workers, runs, has_details):
    fields = {
        "owner": "node1",
        "voters": [{"name": "node1", "connected": True, "suffrage": "voter"}],
        "workers": [{"name": name, "namespaces": scope, "pools": ["default"]} for name, scope in workers.items()],
        "runs": runs,
    }
    page = status_text.status(build(StatusForm, STATUS | fields))
    assert "worker1" in render_page(page, 200)
    for detail in ("SLOTS", "pool default", "tzdata"):
        assert (detail in render_page(page, 200), detail in plain(page)) == (has_details, True)


@pytest.mark.parametrize(("state", "is_shown"), [("Pending", False), ("Skipped", True)])
def test_a_terminal_shows_the_state_of_a_triggered_run_only_if_it_was_skipped(state, is_shown):
    page = change_text.format_outcome(Result({"run_id": "r1", "state": state, "again": False}, Triggered))
    assert (state in render_page(page, 200), state in plain(page)) == (is_shown, True)


def test_status_on_an_isolated_voter_does_not_claim_that_the_cluster_has_no_owner():
    voters = [{"name": name, "connected": name == "node2", "suffrage": "voter"} for name in ("node1", "node2", "node3")]
    text = plain(status_text.status(build(StatusForm, STATUS | {"node": "node2", "owner": None, "voters": voters})))
    assert text.splitlines()[0] == (
        "node2 sees no owner. Voters connected to node2: 1/3."
        " No new runs start, unless the voters that it cannot reach have an owner."
    )


def test_status_on_an_unconnected_replacement_blames_no_other_voter():
    voters = [{"name": "node1", "connected": False}, {"name": "node2", "connected": True, "suffrage": "not_accepted"}]
    view = STATUS | {"node": "node2", "owner": None, "voters": voters, "generation": 2}
    text = plain(status_text.status(build(StatusForm, view)))
    assert text.startswith("node2 is a replacement and has not found the owner yet.")
    assert "node2 has not connected to node1 yet." in text
    assert not any(claim in text for claim in ("no new runs start", "unreachable", "different restore"))


def test_status_on_a_replaced_host_that_returns_blames_no_other_voter():
    voters = [{"name": "node1", "connected": False}, {"name": "node2", "connected": True, "suffrage": "voter"}]
    trouble = "node1 rejects this voter: this disk of node2 was replaced by disk 26d8 (entry 1103) and cannot be reused"
    view = STATUS | {"node": "node2", "owner": None, "voters": voters, "trouble": trouble}
    text = plain(status_text.status(build(StatusForm, view)))
    assert text.startswith("This node2 was replaced and cannot see the cluster.")
    assert trouble in text
    assert not any(claim in text for claim in ("no new runs start", "unreachable"))


def test_status_says_that_an_upgrade_is_under_way_until_all_voters_run_the_new_program() -> None:
    voters = [{"name": f"node{n}", "connected": True, "applied_index": 11, "version": 13} for n in (1, 2, 3)]
    answer = STATUS | {"owner": "node1", "cluster_version": 12, "voters": [*voters[:2], voters[2] | {"version": None}]}
    answer |= {"node": "node1", "term": 4}
    for new in ({"term": 0}, {"voters": [voters[0] | {"suffrage": "not_accepted"}]}):
        assert "Upgrade in" not in plain(status_text.status(build(StatusForm, answer | new)))
    assert "Upgrade in progress; upgraded: node1, node2." in plain(status_text.status(build(StatusForm, answer)))
    for finished in ({"cluster_version": 13}, {"voters": [each | {"version": 12} for each in voters]}):
        assert "Upgrade in" not in plain(status_text.status(build(StatusForm, answer | finished)))


def test_change_and_dry_run_output() -> None:
    def outcome(answer, model=Triggered):
        return plain(change_text.format_outcome(Result(answer, model)))

    assert outcome({"run_id": "r1", "open": ["a", "b"], "again": False}) == "done\nrun_id: r1\nopen: a\nopen: b"
    named = {"namespace": "demo", "name": "close", "schedule_id": "s", "outcome": "created"}
    assert outcome({"schedules": [named], "pools": ["p"], "endpoints": [], "again": False}, Applied) == (
        "done\nschedules: demo/close created\npools: p"
    )
    assert outcome({"again": True}, Decided) == "done (earlier request with this key)"
    assert outcome(None) == "done"
    skipped = {"run_id": "r1", "state": "Skipped", "reason": "overlap", "again": False}
    assert outcome(skipped).split("\n")[0] == "recorded, not launched"
    assert outcome(skipped | {"again": True}).split("\n")[0] == "recorded, not launched (earlier request with this key)"
    assert change_text.skip_reason(build(Triggered, skipped)).startswith(
        "run r1 was recorded as Skipped (overlap: an earlier run"
    )
    assert change_text.skip_reason(build(Triggered, skipped | {"blocked_by": "r0"})).endswith(
        "; see `fencepost show r0` for the blocking run"
    )
    assert (
        change_text.skip_reason(build(Triggered, {"run_id": "r1", "reason": "late"}))
        == "run r1 was recorded as Skipped (late)"
    )
    preview = {"creates": ["demo/a"], "changes": ["demo/b"], "unchanged": ["demo/c"], "pools": ["reports", "gpu"]}
    lines = ["would create demo/a", "would change demo/b", "would create pool reports", "would change pool gpu"]
    assert change_text.apply_preview(build(PreviewForm, preview | {"new_pools": ["reports"]})) == [
        *lines,
        "unchanged demo/c",
    ]


def test_show_states_the_retry_policy_in_words() -> None:
    once = {"attempts": 1, "backoff_ms": 1_000, "factor": 2.0, "max_ms": 300_000, "on_exit_codes": None}
    assert "\nretry        none\n" in shown(retry=once)
    thrice = {"attempts": 3, "backoff_ms": 1_500, "factor": 1.5, "max_ms": 60_000, "on_exit_codes": [-9, 75]}
    assert "3 attempts; backoff 1.5 s, factor 1.5, at most 60 s; only after exit codes -9, 75" in shown(retry=thrice)
    assert "until the deadline; backoff 1 s" in shown(retry=once | {"attempts": None})


def test_show_reports_a_deliverys_response() -> None:
    tried = FULL | {"state": "Failed", "http_status": 503, "reason": "http", "tail": "try later"}
    text = shown(state="Failed", reason="http", attempts=[tried], endpoint="ledger", idempotency_key="k1")
    assert "\nwhy          HTTP 503\n" in text
    assert "\nendpoint     ledger\nkey          k1\n" in text
    assert "  HTTP 503  " in text
    assert "Result:\n  try later" in text


def test_status_summarizes_excess_worker_instances() -> None:
    names = ["db1", *(f"web/{n:08x}" for n in range(300)), "web2"]
    workers = [{"name": name, "last_contact_s": 1.0, "incarnation": "i"} for name in names]
    text = plain(status_text.status(build(StatusForm, STATUS | {"owner": "node2", "clock": "ok", "workers": workers})))
    assert [line.split()[0] for line in text.split("\n") if line.startswith(("db", "web"))] == [
        *names[:21],
        "web/…",
        "web2",
    ]
    assert "280 more" in text


def test_status_reports_mixed_tzdata():
    def text(*versions):
        voter = {"connected": True, "applied_index": 11}
        voters = [voter | {"name": f"node{n}", "tzdata": each} for n, each in enumerate(versions, start=1)]
        return plain(status_text.status(build(StatusForm, STATUS | {"owner": "node1", "voters": voters})))

    assert "different tzdata versions (node1 2025.2, node3 2026.6)" in text("2025.2", None, "2026.6")
    assert "different tzdata" not in text("2026.6", None, "2026.6")


def test_status_shows_no_applied_index_for_a_disconnected_voter():
    voter = {"suffrage": None, "disk_id": None}
    voters = [
        voter | {"name": "node1", "connected": False, "applied_index": 1},
        voter | {"name": "node2", "connected": True, "applied_index": 900},
    ]
    text = plain(status_text.status(build(StatusForm, STATUS | {"node": "node2", "voters": voters})))
    rows = [line.split() for line in text.split("\n")]
    assert ["node1", "no", "-", "-", "-"] in rows
    assert ["node2", "yes", "-", "900", "-"] in rows
