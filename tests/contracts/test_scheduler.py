"""`contracts/openapi/scheduler.yaml` is frozen, and the worker's webhooks conform to it."""

import hashlib
import json
from pathlib import Path
from typing import Any

from msgspec import UNSET
from msgspec.structs import replace

from contracts.generator.scheduler import HEADERS, OPTIONAL, document, text
from fencepost.runner.ids import idempotency_key
from fencepost.worker.engine.http.webhook_request import RESERVED_HEADERS, build_request
from fencepost.worker.engine.secret_files import SecretFiles
from fencepost.worker.protocol import Endpoint, WebhookTarget
from tests.contracts.schema_check import validation_errors
from tests.support.fake_owner import claim
from tests.support.receiver import delivery_claim, receiver, run_delivery, webhook_engine, write_secret

HERE = Path(__file__).parent
YAML = HERE.parents[1] / "contracts" / "openapi" / "scheduler.yaml"
VECTORS: dict[str, Any] = json.loads((HERE / "webhook_vectors.json").read_text())
FROZEN = "bf768d00b3fcdbafec45e88a4073d4aa598c53b758e67ac63b2da764c47346c8"
OF_THE_CONNECTION = {"host", "content-length", "content-type", "accept", "accept-encoding", "user-agent", "connection"}


def test_the_yaml_file_matches_the_generated_document() -> None:
    assert YAML.read_text() == text(), "regenerate it: make generate"


def test_the_contract_has_not_changed() -> None:
    assert hashlib.sha256(YAML.read_bytes()).hexdigest() == FROZEN, (
        "tenants depend on this frozen contract: revert the change, or update FROZEN if only the wording changed"
    )


def test_idempotency_keys_match_the_vectors() -> None:
    for each in VECTORS["keys"]:
        assert idempotency_key(each["schedule_id"], each["occurrence"]) == each["key"]


def test_delivery_headers_have_not_changed(tmp_path: Path) -> None:
    vector = VECTORS["delivery"]
    headers = vector["headers"]
    for name, secret in zip(("new", "old"), vector["secrets"], strict=True):
        write_secret(tmp_path, name, secret)
    endpoint = Endpoint("https://tenant.example/hook", timeout_ms=1, sign_with=("new", "old"))
    target = WebhookTarget("hook", vector["body"])
    made = claim((headers["X-Run-Id"], 2), incarnation="i", ledger="l", target=target, endpoint=endpoint)
    made = replace(
        made,
        binding=replace(made.binding, schedule_id=headers["X-Schedule-Id"]),
        idempotency_key=headers["X-Idempotency-Key"],
        scheduled_for=headers["X-Scheduled-For"],
    )
    request = build_request(made, SecretFiles(tmp_path / "secrets"), now_ms=vector["now_ms"])
    assert {name: request.headers[name] for name in RESERVED_HEADERS} == headers
    assert request.body == vector["body"].encode()


def test_signatures_match_other_implementations(tmp_path: Path) -> None:
    vector = VECTORS["reference"]
    for each in vector["signatures"]:
        write_secret(tmp_path, "key", each["secret"])
        made = replace(
            delivery_claim("https://tenant.example/", vector["body"], sign_with=("key",)), idempotency_key=vector["id"]
        )
        request = build_request(made, SecretFiles(tmp_path / "secrets"), now_ms=each["timestamp"] * 1000)
        assert request.headers["webhook-signature"] == each["signature"]


async def test_a_worker_sends_only_documented_headers(tmp_path: Path) -> None:
    write_secret(tmp_path, "key", VECTORS["delivery"]["secrets"][0])
    made = replace(delivery_claim("", sign_with=("key",)), idempotency_key=VECTORS["keys"][0]["key"])
    async with receiver() as at, webhook_engine(tmp_path) as engine:
        for secrets, shifted_to, offset_s in ((("key",), "2025-12-31T00:00:00Z", -12_600), ((), UNSET, UNSET)):
            assert made.endpoint is not None
            endpoint = replace(made.endpoint, url=at.url, sign_with=secrets)
            await run_delivery(engine, replace(made, endpoint=endpoint, shifted_to=shifted_to, utc_offset_s=offset_s))
    signed, unsigned = at.received
    assert set(signed.names()) - OF_THE_CONNECTION == {name.lower() for name in HEADERS}
    assert set(signed.names()) - set(unsigned.names()) == {name.lower() for name in OPTIONAL}
    for name, (_, schema) in HEADERS.items():
        assert list(validation_errors(schema, signed[name], document())) == []
    assert {*RESERVED_HEADERS, "X-Scheduled-For-Local", "X-Shifted-To"} == set(HEADERS)
