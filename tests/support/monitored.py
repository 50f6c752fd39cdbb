"""Voters on virtual time with their condition monitor, a PagerDuty rule, and workers that deliver its alerts."""

import asyncio
import contextlib
import json
from dataclasses import asdict, replace
from random import Random

from fencepost.cluster.http.auth import Authenticator, Principal
from fencepost.runner.checkpoint.tables import slices
from fencepost.runner.management.api.alerts.condition_monitor import monitor_conditions
from fencepost.runner.management.api.ports import JoinConfig
from fencepost.runner.management.api.service import Management
from fencepost.runner.management.api.status.probes import scan_status
from fencepost.runner.schedule_spec import EndpointSpec, OnEvents, Retry
from fencepost.runner.settings import Timing
from fencepost.worker.protocol import Endpoint, WebhookTarget
from tests.support.rows import spec
from tests.support.runner import URLS, running

OPERATOR = Principal("olga", "operator")
PRINCIPALS = (Principal("w1", "worker"), Principal("w2", "worker"), Principal("app", "operator", frozenset({"demo"})))
PAGER = EndpointSpec("demo", "pager", Endpoint("https://pager.example/enqueue", 10_000), 4)


def rule(name="page", kinds=("condition",), *, service="pagerduty", **options):
    """Return a rule for all namespaces, unless `options` say otherwise."""
    fields = {"secret_fields": {"routing_key": {"secret": "key"}}} if service == "pagerduty" else {}
    trigger = OnEvents(kinds, **({"service": service} if service else {}), **{"all_namespaces": True} | options)
    return spec(name, trigger, target=WebhookTarget("pager", "", **fields), overlap="allow", retry=Retry(None))


def status(one, principal=OPERATOR):
    return slices.complete(one.log.db, scan_status(one.management, principal))


def names(one):
    """Return the names of the conditions that a voter's status lists."""
    return sorted({each.name for each in status(one).conditions})


def severities(one):
    """Return the name and severity of each condition that a voter's status lists."""
    return sorted({(each.name, each.severity) for each in status(one).conditions})


@contextlib.asynccontextmanager
async def monitored(*voters, console_url=None):
    """Like `running`, and give each voter a `management` with its monitor."""
    for one in voters:
        node, plain = one.node, one.node.status
        node.status = lambda node=node, plain=plain: _as_voter(plain(), node.cluster_version)
        one.management = Management(
            name=node.name,
            node=node,
            memory=one.log.machine,
            owner=one.runner,
            relay=None,
            clock=one.clock,
            randomness=Random(1),
            timing=asdict(Timing()),
            bearers=Authenticator((each, Random(each.name).randbytes(32).hex().encode()) for each in PRINCIPALS),
            join_config=JoinConfig(URLS),
            console_url=console_url,
        )
    async with running(*voters), asyncio.TaskGroup() as group:
        tasks = [group.create_task(monitor_conditions(one.management)) for one in voters]
        yield
        for task in tasks:
            task.cancel()


def _as_voter(view, version):
    return replace(view, cluster_version=version, voters=(replace(view.voters[0], suffrage="voter"), *view.voters[1:]))


async def serve(worker, for_s, on_work=None, http_status=200):
    """Poll for a while and return the bodies of the webhooks sent. `on_work` handles other claims; they succeed."""
    bodies, until_s = [], asyncio.get_running_loop().time() + for_s

    async def handle(claim):
        assert (await worker.permit(claim)).kind == "granted"
        if isinstance(claim.target, WebhookTarget):
            bodies.append(json.loads(claim.target.body))
            await worker.report(worker.http_result(claim, http_status))
        else:
            await (on_work(claim) if on_work else worker.report(worker.finish(claim)))

    while asyncio.get_running_loop().time() < until_s:
        await asyncio.gather(*map(handle, (await worker.poll(4.0)).claims))
    return bodies


def alerts(bodies):
    """Return the action and the key, without its cluster, of each PagerDuty event."""
    return [(each["event_action"], each["dedup_key"].split("/", 3)[3]) for each in bodies]
