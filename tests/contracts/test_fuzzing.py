"""Fuzzes a real voter with schemathesis, and checks its responses against `contracts/openapi/management.yaml`."""

import json
import os
import subprocess
import sys
from collections import Counter
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from contracts.generator.management_examples import BODIES
from fencepost import Client
from fencepost.runner.authorization import MANAGEMENT
from tests.support.processes import ENVIRON, ROOT, Cluster

pytestmark = [pytest.mark.host, pytest.mark.processes, pytest.mark.timeout(900)]

HOST = os.environ.get("PYTHONPATH", "")
"""Where schemathesis is installed, relative to the repository's root."""
CHECKS = (
    "not_a_server_error",
    "status_code_conformance",
    "content_type_conformance",
    "response_headers_conformance",
    "response_schema_conformance",
    "unsupported_method",
    "allow_header_conformance",
)
SCHEDULES = """
[[schedule]]
namespace = "ops"
name = "ping"
every = "30s"
overlap = "queue_all"
command.argv = ["true"]

[[endpoint]]
namespace = "media"
name = "cdn"
url = "https://tenant.example/hook"
sign_with = []
"""
NOT_DONE = (
    *("/v1/attest", "/v1/attest/incarnation", "/v1/attest/host", "/v1/runs/{id}/output"),  # for lack of a worker
    *("/v1/redeliver", "/v1/voters/replace", "/v1/join"),  # of a delivery, of a new disk, and of an invitation
    "/v1/retry-now",  # no attempt fails, so no run waits for a retry; test_management_responses.py checks a success
    "/v1/resolve",  # the run is not left unsuccessful for long
    "/v1/resolve/period",  # no schedule has `once`; test_management_responses.py checks a success
    "/v1/freeze",  # all else would be refused after it
    "/v1/clock/rewind",  # cluster time is not ahead; test_management_responses.py checks a success
)


def setting(cluster: Cluster, run_id: str) -> dict[str, Any]:
    credentials = cluster.dir / "credentials"
    examples = json.dumps(BODIES).replace('"2027-', f'"{datetime.now(UTC).year + 2}-')  # a past `at` is refused
    bodies = json.loads(examples.replace('"r1"', json.dumps(run_id)))
    bodies["/v1/jobs/reschedule"]["id"] = run_id  # the example's job gets cancelled
    # Other routes need the examples' own objects. An apply recreates these.
    bodies["/v1/delete"] = {"namespace": "ops", "name": "told"}
    bodies["/v1/endpoints/enable"] = {"namespace": "ops", "name": "hook"}
    return {
        "tokens": {role: (credentials / f"{role}.token").read_text().strip() for role in ("operator", "recovery")},
        "bodies": bodies,
        "parameters": {
            "namespace": "ops",
            "name": "ping",
            "schedule": "ops/ping",
            "names": "ops/ping,media/cdn",
            "id": run_id,
            "run_id": run_id,
            "limit": 2,
            "from": "2026-01-01T00:00:00Z",
            "to": "2026-01-01T01:00:00Z",
            "since": "2026-01-01T00:00:00Z",
        },
        "seen": str(cluster.folder / "seen"),
    }


def test_fuzzed_requests_get_only_documented_responses(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, voters=1)  # without a worker: nothing that is made up here runs
    try:
        cluster.start_voters()
        cluster.apply(SCHEDULES)
        assert cluster.cli("trigger", "ops/ping").returncode == 0
        run_id = cluster.runs()[0]["run_id"]
        with Client.from_config(cluster.dir / "operator.toml") as client:  # a job that the valid parameters name
            client.submit("ops.noop", namespace="ops", id=run_id, delay=timedelta(hours=1))
        fuzz_settings = setting(cluster, run_id)
        words = ["--url", f"http://127.0.0.1:{cluster.base + 201}", "--checks", ",".join(CHECKS), "--seed", "1"]
        words += ["--phases", "coverage,fuzzing", "--max-examples", "10", "--continue-on-failure", "--no-shrink"]
        words += ["--generation-database", "none", "--suppress-health-check", "all", "--warnings", "off", "--no-color"]
        words += ["--exclude-path", "/v1/freeze"]
        done = subprocess.run(
            [
                *(
                    sys.executable,
                    "-m",
                    "schemathesis.cli",
                    "run",
                    str(ROOT / "contracts" / "openapi" / "management.yaml"),
                ),
                *words,
            ],
            capture_output=True,
            text=True,
            env={
                **ENVIRON,
                "PYTHONPATH": os.pathsep.join([str(ROOT), *(str(ROOT / each) for each in HOST.split(os.pathsep))]),
                "SCHEMATHESIS_HOOKS": "tests.contracts.fuzzing_hooks",
                "FUZZING": json.dumps(fuzz_settings),
            },
            cwd=tmp_path,
            check=False,
        )
        assert done.returncode == 0, done.stdout[-20_000:] + done.stderr[-2_000:]
        seen = Counter((cluster.folder / "seen").read_text().splitlines())
        reached = {tuple(line.split()[:2]) for line in seen if line.endswith(" 200")}
        assert MANAGEMENT.keys() - reached <= {(method, path) for method, path in MANAGEMENT if path in NOT_DONE}
    finally:
        cluster.stop()
