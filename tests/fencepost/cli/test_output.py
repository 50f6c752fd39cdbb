"""What a pipe and a runner's standard input get; `test_screens.py` shows the rest as people see it."""

from typing import Any

import pytest

from fencepost.cli import change_text, run_text, schedule_text, status_text
from fencepost.cli.output import Bad, Page, Table, format_duration, plain
from tests.rigs.night import drawn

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
    return plain(run_text.run(RUN | {"attempts": [], "unknown_because": None} | changes))


def test_runs_ranges_and_triggered_runs_side_by_side() -> None:
    assert plain(run_text.runs([RUN, RANGE, MANUAL])).split("\n") == [
        "SCHEDULE    PLANNED FOR               STATE    TOOK  RUN  WHY",
        "demo/close  2026-03-29T01:00:00Z      Unknown  -     r1   -",
        "demo/close  2026-03-29T01:00:00Z      Skipped  -     -    overlap with run r0; 10 times, until 2026-03-29T01:00:09Z",
        "demo/close  2026-03-29T02:00:00.123Z  Active   -     r1   triggered",
    ]


def test_a_failed_run_shows_its_exit_code_and_how_long_it_took() -> None:
    first = ATTEMPT | {"started_at": "2026-03-29T01:00:00Z", "ended_at": "2026-03-29T01:03:20.400000Z", "exit_code": 3}
    failed = RUN | {"state": "Failed", "reason": "exit", "attempts": [first]}
    again = failed | {"attempts": [first, first | {"n": 2, "ended_at": "2026-03-29T01:00:00.300000Z"}]}
    text = plain(run_text.runs([failed, again]))
    assert "Failed  3m20s  r1   exit 3\n" in text
    assert text.endswith("Failed  0.3s   r1   exit 3; attempt 2")


@pytest.mark.parametrize(
    ("length_s", "told"),
    [(0, "0.0 s"), (9.44, "9.4 s"), (42.4, "42 s"), (59.6, "1 m 0 s"), (18_720, "5 h 12 m"), (273_600, "3 d 4 h")],
)
def test_a_length_of_time_as_people_say_it(length_s: float, told: str) -> None:
    assert format_duration(length_s) == told


def test_nothing_in_an_answer_is_obeyed_by_a_terminal() -> None:
    event = {"revision": 1, "at": "t", "actor": "w\x1b[2J", "run_id": None, "attempt": None, "op": "lose", "from": None}
    text = plain(run_text.events([event | {"to": "a\nb", "why": "\udce9\u202e", "evidence": "x\x1b"}]))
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
def test_whatever_others_wrote_can_be_shown(width: int | None, text: str, *, local: bool) -> None:
    page: Page = [text, Bad(text), Table(("A", "B"), [(text, text), ("b", f"{text} {'long ' * 30}")], spare=("A",))]
    shown = drawn(page, width, local=local)
    assert all(line.isprintable() for line in shown.split("\n"))
    assert "[red]x[/]" in shown or "red" not in text


def test_show_tells_what_is_not_known_before_the_rest_and_ends_with_the_command_to_type() -> None:
    because = "its worker was out of contact. Known: a permit. Evidence: x. Known: all. Make sure, then say so: fencepost attest r1 1"
    parts = shown(attempts=[FULL], unknown_because=because).split("\n\n")
    assert parts[1].split("\n") == [
        "Unknown because: its worker was out of contact.",
        "Known: a permit.",
        "Evidence: x. Known: all. Make sure.",
    ], "what others said passes for no sentence of the voter"
    assert parts[3] == "end of the output of attempt 1:\n  last\n  words"
    assert parts[4].endswith(
        "  fencepost attest r1 1 --row-revision 204 --config DIR/recovery.toml --attester NAME --statement TEXT --evidence TEXT"
    )
    text = shown(state="Cancelling", attempts=[FULL | {"state": "Cancelling", "unresolved": True}], unknown_because="x")
    assert "\n\nNot known because: x\n" in text
    assert "\n1  Cancelling, unresolved  worker1" in text
    ended = shown(state="Quiesced", attempts=[FULL | {"state": "Quiesced"}])
    assert "said of attempt 1:\n  boot id changed\n  ticket 7\ufffd[2J" in ended


