"""Runs a date plan with a scripted worker. Its operator uses neither `strict` nor `force`, and follows each refusal."""

import asyncio
import re
import shlex
from dataclasses import replace
from datetime import UTC, datetime, timedelta, timezone
from typing import NamedTuple

from tests.explore.simulate import announcements
from tests.explore.simulate.careless.timetable import period_of
from tests.explore.simulate.dates.openings import openings
from tests.explore.simulate.dates.oracle import PAYMENT, Oracle
from tests.explore.simulate.dates.plans import DAY_S
from tests.explore.simulate.dates.times import PERIOD_DAYS, Times
from tests.explore.simulate.jobs.deployment import Deployment
from tests.explore.simulate.operations.cluster import TIMING, Worker
from tests.explore.simulate.operations.scenario import NAMESPACE
from tests.support.fake_node import FakeLog
from tests.support.item_commands import unmarked_command_of

LOAD = "load"
_IDLE_PERIOD = "gets no run at"
_LOST_TO_RESTORE = "may have run before the cluster was restored"
_EARLY_SPAN = re.compile(r"will not run from (\S+Z) to (\S+Z)")
_OVERDUE_AT = "is in the past, so it is due immediately"


def local_time_of(claim):
    return datetime.fromisoformat(claim.scheduled_for).astimezone(timezone(timedelta(seconds=claim.utc_offset_s)))


def _span_of(row):
    return tuple(
        map(datetime.fromisoformat, (row["scheduled_for"], row.get("scheduled_until") or row["scheduled_for"]))
    )


class File(NamedTuple):
    """One version of the schedule file.

    Attributes:
        times: those of the payment, or of the load that it follows.
        load_times: those of a load that the payment no longer follows.
        renames: how often the first schedule was renamed.
    """

    times: Times
    load_times: Times | None = None
    start: datetime | None = None
    timeout: str = "1h"
    renames: int = 0


class DatedWorker(Worker):
    poll_s = DAY_S

    def _launched(self, claim):
        return self._oracle.launched(claim.schedule, local_time_of(claim))


