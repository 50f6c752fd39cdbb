"""Real success responses of every operation, parsed by our client and by one generated from the OpenAPI file."""

import json
import subprocess
import sys
from functools import reduce
from importlib import import_module
from operator import or_
from pathlib import Path

import msgspec
import pytest

from contracts.generator.management_operations import OPERATIONS
from fencepost.client.results import decode
from tests.contracts import incident_requests, recovery_scenarios
from tests.contracts.management_rig import Rig, served, serving
from tests.support.incident import build_incident

DOCUMENT = Path(__file__).parents[2] / "contracts" / "openapi" / "management.yaml"


@pytest.fixture
async def successes(monkeypatch):
    found = []

    def record(_rig, method, path, response):
        if response.status == 200:
            found.append((OPERATIONS[method, path], response))

    monkeypatch.setattr(Rig, "hold", record)
    incident = build_incident()
    async with serving(served(incident)[0]) as rig:
        for step in (
            incident_requests.reads,
            incident_requests.changes,
            incident_requests.deletions,
            incident_requests.attestations,
        ):
            await step(rig, incident)
        await incident_requests.invitations(rig)
        await incident_requests.rare_states(rig, incident)
    for attestation in ("attest/incarnation", "attest/host"):
        await recovery_scenarios.replays(attestation)
    await recovery_scenarios.resolutions()
    await recovery_scenarios.waiting_retry()
    assert {operation.name for operation, _ in found} == {operation.name for operation in OPERATIONS.values()}
    return found


def test_the_shared_models_decode_every_success_without_loss(successes):
    for operation, response in successes:
        if operation.answer:
            body = json.loads(response.body)
            answers = operation.answer if operation.listed else reversed(operation.answer)  # a preview comes first
            if not operation.listed and "dry_run" not in body:
                answers = [each for each in answers if "dry_run" not in getattr(each, "__struct_fields__", ())]
            model = reduce(or_, answers)
            encoded = msgspec.json.encode(decode(body, list[model] if operation.listed else model))
            assert json.loads(encoded) == body, operation.name


@pytest.mark.host
def test_a_generated_client_parses_every_success(successes, tmp_path, monkeypatch):
    config = tmp_path / "config.yaml"
    config.write_text("post_hooks: []\ncontent_type_overrides: {application/vnd.sqlite3: application/octet-stream}\n")
    options = ["--path", DOCUMENT, "--config", config, "--meta", "none", "--output-path", tmp_path / "generated"]
    command = [sys.executable, "-m", "openapi_python_client", "generate", "--fail-on-warning", *options]
    generator = subprocess.run(command, capture_output=True, text=True, check=False)
    assert generator.returncode == 0, generator.stderr
    monkeypatch.syspath_prepend(tmp_path)
    client = import_module("generated").Client("http://unused", raise_on_unexpected_status=True)
    for operation, response in successes:
        raw = import_module("httpx").Response(200, content=response.body)
        parsed = import_module(f"generated.api.default.{operation.name}")._parse_response(client=client, response=raw)
        assert parsed is not None, operation.name
        if operation.answer:
            body = [row.to_dict() for row in parsed] if operation.listed else parsed.to_dict()
            assert body == json.loads(response.body), operation.name