def test_show_tells_what_a_pending_run_waits_for() -> None:
    assert "\n\nWaits for: a place in pool a\n\n" in shown(state="Pending", attempts=[], waits_for="a place in pool a")
    assert "Waits for" not in shown(state="Pending", attempts=[], waits_for=None)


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


def test_status_of_a_voter_that_does_not_own() -> None:
    text = plain(status_text.status(STATUS))
    assert text.startswith(
        "Nobody decides now: nothing is started. 0 of 1 voters are linked to node2; away: node1.\n- node1 is away; it takes 1"
    )
    assert "Workers: only the owner knows them" in text
    assert "Runs on record: 10 Skipped, 5 Succeeded." in text
    voter = {"name": "node1", "connected": True, "applied_index": 11, "disk_id": "d1", "suffrage": "not_accepted"}
    answer = STATUS | {"owner": "node1", "clock": "ok", "voters": [voter]}
    assert "node1  yes        not accepted  11             d1" in plain(status_text.status(answer))
    assert plain(status_text.headline(answer)).split("\n") == [
        "node1 decides. 1 of 1 voters are linked to node2.",
        "Nothing needs a human.",
    ]


def test_status_says_until_when_clocks_that_are_behind_stop_the_calendar_and_recommends_nothing_that_cannot_help() -> (
    None
):
    told = plain(status_text.status(STATUS | {"clock": "clock_behind", "now": "2036-12-23T10:00:00Z"}))
    assert "nothing is planned until they reach 2036-12-23T10:00:00Z" in told
    assert "clock accept" not in told


def test_status_says_what_to_do_where_somebody_has_restored_on_several_hosts() -> None:
    names = {"node1": "voter", "node2": "not_accepted", "node3": "not_accepted"}
    voters = [STATUS["voters"][0] | {"name": name, "suffrage": worth} for name, worth in names.items()]
    answer = STATUS | {"node": "node1", "owner": None, "generation": 2, "voters": voters}
    told = "- node2, node3: not of the restore that made node1. Keep the folders that one host's restore made"
    assert told in plain(status_text.headline(answer))
    assert told not in plain(status_text.headline(answer | {"generation": 1})), "they wait for `voter replace`"


def test_status_says_how_many_more_voters_may_be_lost() -> None:
    def said(away: int, of: int) -> list[str]:
        voters = [{"name": f"node{n}", "connected": n <= of - away, "applied_index": 11} for n in range(1, of + 1)]
        return plain(status_text.headline(STATUS | {"owner": "node1", "voters": voters})).split("\n")[1:]

    assert said(0, 3) == ["Nothing needs a human."]
    (one,) = said(1, 3)
    assert one.startswith("- node3 is away; one more loss stops all work. Start its runner again")
    assert said(1, 5)[0].startswith("- node5 is away; 2 more losses stop all work.")
    assert said(2, 5)[0].startswith("- node4, node5 are away; one more loss stops all work.")


def test_status_says_whose_runners_to_start_while_nobody_decides() -> None:
    voters = [{"name": f"node{n}", "connected": n == 3, "applied_index": 11} for n in (1, 2, 3)]
    said = plain(status_text.headline(STATUS | {"owner": None, "voters": voters}))
    assert "\n- node1, node2 are away; it takes 2 of 3 voters to decide, and all of them the first time." in said
    assert (
        " Start their runners, or mend the network; if a disk or a host is lost: docs/how-to/replace-a-voter.md."
        in said
    )


