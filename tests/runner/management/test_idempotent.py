"""The definition of `idempotent`, its refusals, and what operators are told about it."""

import tomllib

import msgspec
import pytest

from fencepost.cli.output import plain
from fencepost.cli.text import change_text, run_details_text
from fencepost.client.queued_runs import preview_queues
from fencepost.client.results import Result
from fencepost.console.dialogs import attestation as console
from fencepost.models.recovery.attestations import Attested, HostAttested, IncarnationAttested
from fencepost.models.runs import ShowForm, UnknownForm
from fencepost.runner.checkpoint.tables.jobs import job_rows
from fencepost.runner.management.forms.schedules import body_of
from fencepost.runner.notification_text import render
from fencepost.runner.owner.notification_drafts import read_drafts
from fencepost.schedules.file_text import entry_text
from tests.support.idempotent import EXCLUDED, STATEMENT, Payouts, declared, payout, started
from tests.support.management import RECOVERY, decoded

JOB = {"namespace": "demo", "id": "j", "call": {"task": "pay"}}
WEBHOOK = {"call": None, "webhook": {"endpoint": "bank"}}


@pytest.mark.parametrize(
    ("idempotent", "settings", "expected"),
    [
        (None, {}, (1, "hold")),
        (False, {}, (1, "hold")),
        (True, {}, (3, "prove")),
        (True, {"retry": {"backoff_ms": 5}}, (3, "prove")),
        (True, {"retry": {"attempts": 1}, "on_unknown": "hold"}, (1, "hold")),
    ],
)
async def test_true_has_its_own_defaults_and_an_export_keeps_explicit_values(idempotent, settings, expected):
    site = Payouts()
    await site.define(payout(idempotent, **{"retry": {}, **settings}))
    await site.post("/v1/jobs", JOB | declared(idempotent) | settings)
    spec = site.row().spec
    for stored in (spec, job_rows.by_name(site.db, "demo", "job:j").spec):
        assert (stored.retry.attempts, stored.on_unknown) == expected
    assert (await site.get("/v1/schedules"))[0].get("idempotent") is idempotent
    assert (await site.get("/v1/job", namespace="demo", id="j")).get("idempotent") is idempotent
    exported = {"schedules": tomllib.loads(entry_text("schedule", body_of(spec)))["schedule"]}
    assert (await site.post("/v1/apply", exported))["schedules"][0]["outcome"] == "unchanged"


@pytest.mark.parametrize("idempotent", [False, True])
async def test_webhooks_and_notification_rules_refuse_it(idempotent):
    site = Payouts()
    await site.define()
    for path, body in (
        ("/v1/apply", {"schedules": [payout(idempotent, **WEBHOOK)]}),
        ("/v1/jobs", JOB | WEBHOOK | declared(idempotent)),
    ):
        reply = await site.send(path, body)
        assert reply.status == 422
        assert "idempotent: does not apply to webhooks" in decoded(reply)["detail"]
    rule = {"namespace": "demo", "name": "page", "on": ["failed"], "endpoint": "bank", "idempotent": idempotent}
    assert "unknown field `idempotent`" in decoded(await site.send("/v1/apply", {"notify": [rule]}))["detail"]


async def test_a_repeated_submission_warns_if_its_setting_does_not_apply():
    site = Payouts()
    await site.post("/v1/jobs", JOB)
    assert "warnings" not in await site.post("/v1/jobs", JOB)
    repeated = await site.post("/v1/jobs", JOB | {"idempotent": False})
    assert repeated["idempotent"] is None
    assert "another setting of `idempotent`" in repeated["warnings"][0]


async def shown(site):
    return plain(run_details_text.run(msgspec.convert(await site.show(), ShowForm)))


@pytest.mark.parametrize(("stored", "edited"), [(True, True), (None, None), (False, False), (True, False)])
@pytest.mark.parametrize("on_unknown", ["hold", "release"])
async def test_show_advises_leaving_unknown_work_unchecked_only_if_it_is_idempotent(stored, edited, on_unknown):
    site = await started(stored, on_unknown=on_unknown, required=False)
    site.exits()
    await site.define(payout(edited, on_unknown=on_unknown, required=False))
    text = await shown(site)
    assert ("needs no action" in text) is (edited is True and on_unknown == "release")


@pytest.mark.parametrize(
    ("idempotent", "report", "explains"),
    [
        (False, EXCLUDED, True),
        (False, {}, True),
        (False, {"permanent": True}, False),
        (False, {"failure_kind": "retry_requested"}, False),
        (False, {"reason": "refused"}, False),
        (None, EXCLUDED, False),
    ],
)
async def test_show_and_the_page_say_why_a_lost_reply_was_not_retried(idempotent, report, explains):
    site = await started(idempotent, retry={"attempts": 1})
    rule = {"namespace": "demo", "name": "page", "on": ["failed"], "endpoint": "bank"}
    await site.define(notify=[rule])
    site.fails(**report)
    (draft,) = read_drafts(site.db, [run_id for (run_id,) in site.db.execute("SELECT run_id FROM runs")]).values()
    for text in (await shown(site), render(draft).body):
        assert ("not retried, because the work is not idempotent and may have had its effect" in text) is explains


async def test_show_does_not_advise_a_rerun_of_a_stop_that_is_retried():
    site = await started(True)
    site.is_interrupted()
    text = await shown(site)
    assert "led to a retry" in text
    assert "rerun" not in text


async def test_after_a_rerun_show_does_not_deny_the_retry_of_an_earlier_attempt():
    site = await started(True, retry={"attempts": 2})
    site.is_interrupted()
    site.start()
    site.is_interrupted()
    assert (await shown(site)).count("not retried automatically") == 1
    await site.post("/v1/rerun", {"run_id": site.run_id, "succeeded": True})
    text = await shown(site)
    assert "Attempt 1 was interrupted" in text
    assert "not retried automatically" not in text


@pytest.mark.parametrize(
    ("path", "selector", "form"),
    [
        ("/v1/attest", {}, Attested),
        ("/v1/attest/incarnation", {"worker": "w1", "incarnation": "a"}, IncarnationAttested),
        ("/v1/attest/host", {"host": "h1"}, HostAttested),
    ],
)
@pytest.mark.parametrize(("attempts", "is_retried"), [(3, True), (1, False)])
async def test_an_attestation_names_the_runs_that_it_retries(path, selector, form, attempts, is_retried):
    site = await started(True, overlap="queue_all", retry={"attempts": attempts})
    site.due(2)
    site.lose()
    rows = msgspec.convert(await site.get("/v1/unknown"), list[UnknownForm])
    for previewed in (rows, [msgspec.convert(await site.show(), ShowForm)]):
        preview = "\n".join(preview_queues(previewed))
        assert (f"retries 1 run:\n  {site.run_id}" in preview) is is_retried
        assert ("queued run" in preview) is not is_retried

    row = {"run_id": site.run_id, "attempt": 1, "row_revision": rows[0].row_revision}
    body = (selector | {"attempts": [row]} if selector else row) | STATEMENT
    reply = await site.post(path, body, principal=RECOVERY)
    result = msgspec.convert(reply, form)
    text = plain(change_text.format_outcome(Result(reply, form)))
    assert (f"run {site.run_id} is idempotent, and will be retried" in text) is is_retried
    for advice in ("fencepost resolve", "fencepost rerun", "can now start"):
        assert (advice in text) is not is_retried
    if form is not IncarnationAttested:
        assert (console.review_query(result) is None) is is_retried
