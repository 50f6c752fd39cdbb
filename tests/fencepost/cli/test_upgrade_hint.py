"""A request that an older voter does not know is refused with a hint to upgrade."""

from dataclasses import replace

import pytest

from fencepost.errors import BadRequest
from fencepost.main import main
from tests.support.idempotent import Payouts
from tests.support.recovering import Person
from tests.support.scripted_voter import ScriptedVoter, problem, write_operator_config

RUN = "01a2c6bc-1fd8-8fdf-8852-925f7cf06474"
RESOLVE = f"resolve {RUN} --done --because paid"
HINT = "If a voter runs an older release than this client, upgrade all voters first."


@pytest.mark.parametrize(
    ("command", "status", "detail", "has_hint"),
    [
        (RESOLVE, 404, "This listener serves no such path.", True),
        (RESOLVE, 400, "Invalid request body: Object contains unknown field `required` - at `$.schedules[7]`.", True),
        (f"rerun {RUN} --state Pending", 404, "This listener serves no such path.", True),
        (RESOLVE, 404, "There is no such run.", False),
        ("runs --outstanding", 400, "limit is '0'; write 1 to 1000.", False),
    ],
)
def test_only_an_unknown_route_parameter_or_field_gets_the_hint(tmp_path, capsys, command, status, detail, has_hint):
    with ScriptedVoter(problem(status, "not_done", detail)) as voter:
        assert main([*command.split(), "--config", write_operator_config(tmp_path, voter.url)]) == 1
    error = capsys.readouterr().err
    assert detail in error
    assert (HINT in error) == has_hint


def test_recover_gives_one_error_if_a_voter_lacks_a_parameter(monkeypatch):
    def as_older_voter(request, send):
        return send(replace(request, target=request.target.replace("fold=", "newer=")))

    pages = []
    monkeypatch.setattr(Person, "_write", lambda _, page: pages.extend(page))
    with pytest.raises(BadRequest, match="Upgrade") as error:
        Person(Payouts().voter, intercept=as_older_voter)
    assert "parameter" not in str(error.value)
    assert not [each for each in pages if "Summary" in each or "again" in each]
