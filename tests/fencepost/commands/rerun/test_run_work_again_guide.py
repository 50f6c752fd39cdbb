"""The commands of docs/jobs/run-work-again.md print what the guide shows, and pay each day once.

The schedule and the commands come from the manual. Only run IDs and marks are replaced, as a reader would.
"""

import re
from datetime import UTC, datetime

import pytest

from fencepost.errors import Exit
from fencepost.runner.checkpoint.tables import queries
from tests.support.processes import ROOT
from tests.support.required import DAY_MS, Site

GUIDE = (ROOT / "docs/jobs/run-work-again.md").read_text()
(SCHEDULE,) = re.findall(r"(?s)```toml\n(.*?)```", (ROOT / "docs/reference/required-work.md").read_text())
RUN_ID = re.compile(r"[0-9a-f]{8}-[0-9a-f-]{27}|accb96c4")
MARK = re.compile(r"g1r\d+")
HOUR_MS = 3_600_000


def section(heading):
    return GUIDE.split(f"# {heading}\n")[1].partition("\n#")[0]


def commands(heading):
    return re.findall(r"(?m)^\$ (.+)", section(heading))


def without_ids(text):
    return MARK.sub("MARK", RUN_ID.sub("RUN", text)).strip()


def shown_output(heading):
    return without_ids(re.search(r"(?s)```\w+\n(?:\$ [^\n]*\n)?(.*?)```", section(heading))[1])


class Billing(Site):
    """The guide's schedule. Occurrence `n` is at noon on December `n`."""

    def __init__(self, folder):
        super().__init__()
        self.file = folder / "schedules.toml"
        self.clock.now_ms = self.at_ms(0) + HOUR_MS

    def at_ms(self, day):
        return int(datetime(2026, 11, 30, 12, tzinfo=UTC).timestamp()) * 1_000 + day * DAY_MS

    def row(self, name="payout"):
        return queries.schedule_named(self.db, "billing", name)

    async def deploy(self, text):
        self.file.write_text(text)
        await self.paste(f"fencepost apply -f {self.file}")

    async def paste(self, command, run_id="", mark="", expected=Exit.DONE):
        printed = await self.cli(MARK.sub(mark, RUN_ID.sub(run_id, command)))
        assert printed.code == expected, printed
        return printed

    def pay(self):
        """Let every waiting run succeed. Return the day of each, or None for a manual run."""
        days = []
        while found := self.db.execute("SELECT run_id FROM runs WHERE state = 'Pending' ORDER BY run_id").fetchone():
            due_ms = queries.run(self.db, self.succeed(found[0])).scheduled_for_ms
            days.append(None if due_ms is None else (due_ms - self.at_ms(0)) // DAY_MS)
        return days


@pytest.fixture
async def billing(tmp_path):
    site = Billing(tmp_path)
    await site.deploy(SCHEDULE)
    return site


async def test_a_rerun_that_two_people_paste_pays_once(billing):
    failed = billing.fail(billing.due(1))
    list_outstanding, rerun = commands("Rerun")
    listed = (await billing.paste(list_outstanding)).out
    assert without_ids(listed).startswith(shown_output("Rerun"))

    mark = MARK.search(listed)[0]
    await billing.paste(rerun, failed, mark)
    second = await billing.paste(rerun, failed, mark, expected=Exit.REFUSED)
    assert shown_output("Marks") in without_ids(second.out + second.err)
    assert billing.pay() == [1]


async def test_current_runs_the_corrected_command(billing):
    failed = billing.fail(billing.due(1))
    await billing.deploy(SCHEDULE.replace("/usr/local/bin/payout", "/opt/payout"))
    (rerun,) = commands("Rerun with a corrected command")
    await billing.paste(rerun, failed)
    run = queries.run(billing.db, failed)
    assert list(queries.verified_target(billing.db, run.schedule_id, run.digest).argv) == ["/opt/payout"]
    assert billing.pay() == [1]


async def test_resolve_closes_the_work_without_paying(billing):
    failed = billing.fail(billing.due(1))
    (resolve,) = commands("Resolve")
    await billing.paste(resolve, failed)
    assert billing.pay() == []
    assert await billing.items() == []


async def test_a_repeated_backfill_pays_each_day_once(billing):
    billing.succeed(billing.due(1))
    billing.skip(2, 3)
    preview, backfill = commands("Backfill")
    await billing.paste(preview)
    assert billing.pay() == []
    await billing.paste(backfill)
    assert billing.pay() == [2, 3]
    await billing.cli(backfill)
    assert billing.pay() == []


async def test_a_trigger_pays_the_day_early(billing):
    billing.clock.now_ms = billing.at_ms(1) - 3 * HOUR_MS
    (trigger,) = commands("Trigger")
    await billing.paste(trigger)
    assert billing.pay() == [None]
    await billing.paste(trigger, expected=Exit.REFUSED)
    billing.due(1)
    assert billing.pay() == []
    assert await billing.items() == []


async def test_without_once_a_trigger_leads_to_the_failure_whose_work_it_has_done(tmp_path):
    billing = Billing(tmp_path)
    await billing.deploy(re.sub(r"(?m)^once = .*", "", SCHEDULE))
    failed = billing.fail(billing.due(1))
    billing.clock.now_ms += 2 * HOUR_MS
    (trigger,) = commands("Trigger")
    assert "fencepost recover billing/payout" in (await billing.paste(trigger)).out
    assert billing.pay() == [None]
    assert [(each["run_id"], each["verdict"]) for each in await billing.items()] == [(failed, "succeeded")]


async def test_a_manual_run_of_the_next_day_is_a_caution(tmp_path):
    billing = Billing(tmp_path)
    await billing.deploy(re.sub(r"(?m)^once = .*", "", SCHEDULE))
    billing.fail(billing.due(1))
    billing.clock.now_ms += 20 * HOUR_MS
    await billing.paste(*commands("Trigger"))
    billing.pay()
    (list_outstanding,) = commands("Verdicts")
    assert without_ids((await billing.paste(list_outstanding)).out).startswith(shown_output("Verdicts"))


async def test_a_forced_run_settles_the_failure(billing):
    billing.fail(billing.due(1))
    billing.clock.now_ms += 2 * HOUR_MS
    (trigger,) = commands("Trigger")
    await billing.paste(trigger, expected=Exit.REFUSED)
    await billing.paste(f"{trigger} --force --because unpaid")
    assert billing.pay() == [None]
    (list_outstanding,) = commands("Verdicts")
    assert "billing/payout" not in (await billing.paste(list_outstanding)).out


async def test_retry_now_ends_the_wait_but_reruns_nothing(billing):
    await billing.deploy(SCHEDULE + 'retry = { attempts = 2, backoff = "1h", on_exit_codes = [1] }')
    waiting = billing.fail(billing.due(1))
    (retry_now,) = commands("Retry now")
    await billing.paste(retry_now, waiting)
    assert queries.run(billing.db, waiting).not_before_ms <= billing.clock.now_ms
    billing.fail(waiting)
    await billing.paste(retry_now, waiting, expected=Exit.REFUSED)
    assert billing.pay() == []


async def test_a_success_is_repeated_only_with_the_override(billing):
    paid = billing.succeed(billing.due(1))
    (rerun,) = commands("Overrides")
    refused = await billing.paste(rerun.replace(" --succeeded", ""), paid, expected=Exit.REFUSED)
    assert "--succeeded" in refused.out + refused.err
    await billing.paste(rerun, paid)
    assert billing.pay() == [1]
