"""The largest permitted apply, on three real voters with the default timeouts."""

import json
import sys
from contextlib import closing
from http.client import HTTPConnection

import pytest

from fencepost.config.layout import MANAGEMENT_OFFSET
from fencepost.models.common import MAX_BODY_BYTES, MAX_SCHEDULES
from fencepost.models.params import MAX_PARAMS
from tests.support.processes import HANG_S, Cluster, fresh_key, running_cluster

pytestmark = [pytest.mark.processes, pytest.mark.exclusive]  # beside other tests, an apply can outlast its window

APPLY_S = 3.5
"""On each voter. It outlasts the election timeout, the owner's watchdog and the timeout of the links."""


def largest_body(default):
    schedules = [
        {"namespace": "test", "name": f"s{n}", "every_s": 365 * 86_400, "call": {"task": "pay", "args": {"n": n}}}
        | {"params": {f"p{index}": {"default": f"{default}-{n}"} for index in range(MAX_PARAMS)}}
        for n in range(MAX_SCHEDULES)
    ]
    return json.dumps({"schedules": schedules}, separators=(",", ":"))


def request(cluster, voter, path, body=None):
    """Send a request once, because a client would repeat it at a new owner."""
    token = (cluster.dir / "credentials/operator.token").read_text().strip()
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json", "Idempotency-Key": fresh_key()}
    port = cluster.base + MANAGEMENT_OFFSET + 1 + cluster.voters.index(voter)
    with closing(HTTPConnection("127.0.0.1", port, timeout=HANG_S)) as connection:
        connection.request("GET" if body is None else "POST", path, body, headers)
        response = connection.getresponse()
        assert response.status == 200, response.read()
        return json.load(response)


def test_the_largest_apply_causes_no_election_on_slow_voters(tmp_path):
    cluster = Cluster(tmp_path)
    cluster.program = [sys.executable, "-m", "tests.support.slow_apply", str(APPLY_S)]
    with running_cluster(tmp_path, workers=0, made=cluster):
        owner = cluster.wait_for_owner()
        term = request(cluster, owner, "/v1/status")["term"]
        for default, outcome in (("2026", "created"), ("2027", "changed")):
            body = largest_body(default)
            assert 0.95 * MAX_BODY_BYTES < len(body) <= MAX_BODY_BYTES
            result = request(cluster, owner, "/v1/apply?source=code&set=billing&prune=true", body)
            assert [each["outcome"] for each in result["schedules"]] == [outcome] * MAX_SCHEDULES
            # A follower applies what is committed before it reports its status. The owner may step down meanwhile.
            statuses = [request(cluster, name, "/v1/status") for name in (*cluster.voters, owner)]
            assert {(each["owner"], each["term"]) for each in statuses} == {(owner, term)}
