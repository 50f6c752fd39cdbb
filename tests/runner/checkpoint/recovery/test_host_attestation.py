"""One attestation covers the listed attempts of a lost host, and never work that runs elsewhere."""

from unittest.mock import patch

import pytest
from msgspec.structs import replace

from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.ops.management_ops import AttestHostOp, AttestIncarnationOp
from fencepost.runner.checkpoint.ops.schedule_ops import Trigger
from fencepost.runner.checkpoint.tables import queries
from fencepost.worker.protocol import Accept, CannotTell
from tests.support.checkpoint import rendered_events, spec
from tests.support.lost_hosts import ON_WEB_1, lost_host, quiesced, rows_of

WORDS = ("Rita", "the host burnt", "ticket 7")


def attest(driver, rows, host="web-1", **fields):
    return driver.do(AttestHostOp(driver.operation(principal="rita"), host, *WORDS, rows, **fields))


def retired(driver):
    return {each for each in ("fleet/a", "spare/b", "other/c") if queries.is_retired(driver.db, *each.split("/"))}


def test_it_covers_all_workers_of_the_host_and_retires_only_those():
    driver, runs = lost_host(still_running=("pod-away", "remote", "neighbour"))
    done = attest(driver, rows_of(driver, runs, ON_WEB_1))
    assert quiesced(driver, runs) == set(ON_WEB_1)
    assert retired(driver) == {"fleet/a", "spare/b"}, "a pod's worker on another host is not retired"
    assert ([each["worker"] for each in done.detail["retired"]], done.detail["remaining"]) == (["fleet", "spare"], 0)
    (event,) = [e for e in rendered_events(driver.db, run_id=runs["sync"], limit=9) if e.op == "attest" and e.attempt]
    assert (event.actor, event.why) == ("rita", "attested by Rita, for host web-1")


def test_an_attempt_that_was_not_previewed_stays_unknown():
    driver, runs = lost_host(still_running=("sync",))
    previewed = rows_of(driver, runs, ("close", "report"))
    driver.lose(runs["sync"])  # on the next machine to get this name
    assert attest(driver, previewed).detail["remaining"] == 2
    assert (quiesced(driver, runs), retired(driver)) == ({"close", "report"}, {"fleet/a"})


@pytest.mark.parametrize("elsewhere", ["neighbour", "pod-away", "remote"])
def test_work_that_runs_elsewhere_is_refused(elsewhere):
    driver, runs = lost_host()
    refused = attest(driver, rows_of(driver, runs, (*ON_WEB_1, elsewhere)), despite="the host is gone")
    assert (refused.reason, refused.detail) == ("other_host", {"run_id": runs[elsewhere]})
    assert quiesced(driver, runs) == retired(driver) == set()


def test_a_worker_in_contact_cannot_be_overridden():
    driver, runs = lost_host()
    refused = attest(driver, rows_of(driver, runs, ON_WEB_1), contact="fleet polled", despite="the host is gone")
    assert (refused.reason, quiesced(driver, runs)) == ("in_contact", set())


def test_a_job_that_was_last_reported_alive_needs_an_override():
    driver, runs = lost_host()
    driver.report(CannotTell, runs["sync"], alive=True)
    rows = rows_of(driver, runs, ON_WEB_1)
    assert attest(driver, rows).reason == "still_alive"
    assert attest(driver, rows, despite="it burnt afterwards").kind == "done"


def test_a_stale_or_malformed_list_is_refused_as_a_whole():
    driver, runs = lost_host()
    rows = rows_of(driver, runs, ON_WEB_1)
    assert attest(driver, ()).reason == "nothing_to_attest"
    assert attest(driver, (*rows, rows[0])).reason == "list_changed"
    assert attest(driver, (*rows, replace(rows[0], attempt=2))).reason == "list_changed"
    assert attest(driver, (*rows, replace(rows[0], run_id="no-such-run"))).reason == "list_changed"
    driver.report(Accept, runs["close"], execution_id="e1", started_ms=1_500)
    assert attest(driver, rows).reason == "row_changed"
    driver.finish(runs["close"])
    assert attest(driver, rows).reason == "list_changed"
    assert quiesced(driver, runs) == retired(driver) == set()


