"""A schedule's row omits its defaults, and an ordinary one needs no overflow page."""

import json
from datetime import UTC, datetime

import msgspec

import fencepost.testing
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schedules.spec_column import decode_spec
from fencepost.runner.schedule_spec import CatchUp, Retry
from tests.support.checkpoint import owned_checkpoint, spec
from tests.support.stored_defaults import STORED_DEFAULTS


def test_omitted_settings_keep_their_meaning():
    (column,) = owned_checkpoint(spec()).db.execute("SELECT spec FROM schedules").fetchone()
    stored = json.loads(column)
    assert not any(stored.get(name) for name in STORED_DEFAULTS)
    assert json.loads(msgspec.json.encode(decode_spec(column))) == stored | STORED_DEFAULTS


def test_other_values_are_stored_even_if_they_are_null():
    declared = spec(retry=Retry(attempts=None, backoff_ms=0), catch_up=CatchUp(policy="all"), keep=3, dst_gap="skip")
    assert queries.schedule_named(owned_checkpoint(declared).db, *declared.full_name).spec == declared


def test_a_customers_payment_needs_no_overflow_page():
    payment = {
        "namespace": "billing",
        "cron": "0 6 1 * *",
        "timezone": "Europe/Berlin",
        "required": True,
        "idempotent": False,
    }
    schedules = [
        payment | {"name": f"customer-{n}", "command": {"argv": ["charge", f"cus_{n:014}"]}} for n in range(20)
    ]
    with fencepost.testing.Client(now=datetime(2027, 2, 1, 4, 59, tzinfo=UTC)) as client:
        db = client._worker.voter._node.db
        (before,) = db.execute("PRAGMA page_count").fetchone()
        client.apply({"schedules": schedules})
        client.advance("1m")
        assert len(list(client.runs(state="Pending"))) == len(schedules)
        assert db.execute("PRAGMA page_count").fetchone()[0] - before < len(schedules)
