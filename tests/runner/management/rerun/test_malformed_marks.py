"""A malformed mark gets the same message in a body as in a query."""

import pytest

from fencepost.runner.management.api.routes import ENDPOINTS
from tests.support.live_management import live_cluster
from tests.support.management import decoded

PATHS = [each.path for each in ENDPOINTS if "mark" in getattr(each.body, "__struct_fields__", ())]


@pytest.mark.parametrize("mark", ["g1r", "g1r1\n", "x" * 500], ids=["cut off", "newline", "long"])
async def test_a_body_gets_the_message_of_the_query_parameter(mark):
    owner, _, _ = live_cluster()
    expected = decoded(await owner.ask("GET", "/v1/matches", action="rerun", mark=mark))
    assert "such as g1r482" in expected["detail"]
    assert "/v1/rerun" in PATHS
    for path in PATHS:
        assert decoded(await owner.ask("POST", path, {"mark": mark})) == expected, path


@pytest.mark.parametrize(
    ("path", "body", "problem"),
    [
        ("/v1/rerun", {"mark": 7}, "Expected `str | null`"),
        ("/v1/rerun", {"mark": "g1r1"}, "missing required field"),
        ("/v1/rerun", [], "Expected `object`"),
        ("/v1/cancel", {"mark": "g1r"}, "unknown field `mark`"),
    ],
)
async def test_other_errors_keep_their_messages(path, body, problem):
    owner, _, _ = live_cluster()
    assert problem in decoded(await owner.ask("POST", path, body))["detail"]