def test_status_says_what_a_voter_with_a_full_disk_does_not_do() -> None:
    voters = [{"name": f"node{n}", "connected": True, "applied_index": 11, "suffrage": "voter"} for n in (1, 2, 3)]
    voters[2] |= {"disk_low": True, "disk_full": True}
    text = plain(status_text.status(STATUS | {"owner": "node1", "voters": voters}))
    assert "\n- Disk full: node3. Until there is space such a voter neither leads, votes nor follows. Make" in text
    assert "Nearly full" not in text
    assert "\nnode3  yes        no, disk full  11" in text


def test_status_names_a_worker_that_this_owner_has_not_heard_and_raises_no_alarm_for_a_drained_one() -> None:
    retires = {"name": "w1", "incarnation": "a4", "last_contact_s": 90.0, "drained": "x", "takes_nothing": True}
    answer = STATUS | {"owner": "node2", "voters": [], "workers": [retires], "unheard": ["temp2"]}
    text = plain(status_text.status(answer))
    assert "\nNothing needs a human.\n" in text
    assert "\ntemp2: not heard since node2 took over. Start" in text
    refused = plain(status_text.status(answer | {"refused": {"temp2": "it worked for generation 5"}}))
    assert "- temp2 is refused: it worked for generation 5." in refused
    assert "not heard" not in refused, "whoever starts it again changes nothing"
    assert "w1 runs nothing and takes nothing" in plain(
        status_text.headline(answer | {"workers": [retires | {"drained": None}]})
    )


def test_status_says_first_what_needs_a_person() -> None:
    answer = STATUS | {
        "node": "node1",
        "owner": "node1",
        "voters": [{"name": "node1", "connected": True, "applied_index": 11}],
        "workers": [],
        "unresolved": 2,
        "troubled": [{"name": f"demo/{n}", "by": "failed"} for n in range(7)],
        "uncalled": [{"name": f"demo/{n}", "says": "no worker in contact has the task close"} for n in range(7)],
        "clock": "clock_stepped",
        "frozen": {"since": "2026-03-29T01:00:00Z", "by": "olga", "because": "the database moves"},
        "trouble": "disk full: 3 MiB are free",
        "untold": ["ops/on-call: its endpoint is off; `fencepost endpoints` says what to do"],
    }
    assert plain(status_text.status(answer)).split("\n\n")[0].split("\n") == [
        "node1 decides. 1 of 1 voters are linked to node1.",
        "- Frozen since 2026-03-29T01:00:00Z by olga (the database moves): nothing is started. `fencepost unfreeze` ends that.",
        "- node1 is not ready: disk full: 3 MiB are free",
        "- The clocks jumped (clock_stepped): nothing is planned. Compare `date -u` on the voters with a clock that you trust. Set wrong ones right. If they are right, run `fencepost clock accept`: it cannot be taken back.",
        "- No worker is there: nothing can run.",
        *(f"- demo/{n} cannot run: no worker in contact has the task close." for n in range(5)),
        "- Nor can 2 more: `fencepost schedules` says why.",
        "- 2 runs wait for a human, since nobody can tell how they ended: `fencepost unknown` says what to do.",
        "- Not well: demo/0 (failed), demo/1 (failed), demo/2 (failed), demo/3 (failed), demo/4 (failed) and 2 more. `fencepost schedules` says since when.",
        "- Somebody may not have been told by ops/on-call: its endpoint is off; `fencepost endpoints` says what to do",
    ]


@pytest.mark.parametrize(
    ("workers", "said"),
    [
        (
            [{"name": "w1", "drained": "x", "pools": None}],
            "w1 is drained, and nobody else takes them; `fencepost undrain w1`",
        ),
        ([{"name": "w1", "drained": None, "pools": ["gpu"]}], "Runs wait, and no worker serves pool default: "),
        ([{"name": "w1", "drained": None, "takes_nothing": True, "pools": None}], "and no worker takes them."),
        ([{"name": "w1", "drained": "x", "pools": None}, {"name": "w2", "drained": None, "pools": ["default"]}], None),
    ],
)
def test_status_says_which_runs_nobody_takes(workers: list[dict[str, object]], said: str | None) -> None:
    text = plain(status_text.headline(STATUS | {"owner": "node1", "workers": workers, "waiting_pools": ["default"]}))
    assert said in text if said else "Runs wait" not in text


