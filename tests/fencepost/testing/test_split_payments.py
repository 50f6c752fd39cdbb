"""The manual's steps to split a payment pay each local date once, in any time zone."""

import re
import tomllib
from datetime import datetime, timedelta
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest

import fencepost
import fencepost.testing

PAGE = Path(__file__).parents[3] / "docs/reference/pruning-and-renaming.md"


def documented_schedules(zone):
    """Return the example's schedules in a time zone, each calling a task with the region of its command."""
    section = PAGE.read_text().partition("## Splitting or merging payments")[2]
    schedules = tomllib.loads(re.search(r"```toml\n(.*?)```", section, re.DOTALL)[1])["schedule"]
    for schedule in schedules:
        _, *regions = schedule.pop("command")["argv"]
        schedule |= {"timezone": zone, "call": {"task": "pay", "args": {"regions": regions or ["eu", "us"]}}}
    return schedules


@pytest.mark.parametrize("zone", ["Pacific/Auckland", "Pacific/Honolulu"])
def test_each_region_is_paid_once_a_day_across_the_split(zone, monkeypatch):
    monkeypatch.setattr("fencepost.worker.task._tasks", {})
    monkeypatch.setattr("fencepost.worker.task_policy._policies", {})
    paid = []

    @fencepost.task("pay")
    def pay(run: fencepost.Run, regions: list[str]):
        paid.extend(f"{run.local_time:%m-%d} {region}" for region in regions)

    split = documented_schedules(zone)
    payout = {key: value for key, value in split[0].items() if key != "end"}
    with fencepost.testing.Client(now=datetime(2031, 3, 30, tzinfo=ZoneInfo(zone))) as client:
        client.apply({"schedules": [payout]})
        client.advance(timedelta(hours=12))
        client.apply({"schedules": split})
        client.advance(timedelta(days=3, hours=6))
    assert sorted(paid) == [
        f"{day} {region}" for day in ("03-30", "03-31", "04-01", "04-02") for region in ("eu", "us")
    ]
