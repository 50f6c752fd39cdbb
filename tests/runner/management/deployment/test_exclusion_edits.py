"""An edit of exclusions notes the next occurrences that it adds or removes."""

import random
import re
from datetime import datetime, time, timedelta
from zoneinfo import ZoneInfo

import pytest

from tests.support.deployments import Site, hourly, toml_file

WEEKDAYS = ("mon", "tue", "wed", "thu", "fri", "sat", "sun")


def apply(site, **settings):
    path = site.folder / "pay.toml"
    path.write_text(toml_file([hourly("pay", **settings)]))
    return site.cli(f"apply -f {path} --strict")


def named(output, text):
    return [day for line in output.splitlines() if text in line for day in re.findall(r"\d{4}-\d\d-\d\d", line)]


@pytest.mark.parametrize("seed", range(12))
def test_the_notes_name_the_first_dates_that_come_and_go(tmp_path, seed):
    draw, site = random.Random(seed), Site(tmp_path)
    zone = ZoneInfo(draw.choice(["UTC", "America/New_York", "Pacific/Auckland", "Europe/London"]))
    hour, minute = draw.choice([(0, 0), (9, 0), (23, 30)])
    days_of_month = draw.choice([range(1, 32), [5, 17, 28]])
    now = datetime.fromtimestamp(site.clock.wall_ms() / 1000, zone)
    year = [now.date() + timedelta(days=n) for n in range(360)]
    old, new = ([*draw.choice([[], ["sat", "sun"]]), *map(str, draw.sample(year, 25))] for _ in range(2))
    settings = {"cron": f"{minute} {hour} {','.join(map(str, days_of_month))} * *", "timezone": zone.key}
    assert "no longer excluded" not in apply(site, exclude=old, **settings)
    output = apply(site, exclude=new, **settings)

    def excluded_by(entries):
        coming = [
            day for day in year if day.day in days_of_month and datetime.combine(day, time(hour, minute), zone) > now
        ]
        return {str(day) for day in coming if str(day) in entries or WEEKDAYS[day.weekday()] in entries}

    assert named(output, "no longer excluded") == sorted(excluded_by(old) - excluded_by(new))[:3]
    assert named(output, "new exclusions skip") == sorted(excluded_by(new) - excluded_by(old))[:3]
    assert "new exclusions skip" not in apply(site, exclude=new, **settings)


def test_a_window_counts_only_if_it_covers_the_time_of_day(tmp_path):
    site = Site(tmp_path)
    apply(site, cron="0 9 * * *")
    assert "new exclusions skip" not in apply(site, cron="0 9 * * *", exclude=["mon-fri 22:00-06:00"])
    assert "and later" in apply(site, cron="0 9 * * *", exclude=["mon-fri 22:00-10:00"])