def test_status_names_a_worker_that_is_lost_and_the_pool_that_nobody_serves_meanwhile() -> None:
    def needs(**said: Any) -> list[str]:
        answer = STATUS | {"owner": "node1", "voters": [], "timing": {"contact_s": 30.0}, "waiting_pools": ["gpu"]}
        return plain(status_text.headline(answer | said)).split("\n")[1:]

    one = {"name": "worker1", "last_contact_s": 0.4, "pools": ["default"]}
    two = {"name": "worker2", "last_contact_s": 252.0, "pools": ["gpu"]}
    assert needs(workers=[one, two]) == [
        "- Out of contact: worker2 (4 m 12 s). Start it again on its host; if a host is lost: docs/recovery.md.",
        "- Runs wait in pool gpu, and no worker takes them.",
    ]
    assert "its host: a worker's report may resolve what waits for a human; if" in needs(workers=[two], unresolved=1)[0]
    assert needs(workers=[one, two | {"last_contact_s": 5.0}]) == ["Nothing needs a human."], "its poll is held back"
    ended = needs(workers=[one], unheard=["worker2"])  # as planned: then its owner knows it by its credential alone
    assert "no worker serves pool gpu" in ended[0]
    assert ended[0].endswith(" Not heard: worker2; start what should run.")
    assert needs(workers=[], unheard=["worker2"], waiting_pools=[]) == [
        "- No worker is there: nothing can run. Not heard: worker2; start what should run."
    ]


def test_status_misses_no_copy_of_a_program_while_another_one_polls() -> None:
    copies = [{"name": f"web/{n}", "last_contact_s": 300.0 * n} for n in (0, 1)]
    answer = STATUS | {"owner": "node1", "voters": [], "timing": {"contact_s": 30.0}}
    assert "Out of contact" not in plain(status_text.headline(answer | {"workers": copies}))
    assert "- Out of contact: web (5 m 0 s). " in plain(status_text.headline(answer | {"workers": copies[1:]}))


def test_status_says_whose_disks_are_nearly_full_and_what_that_stops() -> None:
    voters = [{"name": f"node{n}", "connected": True, "applied_index": 11, "disk_low": n == 1} for n in (1, 2, 3)]
    answer = STATUS | {"owner": "node1", "voters": voters}
    assert "\n- Nearly full: the disk of node1." in plain(status_text.headline(answer))
    voters[1]["disk_low"] = True
    said = "\n- Nearly full: the disks of node1, node2: nothing new begins. Delete, disable, cancel and attest go on."
    assert said in plain(status_text.headline(answer))


def test_status_says_that_an_upgrade_is_under_way_until_all_voters_run_the_new_program() -> None:
    voters = [{"name": f"node{n}", "connected": True, "applied_index": 11, "version": 2} for n in (1, 2, 3)]
    answer = STATUS | {"owner": "node1", "cluster_version": 1, "voters": [*voters[:2], voters[2] | {"version": None}]}
    assert "An upgrade is under way: node1, node2 can do more than the others." in plain(status_text.status(answer))
    for finished in ({"cluster_version": 2}, {"voters": [each | {"version": 1} for each in voters]}):
        assert "An upgrade" not in plain(status_text.status(answer | finished))


