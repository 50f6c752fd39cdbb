"""The dialogs that attest one attempt or a lost host: their data, request bodies and result messages."""

import asyncio
from collections.abc import Mapping, Sequence
from typing import Final

from fencepost.client import api
from fencepost.client.formatting import plural
from fencepost.client.lost_hosts import attested_rows, format_row, preview_host
from fencepost.client.queued_runs import distinct_queues, preview_pools
from fencepost.client.stop_checks import GROUNDS, GROUNDS_BY_KIND, HOST_GROUNDS, NODE_GROUNDS, WORKER_POD_GROUNDS
from fencepost.conditions import health
from fencepost.console.account import fetch_to_limit
from fencepost.console.context import PageContext
from fencepost.models.common import MAX_ATTESTED
from fencepost.models.recovery.attestations import AttestBody, Attested, AttestedBody, AttestHostBody, HostAttested
from fencepost.models.runs import ShowForm, UnknownForm
from fencepost.models.wording import abbreviate

STATEMENT: Final = "this run has stopped"
HOST_STATEMENT: Final = "these runs have stopped"
"""An attester must type one of these, which prevents accidents."""


async def load_attempt(ctx: PageContext) -> Mapping[str, object]:
    """Fetch the run, and choose the grounds for the kind of work that the link names."""
    run = (await ctx.read(api.run(ctx.params["run_id"]))).value
    grounds = GROUNDS_BY_KIND.get(ctx.param("kind"), GROUNDS)
    return {"run": run, "grounds": grounds, **_statement(STATEMENT), **_queued_runs([run] if run else [])}


async def load_host(ctx: PageContext) -> Mapping[str, object]:
    """Fetch the preview. The form lists its attempts, so that the attestation covers no others.

    The parameter `incarnation` narrows it to the worker of one pod.
    """
    host, incarnation = ctx.params["host"], ctx.param("incarnation")
    call = api.unknown(host=host, incarnation=incarnation, limit=MAX_ATTESTED)
    listed, status, workers = await asyncio.gather(
        fetch_to_limit(ctx.fetch, call, "after"), ctx.fetch(api.status()), ctx.fetch(api.workers())
    )
    preview = preview_host(host, listed.rows, status.value and health.with_workers(status.value, workers.value))
    pod = preview.covered[0].worker_pod if incarnation and preview.covered else None
    fields = {"host": host, "rows": ",".join(map(format_row, attested_rows(preview.covered)))}
    return {
        "fields": fields | {"pod": pod.label} if pod else fields,
        "preview": preview,
        "count": len(preview.covered),
        "error": listed.error,
        "grounds": _host_grounds(preview.covered),
        "pod": pod,
        **_statement(HOST_STATEMENT),
        **_queued_runs(preview.covered),
    }


def _host_grounds(covered: Sequence[UnknownForm]) -> tuple[str, ...]:
    if any(row.kind == "pod" for row in covered):
        return NODE_GROUNDS
    is_one_worker = len({row.incarnation for row in covered}) == 1
    return WORKER_POD_GROUNDS if is_one_worker and covered[0].worker_pod else HOST_GROUNDS


def _queued_runs(attested: Sequence[ShowForm | UnknownForm]) -> dict[str, object]:
    """Return the data of `queued_runs.html`: the runs that the attestation lets start."""
    zones = {f"{each.namespace}/{each.schedule}": each.timezone for each in attested}
    queues = distinct_queues(each.queued for each in attested)
    retried = [each for each in attested if each.will_retry]
    return {"retried": retried, "queues": queues, "zones": zones, "freed_pools": list(preview_pools(attested))}


def _statement(text: str) -> dict[str, str]:
    """Return a statement and its input pattern, which ignores case because phones capitalize the first letter."""
    return {"statement": text, "typed": "".join(f"[{char}{char.upper()}]" if char.isalpha() else char for char in text)}


def attempt_body(form: Mapping[str, str]) -> AttestBody:
    """Build an attestation from the form, prefixing the evidence with the selected kind of proof (`ground`)."""
    return AttestBody(
        run_id=form["run_id"],
        attempt=int(form["attempt"]),
        row_revision=int(form["row_revision"]),
        attester=form["attester"],
        statement=form["statement"],
        evidence=f"{form['ground']}: {form['evidence']}",
    )


def host_body(form: Mapping[str, str]) -> AttestHostBody:
    """Like `attempt_body`, for the previewed attempts in `rows`.

    The audit log names the host, so the statement says if the attester vouches for only one `pod` on it.
    """
    scope = f", in pod {pod} only" if (pod := form.get("pod")) else ""
    rows = (each.split(":") for each in form["rows"].split(","))
    return AttestHostBody(
        host=form["host"],
        attempts=tuple(AttestedBody(run_id, int(n), int(revision)) for run_id, n, revision in rows),
        attester=form["attester"],
        statement=form["statement"] + scope,
        evidence=f"{form['ground']}: {form['evidence']}",
    )


def review_query(result: Attested | HostAttested) -> Mapping[str, str] | None:
    """Return the query that selects an attestation's runs on the review page; None if none is finished."""
    if isinstance(result, HostAttested):
        is_any_finished = any(each.run_state != "Pending" for each in result.attested)
        return {"host": result.host, "ended_since": result.at} if is_any_finished else None
    return {"run": result.run_id} if result.run_state == "Quiesced" else None


def describe_attempt(result: Attested) -> str:
    if result.run_state == "Pending":
        return "Your attestation is recorded. The run is idempotent, and will be retried."
    return f"Your attestation is recorded, and the run is {result.run_state}."


def describe_host(result: HostAttested) -> str:
    covered = f"Your attestation is recorded for {plural(len(result.attested), 'attempt')} on {result.host}."
    if retried := [each.run_id for each in result.attested if each.run_state == "Pending"]:
        covered += f" {plural(len(retried), 'idempotent run')} will be retried: {abbreviate(retried)}."
    if not result.remaining:
        return covered
    return f"{covered} {plural(result.remaining, 'other attempt remains', 'other attempts remain')} unconfirmed there."
