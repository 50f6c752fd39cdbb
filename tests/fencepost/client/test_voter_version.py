"""A client tells voters of 0.11.0 from older ones before it lets them act, and asks current ones nothing more."""

import pytest

from fencepost.client.sync import RetryPolicy, http_client
from fencepost.config.client_file import ClientConfig
from fencepost.errors import Failure
from fencepost.models.calls import Change
from tests.support.processes import fresh_key
from tests.support.scripted_voter import ScriptedVoter, hangs_up, problem, responds_json

CHANGE = Change("/v1/apply", dict, {"strict": True}, b"{}")
CHECKED, PLAIN, STATUS = ("/v1/apply?strict=true", True), ("/v1/apply?strict=true", False), ("/v1/status", False)
REJECTS = problem(400, "not_done", "The query parameter 'min_version' is unknown; /v1/apply takes because.")
DONE = responds_json(200, {"done": True})


def status(cluster_version, *versions):
    return responds_json(200, {"cluster_version": cluster_version, "voters": [{"version": each} for each in versions]})


def client_of(*voters):
    config = ClientConfig(management_urls=tuple(each.url for each in voters), token=b"token")
    return http_client(config, RetryPolicy(lambda: 0.0, lambda _: None, total_s=0))


def targets(voter):
    return [(request.line.split()[1], request.has_min_version) for request in voter.requests]


def test_a_current_voter_gets_one_request():
    with ScriptedVoter(DONE) as voter:
        client_of(voter).change(CHANGE, fresh_key())
    assert targets(voter) == [CHECKED]


def test_a_voter_of_0_11_is_checked_once():
    with ScriptedVoter(REJECTS, status(11, 11, None, 12), DONE, DONE) as voter:
        client = client_of(voter)
        assert [client.change(CHANGE, fresh_key()).value for _ in range(2)] == [{"done": True}] * 2
    assert targets(voter) == [CHECKED, STATUS, PLAIN, PLAIN]


def test_a_new_cluster_of_0_11_is_accepted_before_its_version_rises():
    with ScriptedVoter(REJECTS, status(1, 11, None, None), DONE) as voter:
        assert client_of(voter).change(CHANGE, fresh_key()).value == {"done": True}


@pytest.mark.parametrize(
    "old",
    [
        status(10, 10),
        status(10, 11, 10, 11),
        responds_json(200, {"cluster_version": 10, "voters": [{"version": 11, "held_version": 10}]}),
        responds_json(200, {"voters": [{}]}),
    ],
    ids=["0.10.0", "mixed", "held", "no versions"],
)
def test_an_older_cluster_never_gets_the_change(old):
    with ScriptedVoter(REJECTS, old, DONE) as voter, pytest.raises(Failure, match=r"before 0\.11\.0.*upgrade them"):
        client_of(voter).change(CHANGE, fresh_key())
    assert targets(voter) == [CHECKED, STATUS]


@pytest.mark.parametrize("no_status", [hangs_up, problem(503, "not_done")])
def test_a_change_is_not_done_if_the_status_is_lost(no_status):
    with ScriptedVoter(REJECTS, no_status, DONE) as voter, pytest.raises(Failure, match="did not report"):
        client_of(voter).change(CHANGE, fresh_key())
    assert targets(voter) == [CHECKED, STATUS]


def test_an_old_voter_that_was_left_running_is_passed_over():
    with ScriptedVoter(REJECTS, status(10, 10)) as old, ScriptedVoter(DONE) as current:
        assert client_of(old, current).change(CHANGE, fresh_key()).value == {"done": True}
