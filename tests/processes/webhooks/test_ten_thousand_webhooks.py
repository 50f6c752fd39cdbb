"""10,000 webhooks while workers and owners are killed: each reaches its endpoint and has one effect. It takes minutes."""

import re
import shutil
import sys
import time
from collections import Counter
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path
from random import Random

import pytest

from tests.support.processes import Cluster, running_cluster, wait_for
from tests.support.receiver import write_secret
from tests.support.webhook_receiver import SECRET, Request, WebhookReceiver

pytestmark = [pytest.mark.exhaustive, pytest.mark.processes, pytest.mark.timeout(900)]

SCHEDULES, SECONDS = 100, 100
LOST = "worker3"
SEED = 15


def prepared(folder: Path) -> Cluster:
    cluster = Cluster(folder, workers=3)
    write_secret(cluster.dir, "key", SECRET, "test")
    for path in cluster.dir.glob("worker*.toml"):
        path.write_text(re.sub(r"slots = \d+", 'slots = 40\nnetworks = ["127.0.0.0/8"]', path.read_text()))
    return cluster


def schedules(url: str, first_s: float) -> str:
    """Return endpoints, and schedules that all plan the same seconds."""
    first, last = (datetime.fromtimestamp(at_s, UTC).isoformat() for at_s in (first_s, first_s + SECONDS - 1))
    text = "".join(
        f'[[endpoint]]\nnamespace = "test"\nname = "e{n}"\nurl = "{url}/e{n}"\nsign_with = ["key"]\ntimeout = "5s"\nplaces = 20\n'
        for n in range(10)
    )
    return text + "".join(
        f'[[schedule]]\nnamespace = "test"\nname = "s{n}"\nevery = "1s"\nstart = "{first}"\nend = "{last}"\n'
        f'retry = {{ backoff = "200ms", max = "2s" }}\nwebhook = {{ endpoint = "e{n % 10}", body = "{n}" }}\n'
        for n in range(SCHEDULES)
    )


def storm(cluster: Cluster, draw: Random, until_s: float) -> Counter[str]:
    """Kill a worker or the owner every two seconds or so, and start it again; one worker's host is lost for good."""
    killed: Counter[str] = Counter()
    while time.time() < until_s:
        time.sleep(draw.uniform(0.5, 3.0))
        name = draw.choice(["worker", "worker2", cluster.wait_for_owner()])
        cluster.kill(name)
        killed["worker" if name.startswith("worker") else "owner"] += 1
        cluster.start(name)
        if LOST in cluster.processes and time.time() > until_s - SECONDS / 2:
            cluster.kill(LOST)
            shutil.rmtree(cluster.dir / "data" / LOST)
    return killed


def test_each_occurrence_is_delivered_and_has_one_effect(tmp_path: Path) -> None:
    draw, hooks = Random(SEED), WebhookReceiver(tmp_path)
    trouble = Random(SEED + 1)

    def answer(_path: str, _request: Request) -> int | None:
        return trouble.choices([204, 500, None], [90, 7, 3])[0]

    hooks.answer = answer
    with closing(hooks), running_cluster(tmp_path, made=prepared(tmp_path), workers=3) as cluster:
        first_s = int(time.time()) + 5
        cluster.apply(schedules(hooks.url, first_s))
        killed = storm(cluster, draw, first_s + SECONDS)

        def all_succeeded() -> bool:
            status = cluster.json("status")
            return status is not None and status["runs"]["Succeeded"] == SCHEDULES * SECONDS

        wait_for("every run to succeed", all_succeeded, 400)
        sys.stderr.write(f"killed: {dict(killed)}; requests: {sum(map(len, hooks.received.values()))}\n")
    requests = [each for path in hooks.received.values() for each in path]
    seen = {(each.headers["x-schedule-id"], each.headers["x-scheduled-for"]) for each in requests}
    deliveries = {
        (*instant, each.key, each.body)
        for each in requests
        for instant in [(each.headers["x-schedule-id"], each.headers["x-scheduled-for"])]
    }
    assert len(seen) == len({each.key for each in requests}) == len(deliveries) == SCHEDULES * SECONDS
    assert len(hooks.effects()) == SCHEDULES * SECONDS
    assert min(killed.values()) > 5
