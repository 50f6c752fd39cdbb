"""A voter before 0.12.0 acts on no request of this client."""

import pytest

from fencepost.client.sync import RetryPolicy, http_client
from fencepost.config.client_file import ClientConfig
from fencepost.errors import Failure
from fencepost.models.calls import Change
from tests.support.processes import fresh_key
from tests.support.scripted_voter import ScriptedVoter, problem, responds_json

CHANGE = Change("/v1/apply", dict, {"strict": True}, b"{}")
CHECKED = ("/v1/apply?strict=true", True)
REJECTS = problem(400, "not_done", "The query parameter 'min_version' is unknown; /v1/apply takes because.")
DONE = responds_json(200, {"done": True})


def client_of(*voters):
    config = ClientConfig(management_urls=tuple(each.url for each in voters), token=b"token")
    return http_client(config, RetryPolicy(lambda: 0.0, lambda _: None, total_s=0))


def targets(voter):
    return [(request.line.split()[1], request.has_min_version) for request in voter.requests]


def test_a_current_voter_gets_one_request():
    with ScriptedVoter(DONE) as voter:
        client_of(voter).change(CHANGE, fresh_key())
    assert targets(voter) == [CHECKED]


def test_an_older_voter_never_gets_the_change_without_the_check():
    with ScriptedVoter(REJECTS, DONE) as voter, pytest.raises(Failure, match=r"before 0\.12\.0"):
        client_of(voter).change(CHANGE, fresh_key())
    assert targets(voter) == [CHECKED]


def test_an_old_voter_that_was_left_running_is_passed_over():
    with ScriptedVoter(REJECTS) as old, ScriptedVoter(DONE) as current:
        assert client_of(old, current).change(CHANGE, fresh_key()).value == {"done": True}
