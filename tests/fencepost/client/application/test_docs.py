"""The how-to agrees with the client."""

import re
from datetime import timedelta

import fencepost
from tests.support.processes import ROOT

HOW_TO = (ROOT / "docs/jobs/schedule-from-python.md").read_text()


def test_the_how_to_postpones_a_job_and_reruns_only_temporary_failures(monkeypatch):
    for name in ("_tasks", "_isolated", "_hooks"):
        monkeypatch.setattr(f"fencepost.worker.task.{name}", {})
    calls = []

    @fencepost.task("billing.charge")
    def charge(run):
        calls.append(run.job_id)
        if run.attempt == 1:
            raise fencepost.PermanentError if run.job_id == "Declined" else fencepost.RetryLater(after=0)

    client = fencepost.testing.Client()
    for job_id, delay in [("Declined", 1), ("Offline", 2), ("customer-7/order-42", 60)]:
        client.submit(fencepost.call(charge), namespace="shop", id=job_id, delay=delay, retry={"attempts": 1})
    client.advance(2)
    example = re.search(r"(?s)## Postpone, list and rerun jobs\n\n```python\n(.*?)```", HOW_TO)[1]
    exec(example, {"client": client, "timedelta": timedelta})
    client.advance(timedelta(hours=2, seconds=-1))
    assert calls == ["Declined", "Offline", "Offline"]
    client.advance(1)
    assert calls[3:] == ["customer-7/order-42"]


def test_the_how_to_repeats_no_effect_of_a_charge_or_of_another_task(monkeypatch):
    for name in ("_tasks", "_isolated", "_hooks"):
        monkeypatch.setattr(f"fencepost.worker.task.{name}", {})
    effects = []

    def act_and_fail(run):
        effects.append(run.job_id)
        raise ConnectionError

    client = fencepost.testing.Client()
    for task, idempotent in (("billing.charge", False), ("billing.refund", None)):
        fencepost.task(task)(act_and_fail)
        client.submit(task, namespace="shop", id=task, idempotent=idempotent)
    client.submit("billing.charge", namespace="shop", id="customer-7/order-42", delay=60)
    client.advance(1)
    example = re.search(r"(?s)## Postpone, list and rerun jobs\n\n```python\n(.*?)```", HOW_TO)[1]
    exec(example, {"client": client, "timedelta": timedelta})
    client.advance(1)
    assert sorted(effects) == ["billing.charge", "billing.refund"]
