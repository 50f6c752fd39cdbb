"""List entries share cached parts, which must not leak between schedules."""

from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.management.forms.occurrence_lists import next_form
from fencepost.runner.schedule_spec import Cron, Retry, ScheduleSpec
from fencepost.worker.protocol import TaskTarget
from tests.support.live_management import change, live_cluster
from tests.support.management import decoded


async def test_similar_schedules_keep_their_own_settings_and_next_run():
    owner, _, _ = live_cluster()
    cases = [  # Berlin skips 02:30 on 29 March 2026
        ({}, "2026-03-29T01:00:00Z"),
        ({"dst_gap": "skip"}, "2027-03-29T00:30:00Z"),
        ({"timezone": "Asia/Tokyo"}, "2026-03-28T17:30:00Z"),
        ({"start": "2026-06-01T00:00:00Z"}, "2027-03-29T00:30:00Z"),
        ({"exclude": ["2026-03-29"]}, "2027-03-29T00:30:00Z"),
        ({"cron": "0 12 * * *"}, "2026-01-01T11:00:00Z"),
    ]
    common = {"namespace": "demo", "cron": "30 2 29 3 *", "timezone": "Europe/Berlin"}
    settings = [common | own | {"name": f"s{n}"} for n, (own, _) in enumerate(cases)]
    await change(owner, "/v1/apply", {"schedules": [each | {"command": {"argv": ["true"]}} for each in settings]}, 1)
    rows = decoded(await owner.ask("GET", "/v1/schedules"))
    assert [row["next"]["at"] for row in rows] == [at for _, at in cases]
    keys = {key for each in settings for key in each}
    assert [{key: row[key] for key in keys if key in row} for row in rows] == settings


def test_the_next_run_advances_within_a_minute():
    spec = ScheduleSpec("a", "b", "id", Cron("*/20 * * * * *"), "UTC", "skip", "p", "hold", Retry(), TaskTarget("t"))
    row = Schedule(spec, "id", True, 1, 0, 0, None, 1, "digest")
    times = [next_form(row, 1_767_225_600_000 + ms).at[14:19] for ms in (0, 19_999, 20_000, 59_999)]
    assert times == ["00:20", "00:20", "00:40", "01:00"]
