"""Runs a date plan with a scripted worker. Its operator never uses `strict`, and either follows all advice or none."""

import asyncio
import re
import shlex
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

from tests.explore.simulate.dates.oracle import PAYMENT, Oracle, local_time
from tests.explore.simulate.dates.plans import DAY_S, PERIOD_DAYS
from tests.explore.simulate.jobs.deployment import Deployment
from tests.explore.simulate.operations.cluster import TIMING, Worker
from tests.explore.simulate.operations.scenario import NAMESPACE
from tests.explore.simulate.operations.timetable import timestamp
from tests.support.item_commands import unmarked_command_of

_COMMAND = re.compile(r"`fencepost ((?:backfill|rerun|trigger) [^`]+)`")
_POSSIBLE_RUN = re.compile(r"ran or may have run at (\S+Z)")
_START = re.compile(r'start = "([^"]+)"')


def _schedule(name, program, **settings):
    return {"namespace": NAMESPACE, "name": name, "command": {"argv": ["work", "1", program]}, **settings}


class DatedWorker(Worker):
    poll_s = DAY_S

    def _launched(self, claim):
        return self._oracle.launched(claim.schedule, local_time(claim.scheduled_for, claim.utc_offset_s))


class DateScenario(Deployment):
    """The first schedule of the chain has the calendar."""

    # A plan lasts up to a year, so an idle day must cost only a few turns.
    timing = replace(TIMING, pulse_s=DAY_S / 2, stalled_s=9 * DAY_S, poll_s=DAY_S, contact_s=9 * DAY_S, sweep_s=DAY_S)
    watches_idle_slots = False

    def _create_oracle(self):
        return Oracle(self.cluster.now_s, self.report)

    async def _set_up(self):
        self._working = asyncio.create_task(DatedWorker(self.cluster, self.oracle, self.note).run())
        self._start = self._root = None
        self._zones, self._omitting_zones = [], {}

    async def _finish(self):
        if self._root is not None:  # a shrunk plan may lack its first step
            period_s = PERIOD_DAYS[self.oracle.unit] * DAY_S
            await asyncio.sleep(max(0, self._start_s() - self.cluster.now_s()) + 2 * period_s + 3 * DAY_S)
            await self._settle_outstanding()
            await asyncio.sleep(60)
            rows = await self.cluster.list_runs(outstanding="true")
            if self._shape["follows_advice"] and rows:
                self.report(f"work is outstanding although the advice was followed: {rows}")
            omitted = {
                row["scheduled_for"] for row in await self.cluster.list_runs() if row["reason"] == "period_omitted"
            }
            outstanding = [local for row in rows for local in self._local_times_of(row, omitted)]
            self.oracle.check(self._now() - timedelta(days=2), outstanding)
        self._working.cancel()

    def _now(self):
        return datetime.fromtimestamp(self.cluster.now_s(), UTC)

    def _start_s(self):
        return 0 if self._start is None else datetime.fromisoformat(self._start).timestamp()

    def _local_times_of(self, row, omitted):
        """Return the ends of a skipped range in the zone that their jobs would receive."""
        for text in {row["scheduled_for"], row.get("scheduled_until") or row["scheduled_for"]}:
            at = datetime.fromisoformat(text)
            if text in omitted:  # it has the zone from before the edit that left it out, and so has its dependant
                yield at.astimezone(self._omitting_zones[max(first for first in self._omitting_zones if first <= at)])
            else:
                yield at.astimezone(next(zone for since, zone in reversed(self._zones) if since < at))

    def _trigger(self):
        day, hour, zone = (self._times[key] for key in ("day", "hour", "zone"))
        unit = self.oracle.unit
        if self._shape["has_origin"]:
            # An interval follows no clock change, which could move a time near midnight to another date.
            origin = datetime(2026, 6, day or 1, min(max(hour, 2), 21), tzinfo=ZoneInfo(zone))  # 1 June is a Monday
            return {"every": f"{PERIOD_DAYS[unit]}d", "origin": origin.isoformat(), "timezone": zone}
        days = {"day": "* * *", "week": f"* * {day}", "month": f"{day} * *"}[unit]
        return {"cron": f"0 {hour} {days}", "timezone": zone}

    def _body(self, *dependants):
        start = {} if self._start is None else {"start": self._start}
        return {"schedules": [self._root | self._trigger() | start, *dependants]}

    async def _apply(self, *dependants):
        return await self._require("apply", self._body(*dependants))

    async def _apply_edit(self):
        """Apply the edit. If it is refused, set the advised `start`, or force it if the operator ignores advice."""
        accepted, reply = await self._post("apply", self._body())
        if accepted:
            return reply
        assert reply["code"] == "unsafe_edit", reply
        self.oracle.counts["refused edits"] += 1
        if not self._shape["follows_advice"]:
            return await self._require("apply", self._body(), force="true")
        self._start = max(_START.findall(reply["detail"]))
        self.oracle.counts["advised starts"] += 1
        reply = await self._apply()
        self._require_no_gap(reply)
        return reply

    def _require_no_gap(self, reply):
        for caution in reply.get("cautions", ()):
            if caution["kind"] in {"skipped_period", "omitted_period"}:
                self.report(f"the advised start leaves a period out: {caution}")

    async def do_define(self, unit, times, shape):
        self.oracle.unit, self._times, self._shape = unit, times, shape
        retention = "1h" if shape["is_pruned"] else "400d"
        payment = _schedule(PAYMENT, PAYMENT, idempotent=False, required=shape["is_required"], retention=retention)
        self._root = _schedule("load", "load", required=False, retention=retention) if shape["has_load"] else payment
        self._zones.append((self._now(), ZoneInfo(times["zone"])))
        await self._apply(*[payment | {"after": "load"}] * shape["has_load"])

    async def do_edit(self, edit):
        if self._root is None:
            return
        await self._settle_outstanding()
        self._times = {key: edit.get(key, value) for key, value in self._times.items()}
        self._zones.append((self._now(), ZoneInfo(self._times["zone"])))
        if "timeout" in edit:
            self._root |= {"command": self._root["command"] | {"timeout": edit["timeout"]}}
        if edit.get("is_renamed"):
            self._root |= {"name": f"{self._root['name']}-x", "renamed_from": self._root["name"]}
        self._start = None
        if "start_in_days" in edit:
            self._start = timestamp(self.cluster.now_s() + edit["start_in_days"] * DAY_S)
        reply = await self._apply_edit()
        for caution in reply.get("cautions", ()):
            self.oracle.counts[f"{caution['kind']} cautions"] += 1
            self._note_unrepaired(caution)
        if self._shape["follows_advice"]:
            await self._follow(reply.get("warnings", ()))

    def _note_unrepaired(self, caution):
        """Tell the oracle of a warning that the operator ignores, or for which no command exists."""
        is_ignored = not self._shape["follows_advice"]
        old_time, new_time = (datetime.fromisoformat(caution[key]) for key in ("old_time", "new_time"))
        (_, old_zone), (_, new_zone) = self._zones[-2:]
        if caution["kind"] == "omitted_period":
            self._omitting_zones[old_time] = old_zone
        is_delay = caution["kind"] == "skipped_period" and "start" in caution
        if caution["kind"] == "skipped_date" or is_delay or (caution["kind"] == "skipped_period" and is_ignored):
            self.oracle.may_lose(old_time.astimezone(old_zone), new_time.astimezone(new_zone))
        # Within one zone, a cron expression's repeat is skipped and needs no attention.
        has_moved = len({zone for _, zone in self._zones}) > 1 or self._shape["has_origin"]
        if caution["kind"] == "repeated_period" and is_ignored and has_moved:
            self.oracle.may_repeat(new_time, datetime.fromisoformat(caution["start"]))

    async def _follow(self, warnings):
        text = " ".join(warnings)
        if starts := _START.findall(text):
            self._start = max(starts)
            self.oracle.counts["advised starts"] += 1
            reply = await self._apply()
            if self._rests_on_pruned_history(text):
                for caution in reply.get("cautions", ()):
                    self._note_unrepaired(caution)
            else:
                self._require_no_gap(reply)
        for command in _COMMAND.findall(text):
            await self._paste(command)

    def _rests_on_pruned_history(self, warning):
        """Return whether a repeat is only assumed. Its advice may then leave a period out, with a warning of its own."""
        assumed_s = [datetime.fromisoformat(at).timestamp() for at in _POSSIBLE_RUN.findall(warning)]
        launched_s = [each.started_s for each in self.oracle.launches()]
        is_false = any(all(abs(at_s - each) > 60 for each in launched_s) for at_s in assumed_s)
        return self._shape["is_pruned"] and is_false

    async def _settle_outstanding(self):
        """Run the command in each item's text or action, or else resolve it."""
        while self._shape["follows_advice"] and (rows := await self.cluster.list_runs(outstanding="true")):
            rows.sort(key=lambda row: row["reason"] == "not_succeeded")  # its note refers to the upstream's item
            item = rows[0]["outstanding"]
            commands = _COMMAND.findall(item.get("note") or "") or filter(None, [unmarked_command_of(item)])
            # An occurrence that was left out and then pruned has no command, but a note that refers to `--force`.
            last_resort = re.sub(r"resolve (.*) --done .*", r"backfill \1 --force", item["resolve_command"])
            await self._paste(next(iter(commands), last_resort).removeprefix("fencepost "))
            await self._let_work_finish()
            if rows[0] in await self.cluster.list_runs(outstanding="true"):
                self.report(f"its advice does not settle {rows[0]}")
                return

    async def _let_work_finish(self):
        """The worker needs the lock that every action holds."""
        is_held = self.cluster.acting.locked()
        if is_held:
            self.cluster.acting.release()
        await asyncio.sleep(30)
        if is_held:
            await self.cluster.acting.acquire()

    async def _paste(self, command):
        verb, name, *words = shlex.split(command)
        body = {"namespace": NAMESPACE, "name": name.partition("/")[2]}
        for flag, key in {"--from": "from", "--to": "to", "--as-of": "mark"}.items():
            if flag in words:
                body[key] = words[words.index(flag) + 1]
        if verb == "backfill":
            if datetime.fromisoformat(body["to"]) > self._now():
                return  # its alert will have the command again
            body |= {"force": "--force" in words, "include_skipped": "--include-skipped" in words}
        self.oracle.counts[f"pasted {verb}s"] += 1
        warnings = []
        if verb == "rerun":
            await self._require("rerun", {"run_id": name, **{key: body[key] for key in body.keys() & {"mark"}}})
        elif verb == "resolve":
            body["outcome"] = "not_needed"
            status, reply = await self.cluster.post("/v1/resolve/range", body, because="paid")
            assert status == 200, reply
        else:
            reply = await self._require(verb, body)
            # Retention can delete the history between an apply and its backfill, which then says that it needs force.
            if any(each["why"] == "pruned" for each in reply.get("left", ())):
                reply = await self._require(verb, body | {"force": True})
            if verb == "backfill":
                warnings = reply.get("warnings", ())
        await self._let_work_finish()
        for each in _COMMAND.findall(" ".join(warnings)):
            await self._paste(each)
        if verb == "trigger" and self._shape["has_load"] and body["name"] != PAYMENT:
            await self._paste(f"trigger {NAMESPACE}/{PAYMENT}")
