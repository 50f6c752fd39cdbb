"""An edit of holidays alone omits the checks of `once`. That changes neither its findings nor what runs."""

import random
from datetime import UTC, datetime, timedelta

import pytest

import fencepost.testing
from fencepost.runner.management.deployment.checks.once import once_edits

START = datetime(2027, 3, 18, tzinfo=UTC)  # ten days before the clocks change
TRIGGERS = [("{} 25 * *", "month"), ("{} 28 * *", "month"), ("{} * * sun", "week"), ("{} * * *", "day")]
TIMES = ["30 2", "0 9", "30 23"]


def play(seed):
    """Return the findings of drawn edits, among pauses, manual runs and retimings, and the resulting history."""
    rng, findings = random.Random(seed), []
    cron, per = rng.choice(TRIGGERS)
    settings = {"cron": cron.format(rng.choice(TIMES)), "timezone": "Europe/Berlin", "task": "pay"}
    settings |= {"shift": {"to": rng.choice(("previous", "next")), "days": rng.choice((0, 2))}}
    with fencepost.testing.Client(now=START + timedelta(hours=rng.randrange(240))) as client:
        for action in rng.choices(("wait", "retime", "pause", "resume", "trigger"), (6, 1, 1, 2, 1), k=8):
            if action == "retime":
                settings["cron"] = cron.format(rng.choice(TIMES))
            holidays = [str(client.now.date() + timedelta(days=rng.randrange(-2, 8))) for _ in range(3)]
            try:
                change = client.put_schedule(
                    "hr/pay", exclude=["sat,sun", *holidays], once={"id": "pay", "per": per}, **settings
                )
                findings.append((change.warnings, change.notes))
                if action in {"pause", "resume", "trigger"}:
                    getattr(client, action)("hr/pay")
            except fencepost.Refused as refusal:
                findings.append(type(refusal))
            client.advance(timedelta(hours=rng.randrange(60)))
        client.advance("10d")
        return (
            findings,
            [(run.scheduled_for, run.state) for run in client.runs()],
            len(list(client.runs(outstanding=True))),
        )


@pytest.mark.parametrize("seed", range(12))
def test_the_omitted_checks_would_have_found_nothing(monkeypatch, seed):
    fencepost.task("pay", idempotent=False)(lambda: None)
    shortcut, answers = once_edits._edits_only_business_days, []
    monkeypatch.setattr(
        once_edits, "_edits_only_business_days", lambda *edit: answers.append(shortcut(*edit)) or answers[-1]
    )
    with_shortcut = play(seed)
    assert any(answers)
    monkeypatch.setattr(once_edits, "_edits_only_business_days", lambda *_: False)
    assert play(seed) == with_shortcut
