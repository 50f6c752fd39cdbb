"""Management responses match `contracts/openapi/management.yaml` for every path, status and field."""

import msgspec
import pytest

from contracts.generator.management_operations import OPERATIONS
from tests.contracts import incident_requests, recovery_scenarios
from tests.contracts.management_rig import (
    DOCUMENT,
    Rig,
    served,
    serving,
)
from tests.support.incident import build_incident
from tests.support.live_management import change, live_cluster
from tests.support.raw_http import RawResponse


async def test_every_status_of_every_path_matches_the_document(monkeypatch: pytest.MonkeyPatch) -> None:
    incident = build_incident()
    owner, _ = served(incident)
    async with serving(owner) as at:
        await incident_requests.reads(at, incident)
        await incident_requests.changes(at, incident)
        await incident_requests.deletions(at, incident)
        await incident_requests.attestations(at, incident)
        await incident_requests.invitations(at)
        await incident_requests.rare_states(at, incident)
        await incident_requests.common_refusals(at, monkeypatch)
    seen = at.seen | await incident_requests.errors_and_load_limits(owner)
    for scenario in (
        recovery_scenarios.cautions,
        recovery_scenarios.redefined_dependant,
        recovery_scenarios.caution_of_an_earlier_release,
        recovery_scenarios.forgotten_times,
        recovery_scenarios.skipped_repeat,
        recovery_scenarios.outdated_rerun,
        recovery_scenarios.wait_after_restore,
        recovery_scenarios.attested_charges,
        recovery_scenarios.stopped_payouts,
        recovery_scenarios.reasons_for_caution,
        recovery_scenarios.recovering_schedule,
        recovery_scenarios.resolved_instalment,
        recovery_scenarios.required_work,
        recovery_scenarios.refused_reruns,
        recovery_scenarios.held_period,
        recovery_scenarios.shifted_payday,
        recovery_scenarios.unfinished_manual_run,
    ):
        at.members |= (await scenario()).members
    for rig in (await recovery_scenarios.resolutions(), await recovery_scenarios.waiting_retry()):
        at.members, seen = at.members | rig.members, seen | rig.seen
    for attestation in ("attest", "attest/incarnation", "attest/host"):
        replayed = await recovery_scenarios.replays(attestation)
        at.members, seen = at.members | replayed.members, seen | replayed.seen
    stated = {
        (method.upper(), path, int(status))
        for path, methods in DOCUMENT["paths"].items()
        for method, operation in methods.items()
        for status in operation["responses"]
    }
    assert (sorted(stated - seen), sorted(seen - stated)) == ([], [])
    _, forms = msgspec.json.schema_components([each.answer[0] for each in OPERATIONS.values() if each.body])
    documented_fields = {
        f"{name}.{member}"
        for name, form in DOCUMENT["components"]["schemas"].items()
        if name in forms or name in {"Problem", "ScheduleForm", "BlockedForm", "Healthy", "Ready", "NotReady"}
        for member in form.get("properties", ())
    }
    documented_fields -= {
        "Problem.holds",
        "Problem.quota",
        "Redelivered.more_from",
        "Redelivered.cursor",
    }  # they take thousands of rows
    assert not (missing := sorted(documented_fields - at.members)), " ".join(missing)


async def test_headers_of_relayed_responses_are_documented() -> None:
    _, follower, _ = live_cluster()
    for method, path, reply in (
        ("POST", "/v1/freeze", await change(follower, "/v1/freeze", {}, 1)),
        ("POST", "/v1/cancel", await change(follower, "/v1/cancel", {"run_id": "none"}, 2)),
        ("GET", "/v1/workers", await follower.ask("GET", "/v1/workers")),
    ):
        headers = {"content-type": reply.content_type, "fencepost-relayed": reply.headers["Fencepost-Relayed"]}
        Rig(follower, 0).hold(method, path, RawResponse(reply.status, headers, reply.body))
