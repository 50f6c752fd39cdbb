"""`fencepost resolve`, against the real state machine."""

import json

import pytest

from fencepost.errors import InputError
from tests.support.shop import Shop


@pytest.fixture
def shop():
    return Shop()


def test_a_resolved_job_stays_failed_and_is_displayed_everywhere(shop):
    run_id = shop.run(shop.submit("shop/a"))
    assert shop.cli(f"resolve {run_id} --done --because 'paid by hand'").splitlines() == [
        "done",
        f"run {run_id} (Failed) is resolved as done by olga",
    ]
    for command in ("runs", "jobs", f"show {run_id}", "job show shop/a", "why shop/a"):
        output = shop.cli(command)
        assert ("resolved as done by olga" in output, "failed" in output.lower()) == (True, True), command
    for command in (f"show {run_id}", "job show shop/a", "events"):
        assert "paid by hand" in shop.cli(command), command
    assert "pass --succeeded" in shop.cli(f"rerun {run_id}")
    assert [
        (each["failed"]["count"], each["resolved"]["count"] > 0) for each in json.loads(shop.cli("tasks --json"))
    ] == [(0, True)]
    assert "is no longer resolved" in shop.cli(f"resolve {run_id} --undo --because 'wrong job'")
    assert [each["failed"]["count"] for each in json.loads(shop.cli("tasks --json"))] == [1]


def test_filters_select_as_for_a_rerun_and_keep_earlier_resolutions(shop):
    done, *others = (shop.run(shop.submit(f"shop/{each}")) for each in "abc")
    unrelated = shop.run(shop.submit("shop/d", "mail"))
    shop.cli(f"resolve {done} --done --because 'paid by hand'")
    preview = shop.cli("resolve --task charge --not-needed --dry-run")
    assert (preview.endswith("would resolve 2 runs"), f"left run {done}: a person has resolved it" in preview) == (
        True,
        True,
    )
    assert shop.cli("resolve --task charge --not-needed --because stale").endswith("resolved 2 runs as not needed")
    assert [each["failed"]["count"] for each in json.loads(shop.cli("tasks --json"))] == [0, 1]
    output = shop.cli("rerun --namespace shop --succeeded")
    assert (f"left 3 runs, such as {done}: a person has resolved it" in output, shop.ids("Pending")) == (True, ["d"])
    assert unrelated in output
    assert shop.cli("resolve --prefix b --undo --because wrong").endswith("removed the resolution of 1 run")
    assert others[0] in shop.cli("rerun --namespace shop")


def test_a_range_is_previewed_and_a_backfill_says_that_it_passes_over_it(shop):
    daily = {"namespace": "shop", "name": "pay", "cron": "0 3 * * *", "command": {"argv": ["true"]}}
    shop.post("/v1/apply", {"schedules": [daily]})
    span = "shop/pay --from 2026-03-01T00:00Z --to 2026-03-02T00:00Z"
    assert "filters select only runs" in shop.cli("resolve --schedule shop/pay --state Skipped --done --dry-run")
    assert shop.cli(f"resolve {span} --done --dry-run") == "would change: 2026-03-01T03:00:00Z (unrecorded)"
    assert shop.cli(f"resolve {span} --done --because cron") == "done\nchanged: 2026-03-01T03:00:00Z (unrecorded)"
    assert shop.cli(f"resolve {span} --done --because cron").startswith("nothing was changed")
    assert "omitted: 2026-03-01T03:00:00Z (resolved as done)" in shop.cli(f"backfill {span} --force")
    assert "resolved as done by olga; it has no run on record; reason given: cron" in shop.cli(f"why {span}")


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ("r1 --because x", "exactly one of --done"),
        ("r1 --done --not-needed --because x", "exactly one of --done"),
        ("r1 --done", "--because is required"),
        ("r1 --done --because TEXT", "TEXT is a placeholder"),
        ("--done --because x", "RUN or a filter is required"),
        ("shop/pay --from 2026-03-01 --done --because x", "a range needs NS/NAME, --from and --to"),
        ("--schedule shop/pay --from 2026-03-01 --to 2026-03-02 --done --because x", "a range needs NS/NAME"),
        ("shop/pay --from 2026-03-01 --to 2026-03-02 --state Failed --done --because x", "--state selects runs"),
    ],
)
def test_an_incomplete_command_says_what_is_missing(shop, arguments, error):
    with pytest.raises(InputError, match=error):
        shop.cli(f"resolve {arguments}")
