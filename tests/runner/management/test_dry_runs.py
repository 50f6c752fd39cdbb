"""A dry run and the change itself agree: both fail alike, or the change does what was listed."""

import re
from collections import Counter
from random import Random

import pytest

from fencepost.cluster.http.auth import Principal
from fencepost.runner.checkpoint.apply.access import quota
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.schedule_ops import Backfill
from fencepost.runner.checkpoint.tables import queries
from tests.support import management
from tests.support.management import OPERATOR, TENANT
from tests.support.occurrences import HOURLY, ScheduleDriver, at
from tests.support.version_gate import HELD, pretend_new

APPLICATION = Principal("app", "operator", namespaces=frozenset({"demo"}), targets=("task:billing.*",))
ENDPOINT = {"namespace": "demo", "name": "crm", "url": "https://crm.example.org/", "sign_with": ["s"]}
NAMES = ("a", "b", "c", "d")


@pytest.fixture(autouse=True)
def _small_quota_and_scoped_token(monkeypatch):
    monkeypatch.setattr(quota, "MAX_DEFINITIONS", 4)
    monkeypatch.setitem(management.TOKENS, APPLICATION, b"application-token-7")


async def compare(site, path, body, principal=OPERATOR, **query):
    """Send the dry run and then the change, assert that they agree, and return the error code or the path."""
    before = site.db.serialize()
    if path == "apply":
        preview = await site.post(path, body, principal=principal, dry_run="true", **query)
    else:
        preview = await site.post(path, body | {"dry_run": True}, principal=principal)
    assert site.db.serialize() == before, "the dry run wrote"
    reply = await site.post(path, body, principal=principal, **query)
    if preview.get("count") == 0:
        assert "failed or was missed" in reply["detail"]
        return "nothing to redeliver"
    assert (preview.get("status"), preview.get("code")) == (reply.get("status"), reply.get("code")), (
        body,
        preview,
        reply,
    )
    if "code" in reply:
        return reply["code"]
    warnings = reply.get("warnings", [])
    if path == "apply":  # which would outdate the mark of a command in its dry run
        warnings = [
            re.sub(r"`fencepost backfill [^`]*`", "the backfill that the apply prints", each) for each in warnings
        ]
    assert preview.get("warnings", []) == warnings
    {"apply": check_apply, "backfill": check_backfill, "redeliver": check_redelivery}[path](site.db, preview, reply)
    return path


def check_apply(_, preview, reply):
    lists = {"created": "creates", "changed": "changes", "revived": "revives", "unchanged": "unchanged"}
    for outcome, name in lists.items():
        assert preview[name] == [f"demo/{each['name']}" for each in reply["schedules"] if each["outcome"] == outcome]
    assert (preview["pools"], preview["endpoints"]) == (reply["pools"], reply["endpoints"])
    assert list(preview["differences"]) == preview["changes"]


def check_backfill(db, preview, reply):
    assert preview["creates"] == [queries.run(db, each).occurrence for each in reply["runs"]]
    assert (preview["left"], preview.get("unresolved")) == (reply["left"], reply.get("unresolved"))


def check_redelivery(_, preview, reply):
    assert preview["runs"] == reply["runs"][: len(preview["runs"])]
    assert (preview["count"], preview["more_from"]) == (len(reply["runs"]), reply.get("more_from"))


