"""Records changes of time under release 0.12.0, from which date plans continue.

It imports that release's simulator, so run it in an export of commit c0fa5852c:
`PYTHONPATH=. python PATH/record_openings.py OUTPUT`.
"""

import lzma
import sys
from collections import Counter
from itertools import count
from pathlib import Path
from random import Random

import msgspec

from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.tables import queries
from tests.explore.simulate.dates.oracle import Oracle
from tests.explore.simulate.dates.plans import DAYS, HOURS, PERIOD_DAYS, ZONES, date_plan
from tests.explore.simulate.dates.scenario import DateScenario
from tests.explore.simulate.quiet import logs_silenced

PER_REPAIR = 20
SHAPE_ODDS = {"has_load": 0.3, "is_required": 0.85, "has_origin": 0.15, "is_pruned": 0.3, "follows_advice": 0}


class Book(Oracle):
    """Keeps each launch. A warning excuses no repeat or loss."""

    def __init__(self, now_s, report):
        super().__init__(now_s, report)
        self.entries = []

    def launched(self, name, local):
        self.entries.append((name, local.isoformat()))
        return super().launched(name, local)

    def may_repeat(self, *_):
        pass

    may_lose = may_repeat


class Recording(DateScenario):
    """Takes the log after the last edit, and then lets the release show what becomes outstanding."""

    def _create_oracle(self):
        return Book(self.cluster.now_s, self.report)

    def _body(self, *dependants):
        body = super()._body(*dependants)
        for table in body["schedules"]:
            table["command"]["timeout"] = "1h"
            table["retention"] = "1h" if self._shape["is_pruned"] else "900d"
        return body

    async def do_define(self, unit, times, shape):
        self.files = [times]
        await super().do_define(unit, times, shape)

    async def do_edit(self, edit):
        await super().do_edit(edit)
        self.files.append(self._times)

    async def _finish(self):
        await self._let_work_finish()
        rows = list(queries.schedules(self.cluster.log.db))
        has_omission, has_item = any(row.omissions for row in rows), await self.cluster.list_runs(outstanding="true")
        self.opening = {
            "unit": self.oracle.unit,
            "shape": self._shape,
            "files": self.files,
            "start": self._start,
            "ended_s": self.cluster.clock.mono_s(),
            "commands": list(map(ops.encode, self.cluster.log.commands)),
            "launches": list(self.oracle.entries),
        }
        await super()._finish()
        items = await self.cluster.list_runs(outstanding="true")
        self.opening["pages"] = [
            (row["scheduled_for"], row.get("scheduled_until") or row["scheduled_for"]) for row in items
        ]
        skips_repeat = any(row["reason"] == "earlier_definition" for row in await self.cluster.list_runs())
        repairs = {"omission": has_omission, "outstanding item": has_item, "served period": skips_repeat}
        self.opening["repair"] = next((name for name, is_stored in repairs.items() if is_stored), None)


def _draw(seed):
    random = Random(f"{seed} openings")
    unit = random.choice(list(DAYS))
    choices = {"day": DAYS[unit], "hour": HOURS, "zone": ZONES}
    shape = {key: random.random() < odds for key, odds in SHAPE_ODDS.items()}
    shape["has_origin"] &= unit != "month"
    day = random.uniform(0, 30)
    steps = [(day, "define", unit, {key: random.choice(values) for key, values in choices.items()}, shape)]
    day += PERIOD_DAYS[unit]
    for _ in range(random.choice((1, 1, 2))):
        day += random.uniform(0, PERIOD_DAYS[unit])
        changed = random.sample(list(choices), random.randint(1, len(choices)))
        steps.append((day, "edit", {key: random.choice(choices[key]) for key in changed}))
    if random.random() < 0.1:
        steps[-1][-1]["start_in_days"] = random.randint(1, 2 * PERIOD_DAYS[unit])
    return date_plan(steps, seed)


def _openings():
    """Yield those that leave a repair, and that neither repeat nor lose a period if they are left alone."""
    wanted = Counter(dict.fromkeys(("omission", "outstanding item", "served period"), PER_REPAIR))
    for seed in count():
        with logs_silenced():
            result = Recording(_draw(seed)).run()
        if not (result.violations or result.oracle.counts["refused edits"]) and wanted[result.opening["repair"]]:
            wanted[result.opening["repair"]] -= 1
            yield result.opening
        if not wanted.total():
            return


if __name__ == "__main__":
    Path(sys.argv[1]).write_bytes(lzma.compress(msgspec.msgpack.encode(list(_openings()))))