def test_it_waits_for_the_other_jobs_of_an_incarnation():
    driver, runs = lost_host(still_running=("report",))
    refused = attest(driver, rows_of(driver, runs, ("close", "sync")))
    assert (refused.reason, refused.detail) == ("still_open", {"open": 1})


def test_it_waits_until_no_permit_can_be_used():
    driver, runs = lost_host()
    driver.now_ms = 61_000
    assert attest(driver, rows_of(driver, runs, ON_WEB_1)).reason == "permit_unused"


def test_a_run_from_before_a_restore_may_have_continued_on_another_host():
    driver, runs = lost_host()
    driver.restore()
    driver.acquire()
    assert attest(driver, rows_of(driver, runs, ("close",))).reason == "before_restore"


def attest_incarnation(driver, rows, **fields):
    return driver.do(AttestIncarnationOp(driver.operation(principal="rita"), "fleet", "a", *WORDS, rows, **fields))


@pytest.mark.parametrize("still_running", [(), ("pod-away", "remote")])
def test_an_incarnations_attestation_leaves_out_its_pods_and_remote_jobs(still_running):
    driver, runs = lost_host(still_running)
    for elsewhere in ("pod-away", "remote"):
        refused = attest_incarnation(driver, rows_of(driver, runs, ("close", "report", elsewhere)))
        assert (refused.reason, refused.detail) == ("runs_elsewhere", {"run_id": runs[elsewhere]})
    assert attest_incarnation(driver, rows_of(driver, runs, ("close", "report"))).kind == "done"
    assert quiesced(driver, runs) == {"close", "report"}


def test_an_earlier_version_of_that_command_is_replayed_with_its_pods():
    driver, runs = lost_host()
    rows = rows_of(driver, runs, ("close", "report", "pod-away", "remote"))
    with patch.object(ops, "VERSION", 3):
        assert attest_incarnation(driver, rows).kind == "done"


def shared_worker(*, is_other_lost):
    """Return a lost host whose worker `fleet/a` also has an attempt in the namespace `other`, as the run `foreign`."""
    driver, runs = lost_host()
    assert driver.apply(spec("foreign", schedule_id="foreign", namespace="other")).kind == "done"
    runs["foreign"] = driver.do(Trigger(driver.operation(), "other", "foreign")).detail["run_id"]
    assert driver.claim(runs["foreign"], worker="fleet/a", host="web-1").kind == "claimed"
    assert driver.admit(runs["foreign"], worker="fleet").kind == "granted"
    if is_other_lost:
        driver.lose(runs["foreign"])
    driver.now_ms = 160_000
    return driver, runs


@pytest.mark.parametrize("is_other_lost", [True, False])
@pytest.mark.parametrize("send", [attest, attest_incarnation])
def test_a_restricted_attester_covers_only_their_namespaces_and_retires_nothing(send, is_other_lost):
    driver, runs = shared_worker(is_other_lost=is_other_lost)
    done = send(driver, rows_of(driver, runs, ("close", "report")), namespaces=("demo",))
    assert (done.kind, quiesced(driver, runs), retired(driver)) == ("done", {"close", "report"}, set())
    if send is attest:
        assert (done.detail["retired"], done.detail["remaining"]) == ([], 2), "sync and pod-here"


@pytest.mark.parametrize("send", [attest, attest_incarnation])
def test_a_restricted_attester_cannot_list_another_namespaces_attempt(send):
    driver, runs = shared_worker(is_other_lost=True)
    refused = send(driver, rows_of(driver, runs, ("close", "report", "foreign")), namespaces=("demo",))
    assert (refused.reason, quiesced(driver, runs)) == ("list_changed", set())
    assert runs["foreign"] not in str(refused.detail)
