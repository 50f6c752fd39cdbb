"""The checks of a large apply open a busy window, but only for a caller that may make it."""

import pytest

from fencepost.cluster.http.auth import Principal
from tests.support.live_management import TICK, change, live_cluster
from tests.support.management import OPERATOR, TENANT, TOKENS, VIEWER

APP = Principal("app", "operator", frozenset({"other"}), targets=("task:billing.*",))


def commands(count):
    return {"schedules": [TICK | {"namespace": "other", "name": f"s{n}"} for n in range(count)]}


@pytest.mark.parametrize(("count", "dry_run", "windows"), [(199, "true", 0), (200, "false", 1), (200, "true", 2)])
async def test_the_steps_that_read_a_whole_large_apply_are_announced(count, dry_run, windows):
    owner, _, _ = live_cluster()
    assert (await change(owner, "/v1/apply", commands(count), 1, principal=OPERATOR, dry_run=dry_run)).status == 200
    assert len(owner.node.announced) == windows


async def test_the_search_for_what_a_large_apply_prunes_is_announced_too():
    owner, _, _ = live_cluster()
    reply = await change(owner, "/v1/apply", commands(200), 1, source="code", set="billing", prune="true")
    assert (reply.status, len(owner.node.announced)) == (200, 2)


async def test_the_check_of_a_few_large_definitions_is_announced():
    owner, _, _ = live_cluster()
    schedules = [TICK | {"name": f"s{n}", "command": {"argv": [str(n), "x" * 50_000]}} for n in range(3)]
    assert (await change(owner, "/v1/apply", {"schedules": schedules}, 1)).status == 200
    assert len(owner.node.announced) == 1


@pytest.mark.parametrize("dry_run", ["true", "false"])
@pytest.mark.parametrize("principal", [VIEWER, TENANT, APP], ids=["role", "namespace", "target"])
async def test_an_unauthorized_apply_opens_no_window(principal, dry_run, monkeypatch):
    monkeypatch.setitem(TOKENS, APP, b"application-token-01")
    owner, _, _ = live_cluster()
    assert (await change(owner, "/v1/apply", commands(200), 1, principal=principal, dry_run=dry_run)).status == 403
    assert owner.node.announced == []