class DateScenario(Deployment):
    # A plan lasts up to a year, so an idle day must cost only a few turns.
    timing = replace(TIMING, pulse_s=DAY_S / 2, stalled_s=9 * DAY_S, poll_s=DAY_S, contact_s=9 * DAY_S, sweep_s=DAY_S)
    watches_idle_slots = False

    def _now(self):
        return datetime.fromtimestamp(self.cluster.now_s(), UTC)

    def _create_oracle(self):
        return Oracle(self._now, self.report)

    async def _set_up(self):
        self._file = self._previous_times = self._applied_at = None
        self._has_had_start, self._idle_until = False, []
        self._start_worker()

    def _start_worker(self):
        self._working = asyncio.create_task(DatedWorker(self.cluster, self.oracle, self.note).run())

    async def _act(self, kind, *args):
        if self._file is not None or kind in {"define", "inherit"}:  # a shrunk plan may lack its first step
            await super()._act(kind, *args)

    async def _finish(self):
        if self._file is not None:
            launched = (each.local for each in self.oracle.launches())
            last = max(self._now(), self._file.start or self._now(), *self._idle_until, *launched)
            await self._wait(
                (last - self._now()).total_seconds() + (2 * PERIOD_DAYS[self._file.times.unit] + 4) * DAY_S
            )
            await self._settle_outstanding()
            spans = list(map(_span_of, await self.cluster.list_runs(outstanding="true")))
            self.oracle.check(self._now() - timedelta(days=2), spans, is_required=self._shape["is_required"])
        self._working.cancel()

    async def _wait(self, duration_s):
        """The worker needs the lock that every action holds."""
        is_held = self.cluster.acting.locked()
        if is_held:
            self.cluster.acting.release()
        await asyncio.sleep(duration_s)
        if is_held:
            await self.cluster.acting.acquire()

    # Deployments.

    def _schedule(self, file, program, **settings):
        table = {"namespace": NAMESPACE, "name": program, "retention": "1h" if self._shape["is_pruned"] else "900d"}
        table["command"] = {"argv": ["work", "1", program], "timeout": file.timeout}
        if file.renames and program == (LOAD if self._shape["has_load"] else PAYMENT):
            table |= {"name": program + "-x" * file.renames, "renamed_from": program + "-x" * (file.renames - 1)}
        return table | settings

    def _body(self, file):
        trigger = file.times.keys() | ({} if file.start is None else {"start": file.start.isoformat()})
        declared = {"idempotent": self._shape.get("is_idempotent", False), "required": self._shape["is_required"]}
        payment = self._schedule(file, PAYMENT, **declared)
        if not self._shape["has_load"]:
            return {"schedules": [payment | trigger]}
        load = self._schedule(file, LOAD, required=False)
        if file.load_times is None:
            return {"schedules": [load | trigger, payment | {"after": load["name"]}]}
        return {"schedules": [load | file.load_times.keys(), payment | trigger]}

    async def _deploy(self, file, *, is_immediate=False):
        """Apply a file, and return whether it was accepted. After a refusal, do as it says, or give up."""
        accepted, reply = await self._post("apply", self._body(file), **announcements.query(is_immediate=is_immediate))
        if not accepted and "finish the upgrade" in reply["detail"] and "just after" not in reply["detail"]:
            self.do_upgrade()
            await self._wait(1)
            return await self._deploy(file)
        if not accepted and (later := announcements.time_to_apply(reply["detail"])) is not None:
            self.oracle.counts["edits that were applied later"] += 1
            can_wait = self.cluster.version == self.cluster.latest_version and file.load_times == self._file.load_times
            if can_wait and not (announcements.DROPS_A_RUN in reply["detail"] and later < self._first_period_until):
                self.report(f"an edit of the times alone has to be applied later: {reply}")
            await self._wait((later - self._now()).total_seconds() + 60)
            accepted, reply = await self._post("apply", self._body(file))
            is_immediate = False
        if accepted:
            self._accepted(file, reply, is_immediate=is_immediate)
            return True
        self.oracle.counts["refused edits"] += 1
        has_moved = any(each.zone != file.times.zone for each in self.oracle.files)
        if is_immediate or not has_moved or "--immediately" not in reply["detail"]:
            self.report(f"an edit is refused, and no advice is left to follow: {reply}")
            return False
        return self._shape["follows_advice"] and await self._deploy(file, is_immediate=True)

    def _accepted(self, file, reply, *, is_immediate):
        former, oracle = self._file or file, self.oracle
        self._note_start()
        self._file, self._applied_at = file, self._now()
        oracle.files.append(file.times)
        announcement = announcements.read(reply, "" if file.load_times is None else PAYMENT)
        if is_immediate:
            oracle.counts["immediate edits"] += 1
            oracle.forced(announcement.repeats, announcement.gaps)
        elif file._replace(times=former.times) == former and file.start is None:
            expected = (
                _OVERDUE_AT,
                *[_IDLE_PERIOD] * self._has_had_start,
                *[_LOST_TO_RESTORE] * oracle.counts["restores"],
            )
            for warning in (each for each in reply.get("warnings", ()) if not any(text in each for text in expected)):
                self.report(f"an edit of the times alone got a warning: {warning}")
        if file.times != former.times:
            self._previous_times = former.times
        is_retimed = file.times.keys() != former.times.keys() and file.load_times == former.load_times
        if announcement.runs or is_retimed:
            oracle.announced(announcement.runs)
        elif is_immediate or (file.start, file.load_times) != (former.start, former.load_times):
            oracle.next_runs.expire()

    def _note_start(self):
        """Tell the oracle what the current file's `start` has left out so far."""
        if self._file is not None and self._file.start is not None:
            self._has_had_start = True
            self.oracle.disturbed(self._applied_at, min(self._file.start, self._now()))

    def _edited(self, edit):
        times = self._file.times._replace(**{key: edit[key] for key in edit.keys() & {"day", "hour", "zone"}})
        start = None
        if "start_in_days" in edit:
            start = self._now().replace(microsecond=0) + timedelta(days=edit["start_in_days"])
        renames = self._file.renames + edit.get("is_renamed", False)
        return self._file._replace(
            times=times, start=start, timeout=edit.get("timeout", self._file.timeout), renames=renames
        )

    async def do_define(self, unit, times, shape):
        self._shape, self._first_period_until = shape, self._now() + timedelta(days=PERIOD_DAYS[unit] + 1)
        following = period_of(unit, self._now().date() + timedelta(days=PERIOD_DAYS[unit] + 2))
        listed_from = following if shape.get("is_listed") else None
        file = File(Times(unit, **times, has_origin=shape["has_origin"], listed_from=listed_from))
        self._accepted(file, await self._require("apply", self._body(file)), is_immediate=False)
        if shape["is_required"] or not shape.get("is_idempotent"):
            self.oracle.owe_first_run()

    async def do_inherit(self, number, follows_advice):
        """Take over the log of an opening, whose last command is the latest edit."""
        opening = openings()[number]
        await self._wait(opening.ended_s - self.cluster.clock.mono_s())
        self._shape = opening.shape | {"follows_advice": follows_advice}
        files = [Times(opening.unit, **each, has_origin=self._shape["has_origin"]) for each in opening.files]
        self._file, self._previous_times = File(files[-1], start=opening.start), files[-2]
        self._applied_at = self._first_period_until = self._now()
        self.oracle.inherited(files, opening.launches, opening.pages)
        self.oracle.counts[f"inherited {opening.repair}s"] += 1
        self._working.cancel()
        self.cluster.stop()
        self.cluster.log = FakeLog()
        for command in opening.commands:
            self.cluster.log.append(command)
        await self.cluster.start()
        self._start_worker()

    async def do_edit(self, edit):
        await self._settle_outstanding()
        await self._deploy(self._edited(edit), is_immediate=edit.get("is_immediate", False))

    async def do_roll_back(self):
        await self._deploy(self._file._replace(times=self._previous_times or self._file.times, start=None))

    async def do_apply_again(self, is_immediate):
        """Without `--immediately`, the runs that the previous apply printed must still happen."""
        if is_immediate:
            await self._deploy(self._file, is_immediate=True)
            return
        reply = await self._require("apply", self._body(self._file))
        if self.plan.version is None and any(each["outcome"] != "unchanged" for each in reply["schedules"]):
            self.report(f"applying the same file again has changed a schedule: {reply}")  # an upgrade has new defaults

    async def do_toggle_after(self, edit):
        """Give a payment that follows the load its own times, or let it follow the load again."""
        file = self._file
        if not self._shape["has_load"] or file.start is not None:
            return
        if file.load_times is None:
            toggled = self._edited(edit)._replace(load_times=file.times)
        else:
            toggled = file._replace(times=file.load_times, load_times=None)
        self.oracle.counts["changes of `after`"] += await self._deploy(toggled)

    # Faults.

    def do_upgrade(self):
        self.cluster.upgrade()

    async def do_lose_history(self, hours, edit):
        """Restore a backup as the manual does: frozen, until the current file is applied. The backup lacks `edit`."""
        image, since = self.cluster.log.db.serialize(), self._now()
        if edit is not None and self.cluster.version == self.cluster.latest_version:
            await self._deploy(self._edited(edit)._replace(start=self._file.start))
        await self._wait(hours * 3_600)
        self.oracle.next_runs.expire()
        self.oracle.disturbed(since, self._now())
        self._working.cancel()
        self.cluster.restore(image, freeze=True, backup_ms=int(since.timestamp() * 1000))
        await self.cluster.start()
        self._start_worker()
        self.oracle.counts["restores"] += 1
        await self._deploy(self._file)
        await self._require("unfreeze", {})

    async def do_leap_and_rewind(self, days):
        """Run for a minute with a clock that is ahead, which may pay a period early, and then rewind."""
        self.oracle.next_runs.expire()
        self.oracle.leapt(self._now() + timedelta(days=days))
        for by_s in (days * DAY_S, -days * DAY_S):
            self._note_start()  # the wrong clock records its omissions too
            self.cluster.stop()
            self.cluster.clock.step_ms += by_s * 1000
            await self.cluster.start()
            for _ in range(2):
                await self._wait(3 * self.timing.clock_steady_s)
                self.cluster.pulse_in(0)
        while not (reply := await self._require("clock/rewind", {}))["finished"]:
            await self._wait(1)
        for first, last in (map(datetime.fromisoformat, each) for each in _EARLY_SPAN.findall(str(reply))):
            if self.cluster.version < self.cluster.latest_version:
                self.oracle.rewound(first, last)
            self._idle_until.append(last)
        await self._wait(30)  # for a new owner
        self.oracle.counts["rewinds"] += 1

    # Outstanding work.

    async def _settle_outstanding(self):
        """Check the outstanding items, and paste the command of each that has certainly not run."""
        self._note_start()
        rows = await self.cluster.list_runs(outstanding="true")
        self.oracle.check_outstanding(map(_span_of, rows))
        for row in rows if self._shape["follows_advice"] else ():
            command = unmarked_command_of(row["outstanding"])
            is_still_listed = row in await self.cluster.list_runs(outstanding="true")
            if command and is_still_listed and not row["outstanding"]["may_have_run"]:
                self.oracle.next_runs.requested.add(_span_of(row)[0])
                await self._paste(command)

    async def _paste(self, command):
        _, verb, name, *words = shlex.split(command)
        body = {"run_id": name}
        if verb == "backfill":
            body = {"namespace": NAMESPACE, "name": name.partition("/")[2]}
            body |= {key: words[words.index(f"--{key}") + 1] for key in ("from", "to")}
            body["include_skipped"] = "--include-skipped" in words
        self.oracle.counts[f"pasted {verb}s"] += 1
        accepted, reply = await self._post(verb, body)
        if not accepted:  # after a restore, each new owner first waits for the workers' polls
            assert "retry_after_s" in reply, reply
            await self._wait(reply["retry_after_s"])
            self.cluster.pulse_in(0)  # the owner ends that wait at its next turn, and turns are half a day apart here
            await self._wait(1)
            await self._require(verb, body)
        await self._wait(30)
