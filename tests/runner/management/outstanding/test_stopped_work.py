"""A change that stops required work names it, and exits as before."""

import pytest

from fencepost.errors import Exit
from fencepost.runner.checkpoint.ops.management_ops import Operation, RewindClock
from fencepost.runner.checkpoint.tables import slices
from fencepost.runner.management.advice.outstanding.stopped_work import notes_on
from tests.support.deployments import Site, hourly
from tests.support.required import MINUTE_MS, chain, schedule, site_with


@pytest.mark.parametrize("command", ["disable demo/load", "disable demo/payout", "delete demo/payout"])
async def test_a_pause_or_deletion_names_the_required_work_down_its_chain(command):
    printed = await (await site_with(*chain())).cli(command)
    assert printed.code is Exit.DONE
    assert "note: this stops required work, whose further occurrences will not be outstanding: demo/payout\n" in (
        f"{printed.out}\n"
    )


async def test_other_changes_have_no_note():
    site = await site_with(schedule(), schedule("other", required=False))
    assert "notes" not in await site.named("/v1/disable", "other")
    await site.named("/v1/disable")
    assert "notes" not in await site.named("/v1/enable")


async def test_a_strict_prune_and_its_dry_run_name_required_work(tmp_path):
    site = await site_with(schedule("other", required=False))
    file = tmp_path / "schedules.toml"
    kept = '[[schedule]]\nnamespace = "demo"\nname = "other"\ncron = "* * * * *"\ncommand.argv = ["other"]\n'
    file.write_text(kept + kept.replace("other", "payout") + "required = true\n")
    assert (await site.cli(f"apply -f {file}")).code is Exit.DONE
    file.write_text(kept)
    for option, code in (("--dry-run", Exit.CHANGES), ("--yes", Exit.DONE)):
        printed = await site.cli(f"apply -f {file} --prune --strict {option}")
        assert printed.code is code
        assert "will not be outstanding: demo/payout" in printed.out


@pytest.mark.parametrize("is_resolved", [True, False])
async def test_a_rewind_names_the_required_work_that_stays_closed(is_resolved):
    site = await site_with(*chain(required=True))
    true_ms = site.clock.now_ms
    site.skip(1, 30, name="load")
    if is_resolved:
        await site.named(
            "/v1/resolve/range", "load", **{"from": site.at(1), "to": site.at(30), "outcome": "not_needed"}
        )
    site.clock.now_ms += MINUTE_MS
    op = RewindClock(Operation("olga", "k", "d"), to_ms=true_ms)
    notes = slices.complete(site.db, notes_on(op, site.live.commit(op).detail))
    expected = [f"required work demo/{name} will not run from {site.at(1)}" for name in ("load", "payout")]
    assert [each.partition(" to ")[0] for each in notes] == (expected if is_resolved else [])


@pytest.mark.parametrize(
    ("settings", "is_noted"),
    [
        ('cron = "0 6 * * 1-5"\nexpect = "26h"', True),
        ('cron = "* * * * 1-5"\nexpect = "26h"', True),
        ('cron = "0 6 * * *"\nexpect = "26h"', False),
        ('cron = "0 6 * * 1-5"\nexpect = "74h"', False),
        ('every = "1m"\nexpect = "5m"', False),
        ('manual = true\nexpect = "1h"', False),
    ],
)
async def test_a_strict_apply_notes_an_expect_that_is_shorter_than_a_gap(tmp_path, settings, is_noted):
    file = tmp_path / "schedules.toml"
    file.write_text(f'[[schedule]]\nnamespace = "demo"\nname = "report"\ncommand.argv = ["report"]\n{settings}\n')
    printed = await (await site_with()).cli(f"apply -f {file} --strict")
    assert printed.code is Exit.DONE
    assert ("longer than expect" in printed.err) is is_noted


@pytest.mark.parametrize("options", ["", "--dry-run"])
async def test_a_note_on_a_definition_stays_out_of_the_list_of_changes(tmp_path, options):
    file = tmp_path / "schedules.toml"
    file.write_text('[[schedule]]\nnamespace = "demo"\nname = "report"\ncommand.argv = ["report"]\ncron = "* 3 * * *"')
    site = await site_with()

    printed = await site.cli(f"apply -f {file} {options}")
    assert "note" not in printed.out
    assert "note: demo/report: cron" in printed.err


@pytest.mark.parametrize("dry_run", ["true", "false"])
def test_a_program_cannot_take_a_note_on_a_definition_for_stopped_work(tmp_path, dry_run):
    response = Site(tmp_path).send(hourly("report", cron="* 3 * * *"), dry_run=dry_run)
    assert "notes" not in response
    (note,) = response["definition_notes"]
    assert note.startswith("demo/report: cron")
