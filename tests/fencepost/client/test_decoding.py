import json
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from fencepost.client import api
from fencepost.client.results import Result, UnexpectedResponse, decode
from fencepost.models import common, definitions, deliveries, runs, schedules
from fencepost.models.access import credentials
from fencepost.models.deliveries import DeliveryForm, MissedRangeForm
from fencepost.models.recovery import attestations
from fencepost.models.runs import RangeForm, RunForm
from fencepost.models.schedules import ExplainedForm, PlannedForm, ScheduleForm, WhyForm
from fencepost.models.status import cluster
from fencepost.models.status.cluster import StatusForm
from tests.support.responses import build, complete

# The required fields of each response schema in that release's contracts/openapi/management.yaml.
RELEASED_FIELDS = json.loads(Path(__file__).with_name("fields_3f39708.json").read_text())
MODELS = {
    name: model
    for module in (cluster, common, credentials, definitions, deliveries, attestations, runs, schedules)
    for name, model in vars(module).items()
}


def test_every_response_of_the_previous_release_decodes():
    for name, fields in RELEASED_FIELDS.items():
        old = {field: value for field, value in complete(MODELS[name], {}).items() if field in fields}
        assert isinstance(decode(old, MODELS[name]), MODELS[name])


def test_new_fields_and_values_are_tolerated_and_kept_in_the_json():
    body = complete(ScheduleForm, {"overlap": "new_policy", "retry": {"attempts": 3, "jitter": 1}, "owner": "ops"})
    result = Result([body], list[ScheduleForm])
    assert (result.value[0].overlap, result.value[0].retry.attempts) == ("new_policy", 3)
    assert result.json[0]["owner"] == "ops"
    assert decode(complete(WhyForm, {"launch": "new_class"}), WhyForm).launch == "new_class"


@pytest.mark.parametrize(
    ("call", "models"),
    [
        (api.runs(), [RunForm, RangeForm]),
        (api.deliveries(), [DeliveryForm, MissedRangeForm]),
        (api.next_occurrences(namespace="a", name="b"), [PlannedForm, ExplainedForm]),
    ],
)
def test_mixed_lists_keep_their_types(call, models):
    rows = [build(model, {}) for model in models]
    assert decode(json.loads(msgspec.json.encode(rows)), call.model) == rows


@pytest.mark.parametrize("body", [None, [], {}, complete(StatusForm, {"unresolved": "2"})])
def test_a_malformed_response_is_an_error_rather_than_a_healthy_cluster(body):
    with pytest.raises(UnexpectedResponse):
        _ = Result(body, StatusForm).value


def test_the_client_imports_no_server_code():
    program = "import sys; from fencepost.client import aio, records, sync; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True).stdout.split()
    allowed = tuple(
        f"fencepost.{name}"
        for name in ("client", "failover", "models", "errors", "public", "worker.protocol", "worker.task")
    )
    others = {name for name in loaded if name.startswith("fencepost.") and not name.startswith(allowed)}
    tls = {"fencepost.tls", "fencepost.tls.ssl_errors", "fencepost.tls.system_trust"}
    assert others == {"fencepost.error_digest", "fencepost.manual", "fencepost.worker", *tls}