def test_status_says_which_certificates_end_soon() -> None:
    def needs(**days: int) -> list[str]:
        return plain(status_text.headline(STATUS | {"owner": "node1", "voters": [], "certificates": days})).split("\n")[
            1:
        ]

    assert needs(authority=7_000, node2=243) == ["Nothing needs a human."]
    assert needs(authority=59, node2=-1) == [
        "- The certificate of authority ends in 59 days; all others end with it: docs/how-to/tls.md says how to replace it.",
        "- The certificate of node2 has ended, or ends today; the log of node2 says why it is not renewed.",
    ]


def test_what_a_change_and_its_rehearsal_say() -> None:
    def outcome(answer: object) -> str:
        return plain(change_text.outcome(answer))

    assert outcome({"run_id": "r1", "open": ["a", "b"], "again": False}) == "done\nrun_id: r1\nopen: a\nopen: b"
    named = {"namespace": "demo", "name": "close", "schedule_id": "s", "outcome": "created"}
    assert outcome({"schedules": [named], "pools": ["p"]}) == ("done\nschedules: demo/close created\npools: p")
    assert outcome({"again": True}) == "done before, under this key"
    assert outcome(None) == "done"
    skipped = {"run_id": "r1", "state": "Skipped", "reason": "overlap", "again": False}
    assert outcome(skipped).split("\n")[0] == "on record, not launched"
    assert outcome(skipped | {"again": True}).split("\n")[0] == "on record, not launched before, under this key"
    assert change_text.skipped(skipped).startswith("run r1 is on record as Skipped (overlap: an earlier run of this")
    assert change_text.skipped(skipped | {"blocked_by": "r0"}).endswith(
        "; `fencepost show r0` tells of the run in its way"
    )
    assert change_text.skipped({"run_id": "r1", "reason": "late"}) == "run r1 is on record as Skipped (late)"
    preview = {"creates": ["demo/a"], "changes": ["demo/b"], "unchanged": ["demo/c"], "pools": ["reports", "gpu"]}
    lines = ["would create demo/a", "would change demo/b", "would create pool reports", "would change pool gpu"]
    assert schedule_text.preview(preview | {"new_pools": ["reports"]}) == [*lines, "unchanged demo/c"]


def test_show_states_the_retry_policy_in_words() -> None:
    once = {"attempts": 1, "backoff_ms": 1_000, "factor": 2.0, "max_ms": 300_000, "on_exit_codes": None}
    assert "\nretry        1 attempt\n" in shown(retry=once)
    thrice = {"attempts": 3, "backoff_ms": 1_500, "factor": 1.5, "max_ms": 60_000, "on_exit_codes": [-9, 75]}
    assert (
        "3 attempts; pauses of 1.5 s, each later one 1.5 times as long, at most 60 s; only after exit codes -9, 75"
        in shown(retry=thrice)
    )
    assert "as often as its deadline leaves time for; pauses of 1 s" in shown(retry=once | {"attempts": None})


def test_show_tells_how_a_delivery_was_answered() -> None:
    tried = FULL | {"state": "Failed", "http_status": 503, "reason": "http", "tail": "try later"}
    text = shown(state="Failed", reason="http", attempts=[tried], endpoint="ledger", idempotency_key="k1")
    assert "\nwhy          HTTP 503\n" in text
    assert "\nendpoint     ledger\nkey          k1\n" in text
    assert "  HTTP 503  " in text
    assert "what came of attempt 1:\n  try later" in text


def test_status_counts_the_copies_of_a_program_that_are_too_many_to_list() -> None:
    names = ["db1", *(f"web/{n:08x}" for n in range(300)), "web2"]
    workers = [{"name": name, "last_contact_s": 1.0, "incarnation": "i"} for name in names]
    text = plain(status_text.status(STATUS | {"owner": "node2", "clock": "ok", "workers": workers}))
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
        return plain(status_text.status(STATUS | {"owner": "node1", "voters": voters}))

    assert "different tzdata versions (node1 2025.2, node3 2026.6)" in text("2025.2", None, "2026.6")
    assert "different tzdata" not in text("2026.6", None, "2026.6")
