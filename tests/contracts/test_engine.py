"""The worker and the reference engine conform to `contracts/openapi/engine.yaml`."""

import asyncio
import json
from collections.abc import Iterator
from pathlib import Path

import aiohttp
import pytest

from contracts.generator.engine import HEADERS, OPTIONAL, document, text
from fencepost.worker.capability import MINT, LaunchCapability
from fencepost.worker.engine.http.remote import PollSettings
from tests.contracts.schema_check import resolved, validation_errors
from tests.support.receiver import receiver
from tests.support.remote_engines import TOKEN, RemoteService, remote_claim, remote_engine

YAML = Path(__file__).parents[2] / "contracts" / "openapi" / "engine.yaml"
OF_THE_CONNECTION = {"host", "content-length", "content-type", "accept", "accept-encoding", "user-agent", "connection"}
ACCEPTED = b"HTTP/1.1 202 Accepted\r\nLocation: /jobs/1\r\nContent-Length: 0\r\n\r\n"


def test_the_yaml_file_matches_the_generated_document() -> None:
    assert YAML.read_text() == text(), "regenerate it: make generate"


async def test_a_worker_submits_only_documented_headers(tmp_path: Path) -> None:
    async with receiver(ACCEPTED) as at, remote_engine(tmp_path, PollSettings()) as engine:
        await engine.submit(LaunchCapability("r1", 1, 7, mint=MINT), remote_claim(at.url))
    (request,) = at.received
    assert request["Authorization"] == f"Bearer {TOKEN}"
    wanted = {name.lower() for name in HEADERS if name not in OPTIONAL}
    assert set(request.names()) - OF_THE_CONNECTION == wanted | {"authorization"}
    for name, (_, schema) in HEADERS.items():
        if name not in {*OPTIONAL, "X-Idempotency-Key", "webhook-id"}:  # the rig's key is none
            assert list(validation_errors(schema, request[name], document())) == []
    assert request["X-Fencing-Token"] == "7"


@pytest.fixture
def service(tmp_path: Path) -> Iterator[RemoteService]:
    made = RemoteService(tmp_path)
    made.start()
    yield made
    made.kill()


@pytest.mark.processes
async def test_the_reference_engine_keeps_the_contract(service: RemoteService) -> None:
    service.finish_job()
    schema = resolved("#/components/schemas/Job", document())

    async def asked(method: str, place: str = "", run: str = "a", token: int = 5) -> tuple[int, str, str]:
        headers = {
            "X-Submission-Key": f"c/{run}/1",
            "X-Fencing-Token": str(token),
            "X-Schedule-Id": "s",
            "X-Attempt": "1",
        }
        url, body = f"{service.url}{place}", service.job_body if method == "POST" else None
        async with session.request(method, url, data=body, headers=headers) as answer:
            return answer.status, await answer.text(), answer.headers.get("Location", "")

    async with aiohttp.ClientSession(headers={"Authorization": f"Bearer {TOKEN}"}) as session:
        first = await asked("POST")
        assert (first[0], first[2]) == (202, "/jobs/1")
        assert await asked("POST") == first, "the same submission starts nothing"
        assert (await asked("POST", run="b", token=4))[0] == 409, "a newer one of its schedule was here"
        assert (await asked("GET", "?submission=c/b/1"))[0] == 404
        async with asyncio.timeout(20):
            while (job := json.loads((await asked("GET", "/1"))[1]))["state"] == "running":
                assert list(validation_errors(schema, job, document())) == []
        assert list(validation_errors(schema, job, document())) == []
        assert job["state"] == "succeeded"
        assert json.loads((await asked("GET", "?submission=c/a/1"))[1]) == job
        assert (await asked("DELETE", "/1"))[0] == 202
        assert json.loads((await asked("GET", "/1"))[1]) == job, "a stop does not change an end"
        assert service.launch_count() == 1
        async with session.get(f"{service.url}/1", headers={"Authorization": "Bearer other"}) as answer:
            assert answer.status == 401