class Operator:
    """Makes random requests, valid and invalid, and changes the state between them."""

    def __init__(self, seed):
        self.random, self.site, self.hour = Random(seed), ScheduleDriver(), 0

    def pick(self, *choices):
        return self.random.choice(choices)

    def rarely(self, fields):
        return fields if self.random.random() < 0.08 else {}

    def schedule(self, name):
        hourly = {"cron": "0 * * * *"}
        when = self.pick(
            *[hourly] * 8,
            {"cron": "30 * * * *"},
            {"after": self.pick(*NAMES)},
            {"manual": True},
            {"at": at(self.hour + self.pick(-30, 0, 1))},
        )
        webhook = {"webhook": {"endpoint": "crm"}, "deadline_s": 60}
        # For a copy of other work, a dry run advises a rename, whereas the apply advises a deletion.
        task = {"call": {"task": "billing.charge", "args": {"n": self.pick(1, True)}}, "idempotent": True}
        target = self.pick(webhook, webhook, task, task, {"command": {"argv": ["true"]}, "idempotent": True})
        return {
            "namespace": "demo",
            "name": name,
            **when,
            **target,
            **self.rarely({"pool": "big"}),
            **self.rarely({"shadow": True}),
        }

    def apply_body(self):
        rule = {
            "namespace": self.pick("demo", "*"),
            "name": self.pick(*NAMES),
            "on": ["failed"],
            "endpoint": "demo/crm",
        }
        return {
            "schedules": [self.schedule(name) for name in self.random.sample(NAMES, self.pick(1, 1, 2))],
            **self.rarely({"pools": [{"name": self.pick("big", "Big Pool"), "limit": self.pick(1, 2)}]}),
            **self.rarely({"endpoints": [ENDPOINT | {"name": self.pick("crm", "erp"), "places": self.pick(1, 2)}]}),
            **self.rarely({"notify": [rule | ({"endpoint": "crm"} if rule["namespace"] == "demo" else {})]}),
        }

    async def change_state(self):
        name = {"namespace": "demo", "name": self.pick(*NAMES)}
        match self.pick(
            "time", "time", "time", "delete", "disable", "enable", "enable", "freeze", "unfreeze", "unfreeze"
        ):
            case "time":
                self.hour += self.pick(1, 3)
                self.site.advance(self.hour)
            case "freeze" | "unfreeze" as path:
                assert "code" not in await self.site.post(path, {})
            case path:
                await self.site.post(path, name)

    async def compare_one(self):
        principal = self.pick(OPERATOR, OPERATOR, TENANT, APPLICATION)
        first = self.hour - self.pick(0, 2, 6)
        match self.pick("apply", "apply", "backfill", "redeliver"):
            case "apply":
                return await compare(self.site, "apply", self.apply_body(), principal, **self.rarely({"force": "true"}))
            case "backfill":
                body = {"namespace": "demo", "name": self.pick(*NAMES), "from": at(first), "to": at(first + 2)}
                options = self.pick({}, {"include_skipped": True}, {"force": True})
                return await compare(self.site, "backfill", body | options, principal)
            case _:
                return await compare(self.site, "redeliver", {"endpoint": "demo/crm", "since": at(first)}, principal)


async def test_random_dry_runs_agree_with_their_changes(monkeypatch):
    pretend_new(monkeypatch, (Backfill, "force"))
    seen = Counter()
    for seed in range(12):
        operator = Operator(seed)
        operator.site.live.version = HELD if seed % 4 == 3 else VERSION
        if seed % 6:
            await operator.site.post("apply", {"endpoints": [ENDPOINT]})
        for _ in range(80):
            seen[await operator.compare_one()] += 1
            if operator.random.random() < 0.4:
                await operator.change_state()
    refusals = {
        "bad_name",
        "frozen",
        "namespace_full",
        "no_predecessor",
        "other_kind",
        "out_of_scope",
        "unknown_endpoint",
        "unknown_pool",
        "upgrade_pending",
    }
    assert seen.keys() >= {"apply", "backfill", "redeliver", *refusals}, seen


async def test_rule_with_the_name_of_a_schedule_fails_the_dry_run():
    site = ScheduleDriver()
    await site.apply(HOURLY)
    rule = {"namespace": "demo", "name": "tick", "on": ["failed"], "command": {"argv": ["page"]}}
    assert await compare(site, "apply", {"notify": [rule]}) == "other_kind"


async def test_invalid_pool_name_fails_the_dry_run():
    assert await compare(ScheduleDriver(), "apply", {"pools": [{"name": "Big Pool", "limit": 2}]}) == "bad_name"


async def test_apply_that_exceeds_one_command_fails_the_dry_run(monkeypatch):
    monkeypatch.setattr("fencepost.runner.owner.op_queue.MAX_OP_BYTES", 300)
    assert await compare(ScheduleDriver(), "apply", {"schedules": [HOURLY]}) == "content_too_large"


async def test_tenant_edit_of_a_rule_for_all_namespaces_fails_the_dry_run():
    site = ScheduleDriver()
    rule = {"namespace": "*", "name": "all", "on": ["failed"], "endpoint": "demo/crm"}
    await site.post("apply", {"endpoints": [ENDPOINT], "notify": [rule]})
    redirected = {"endpoints": [ENDPOINT | {"url": "https://other.example.org/"}]}
    assert await compare(site, "apply", redirected, TENANT) == "forbidden"
