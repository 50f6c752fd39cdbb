"""The tables of docs/reference/metrics-and-health-checks.md, read from a scrape of an owner and of a follower."""

import asyncio
import re
from functools import cache
from types import SimpleNamespace
from unittest.mock import patch

from prometheus_client.core import GaugeMetricFamily

from fencepost.runner.management.api.status import metrics
from tests.support.management import cluster

HEADS = ("Metric", "Labels", "Value")
GROUPS = ("voter_metrics", "owner_metrics", "schedule_metrics")
_EMPTY_ON_FOLLOWERS = {"fencepost_worker_free_bytes"}


@cache
def rows():
    """Return the name, labels and help text of each metric, by the name of its table's marker."""
    # A metric without a sample shows no labels in a scrape, so they are taken from its declaration.
    with patch.object(metrics, "GaugeMetricFamily", wraps=GaugeMetricFamily) as declared:
        of_owner, of_follower = (asyncio.run(_scrape(voter)) for voter in cluster())
    labels = {call.args[0]: call.kwargs.get("labels", ()) for call in declared.call_args_list}
    for name, pairs in re.findall(r"(?m)^(\w+)\{(.*)\}", of_owner + _render_troubled_schedule()):
        labels.setdefault(name, re.findall(r'(\w+)="', pairs))

    groups = {group: [] for group in GROUPS}
    for name, text in sorted(re.findall(r"(?m)^# HELP (\w+) (.*)", of_owner)):
        on_follower = f"# HELP {name} " in of_follower and name not in _EMPTY_ON_FOLLOWERS
        reporter = "voter_metrics" if on_follower else "owner_metrics"
        group = "schedule_metrics" if name.startswith("fencepost_schedule") else reporter
        groups[group].append((f"`{name}`", ", ".join(f"`{label}`" for label in labels.get(name, ())), text))
    return groups


async def _scrape(voter):
    object.__setattr__(voter.management, "certificates", lambda: {"node1": 0})  # without TLS there are none
    return (await voter.ask("GET", "/metrics")).body.decode()


def _render_troubled_schedule():
    """Return a sample of every schedule metric. These are formatted by hand, so they declare no labels."""
    times = dict.fromkeys(("succeeded_ms", "duration_ms", "expected_ms", "due_ms"), 0)
    series = metrics._ScheduleSeries({}, wall_ms=0)
    series.add([SimpleNamespace(schedule_id="id", namespace="a", name="b", is_rule=False, problem="failed", **times)])
    series.add_stalls([(("a", "b"), "id", SimpleNamespace(kind="blocked"))])
    return series.render(schedules=1).decode()
