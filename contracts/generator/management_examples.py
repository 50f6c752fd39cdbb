"""A valid body for each mutation, in the scenario of `support/incident.py`."""

from hashlib import sha256
from typing import Any, Final

INVITED: Final = b"invitation-token-0006"
INVITATION: Final = sha256(INVITED).hexdigest()
STATEMENT: Final = {"attester": "Rita", "statement": "the host is off", "evidence": "ticket 7"}
SECRET: Final = {"secret": "token"}
PING: Final = {"namespace": "ops", "name": "ping"}
CDN: Final = {"namespace": "media", "name": "cdn"}
COMMAND: Final = {"argv": ["true"], "env": {"TOKEN": SECRET, "HOME": "/"}, "umask": "077", "cpu_s": 5, "user": "jobs"}

EVERYTHING: Final[dict[str, Any]] = {
    "pools": [{"name": "heavy", "limit": 2}],
    "schedules": [
        {"namespace": "ops", "name": "call", "every_s": 60, "call": {"task": "close", "args": {"n": 1}}},
        {
            "namespace": "ops",
            "name": "sweep",
            "triggers": [{"cron": "0 3 * * *"}, {"every_s": 60}, {"at": ["2027-01-01T00:00:00Z"]}],
            "timezone": "Europe/Berlin",
            "exclude": ["calendar:de"],
            "catch_up": {"policy": "all", "limit": 3},
            "overlap": "skip",
            "retry": {"attempts": 3, "factor": 1.5, "on_exit_codes": [75]},
            "command": COMMAND,
        },
        {
            "namespace": "ops",
            "name": "rare",
            "cron": "30 2 * * *",
            "timezone": "Europe/Berlin",
            "dst_gap": "skip",
            "dst_fold": "last",
            "start": "2026-12-24T00:00:00Z",
            "end": "2027-12-24T00:00:00Z",
            "max_runs": 9,
            "jitter_ms": 1000,
            "overlap": "allow",
            "max_concurrent": 2,
            "keep": 5,
            "expect_s": 90000,
            "shadow": True,
            "command": {"argv": ["true"]},
        },
        {
            "namespace": "ops",
            "name": "newest",
            "every_s": 3600,
            "overlap": "cancel_previous",
            "command": {"argv": ["true"]},
        },
        {
            "namespace": "ops",
            "name": "told",
            "at": "2027-01-01T00:00:00Z",
            "webhook": {"endpoint": "hook", "body": "{}"},
        },
        {"namespace": "ops", "name": "run", "after": "sweep", "remote": {"endpoint": "hook", "timeout_ms": 5}},
    ],
    "endpoints": [
        {
            "namespace": "ops",
            "name": "hook",
            "url": SECRET,
            "sign_with": ["key"],
            "headers": {"Authorization": SECRET, "X-From": "here"},
        }
    ],
    "notify": [{"namespace": "ops", "name": "rule", "on": ["failed", "unknown"], "endpoint": "hook", "body": "events"}],
    "calendars": [{"name": "de", "dates": ["2026-12-25"]}],
}
BODIES: Final[dict[str, dict[str, Any]]] = {
    "/v1/apply": EVERYTHING,
    "/v1/delete": PING,
    "/v1/enable": PING | {"catch_up": True},
    "/v1/disable": PING,
    "/v1/trigger": PING | {"overlap": "allow"},
    "/v1/backfill": PING | {"from": "2026-12-16T10:00:00Z", "to": "2026-12-16T10:01:00Z"},
    "/v1/endpoints/delete": CDN,
    "/v1/endpoints/enable": CDN,
    "/v1/jobs": {"namespace": "ops", "id": "Order-42", "call": {"task": "charge"}, "delay_ms": 60_000},
    "/v1/jobs/batch": {"jobs": [{"namespace": "ops", "id": "Order-43", "call": {"task": "charge"}}]},
    "/v1/jobs/reschedule": {"namespace": "ops", "id": "Order-42", "delay_ms": 86_400_000},
    "/v1/jobs/cancel": {"namespace": "ops", "id": "Order-42"},
    "/v1/cancel": {"run_id": "r1"},
    "/v1/rerun": {"run_id": "r1", "succeeded": True, "despite_evidence": "seen"},
    "/v1/retry-now": {"run_id": "r1"},
    "/v1/retry-now/batch": {"run_ids": ["r1", "r2"]},
    "/v1/rerun/batch": {"run_ids": ["r1", "r2"]},
    "/v1/cancel/batch": {"run_ids": ["r1"], "jobs": [{"namespace": "ops", "id": "Order-42"}]},
    "/v1/resolve": {"run_id": "r1", "outcome": "done"},
    "/v1/resolve/batch": {"run_ids": ["r1", "r2"], "outcome": "not_needed"},
    "/v1/resolve/period": PING | {"period": "2026-12", "outcome": "done"},
    "/v1/resolve/range": PING | {"from": "2026-12-16T10:00:00Z", "to": "2026-12-16T10:01:00Z", "outcome": "done"},
    "/v1/redeliver": {"run_id": "r1", "delivered": True},
    "/v1/freeze": {},
    "/v1/unfreeze": {},
    "/v1/drain": {"worker": "worker1"},
    "/v1/undrain": {"worker": "worker1"},
    "/v1/clock/accept": {},
    "/v1/clock/rewind": {},
    "/v1/backup": {"voter": "node1", "applied_index": 40},
    "/v1/apply/refusal": {"source": "schedules.toml"},
    "/v1/voters/replace": {"voter": "node2", "disk_id": "f" * 32},
    "/v1/attest": {"run_id": "r1", "attempt": 1, "row_revision": 1, **STATEMENT},
    "/v1/attest/incarnation": {
        "worker": "worker2",
        "incarnation": "9be203",
        "attempts": [{"run_id": "r1", "attempt": 1, "row_revision": 1}],
        **STATEMENT,
    },
    "/v1/attest/restored/batch": {
        "generation": 1,
        "attempts": [{"run_id": "r1", "attempt": 1, "row_revision": 1}],
        **STATEMENT,
    },
    "/v1/attest/host": {"host": "web-7", "attempts": [{"run_id": "r1", "attempt": 1, "row_revision": 1}], **STATEMENT},
    "/v1/credentials/add": {"name": "worker7", "role": "worker", "invitation": INVITATION, "pools": ["default"]},
    "/v1/credentials/rotate": {"name": "worker7", "invitation": INVITATION},
    "/v1/credentials/pools": {"name": "worker7", "pools": ["default", "gpu"]},
    "/v1/credentials/revoke": {"name": "worker7", "older": True},
    "/v1/join": {"digest": "a" * 64, "host": "node7.example", "certificate_request": "-----BEGIN"},
}
