"""The routes for joining a voter match `contracts/openapi/voter-invitations.yaml`."""

import json
from pathlib import Path

from contracts.generator.voter_invitations import document, text
from fencepost.models.access.voter_invitations import INVITE_VOTER, JOIN_VOTER, InviteVoterBody, JoinVoterBody
from fencepost.runner.authorization import VOTER_INVITE, VOTER_JOIN
from tests.contracts.schema_check import defined_components, referenced_components, validation_errors
from tests.support.invitations import Inviter

YAML = Path(__file__).parents[2] / "contracts" / "openapi" / "voter-invitations.yaml"
DOCUMENT = document()


def test_the_yaml_file_matches_the_generated_document():
    assert YAML.read_text() == text(), "regenerate it: make generate"


def test_it_describes_every_route_and_uses_every_component():
    described = {(method.upper(), path) for path, methods in DOCUMENT["paths"].items() for method in methods}
    assert described == {*VOTER_INVITE, *VOTER_JOIN}
    assert defined_components(DOCUMENT) == referenced_components(DOCUMENT)


def test_requests_and_responses_match_their_schemas(tmp_path):
    inviter = Inviter(tmp_path / "first")
    for token, call in (
        (inviter.operator, INVITE_VOTER.call(InviteVoterBody("node3", "0" * 64, "10.0.0.9"))),
        (inviter.invite("node2").secret, JOIN_VOTER.call(JoinVoterBody("1" * 64))),
    ):
        operation = DOCUMENT["paths"][call.path]["post"]
        bodies = (
            (operation["requestBody"], call.body),
            (operation["responses"]["200"], inviter.request(token, call).body),
        )
        for part, body in bodies:
            schema = part["content"]["application/json"]["schema"]
            assert list(validation_errors(schema, json.loads(body), DOCUMENT)) == []
