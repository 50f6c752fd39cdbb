"""Runs `fencepost apply` on the real management API, planner and state machine."""

import asyncio
import json
import re
import shlex
import sys
from dataclasses import replace
from datetime import UTC, datetime
from functools import cache
from itertools import count

import pytest
from msgspec import UNSET, structs

from fencepost.cli.shell import Shell
from fencepost.client.application import declared_schedules
from fencepost.commands import parser
from fencepost.errors import Failure
from fencepost.runner.checkpoint.ops.schedule_ops import Served
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schedules import coverage, schedule_lists
from fencepost.runner.schedule_spec import ServedPeriod
from tests.support import incident
from tests.support.occurrences import ScheduleDriver

DAY_MS = 86_400_000
_releases, _parser = count(), cache(parser)


def hourly(name, program=None, **settings):
    """Return the keys of a schedule, in `demo` unless `name` has a namespace. It runs `program`, or else its name."""
    namespace, _, name = name.rpartition("/")
    trigger = {} if settings.keys() & {"cron", "every", "at", "after"} else {"cron": "0 * * * *"}
    return {
        "namespace": namespace or "demo",
        "name": name,
        "command": {"argv": [program or name]},
        **trigger,
        **settings,
    }


def rule(name, **settings):
    return {"namespace": "demo", "name": name, "on": ["failed"], "command": {"argv": ["page"]}, **settings}


def _toml(value):
    if isinstance(value, dict):
        return "{ " + ", ".join(f"{key} = {_toml(each)}" for key, each in value.items()) + " }"
    if isinstance(value, list):
        return "[" + ", ".join(map(_toml, value)) + "]"
    return json.dumps(value)


def toml_file(entries):
    """Return the schedule file of what `hourly` and `rule` return."""
    return "".join(
        f"[[{'notify' if 'on' in entry else 'schedule'}]]\n" + "".join(f"{k} = {_toml(v)}\n" for k, v in entry.items())
        for entry in entries
    )


def python_module(entries):
    """Return the module that declares what `hourly` returns."""
    lines = ["import fencepost"]
    for entry in entries:
        settings = {key: value for key, value in entry.items() if key not in {"namespace", "name"}}
        lines.append(f"fencepost.schedule('{entry['namespace']}/{entry['name']}', **{settings!r})")
    return "\n".join(lines)


def advised_keys(message):
    """Return the keys that a refusal or warning advises adding to a definition."""
    keys = dict(re.findall(r'(renamed_from|start) = "([^"]+)"', message))
    assert keys, message
    return keys


class Site(ScheduleDriver):
    def __init__(self, folder):
        super().__init__()
        self.folder, self.confirm = folder, None

    def cli(self, line, status=0):
        """Run a command, assert its exit status, and return its output and warnings."""
        output = []
        shell = Shell(
            connect=lambda: incident.client(self.owner),
            write=lambda text, _: output.append(text),
            write_error=output.append,
            warn=output.append,
            now_ms=self.clock.wall_ms,
            sleep=lambda _: None,
        )
        arguments = _parser().parse_words(shlex.split(line))
        try:
            code = arguments.do(arguments, replace(shell, confirm=self.confirm))
        except Failure as error:
            code = 1
            output.append(str(error))
        assert code == status, output
        return "\n".join(output)

    def deploy(self, *, code=None, file=None, options="--prune --yes", status=0):
        """Apply these declarations and file entries, and return the output."""
        words = ["apply", options]
        release = self.folder / f"release-{next(_releases)}"  # a cached import cannot be taken for the new module
        if code is not None:
            release.mkdir()
            (release / "deployed.py").write_text(python_module(code))
            words.append("--tasks deployed")
        if file is not None:
            (self.folder / "schedules.toml").write_text(toml_file(file))
            words.append(f"-f {self.folder / 'schedules.toml'}")
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(declared_schedules, "_declarations", [])
            patch.setattr("fencepost.worker.task._tasks", {})
            patch.syspath_prepend(self.folder)
            patch.syspath_prepend(release)
            sys.modules.pop("deployed", None)
            return self.cli(" ".join(words), status)

    def move_as_0_12(self, *entries, day=None):
        """Move the first of these daily schedules to a later hour as 0.12.0 did, which marked the day as served."""
        now_ms, name = self.clock.now_ms, entries[0]["name"]
        start_ms, day = now_ms - now_ms % DAY_MS, day or datetime.fromtimestamp(now_ms // 1000, UTC).date()
        last_ms = max(coverage.recorded_times(self.db, self.row(name).schedule_id, (0, now_ms), 1, newest=True))
        period = ServedPeriod(start_ms, start_ms + DAY_MS, 1, last_ms, now_ms + 1, start_ms + DAY_MS)
        served = (Served(f"demo/{name}", 0, (structs.replace(period, guards_undeclared=True, dates=(day, day)),)),)
        self.send_as_0_12(*entries, served=served)

    def send_as_0_12(self, *entries, **repairs):
        """Change times at once, with these fields in the review instead of a cutover."""
        submit = self.live.submit

        def submit_old(op):
            return submit(structs.replace(op, review=structs.replace(op.review, **repairs, cutovers=UNSET)))

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(self.live, "submit", submit_old)
            assert "schedules" in self.send(*entries, immediately="true")

    def refused(self, options="--prune --yes", **sources):
        """Assert that an apply and its dry run get the same refusal and change nothing, and return the message."""
        before = list(queries.schedules(self.db))
        message = self.deploy(**sources, options=options, status=1)
        assert self.deploy(**sources, options=f"{options} --dry-run", status=1) == message
        assert list(queries.schedules(self.db)) == before
        return message

    def follow(self, message, command):
        """Run the command or pipeline of this name that a message advises, and return its output."""
        (pipeline,) = set(re.findall(rf"`fencepost ({command} [^`]+)`", message))
        output, piped = "", self.folder / "piped.toml"
        for line in pipeline.split(" | fencepost "):
            piped.write_text(output)
            output = self.cli(line.replace("-f - ", f"-f {piped} "))
        return output

    def send(self, *entries, **query):
        """POST an apply, as a program would, and return the response."""
        body = {"schedules": [each for each in entries if "on" not in each]}
        return asyncio.run(self.post("apply", body | {"notify": [each for each in entries if "on" in each]}, **query))

    def names(self):
        """Return the live schedules and rules; those of `demo` without their namespace."""
        rows = [*queries.schedules(self.db), *schedule_lists.page(self.db, rules=True)]
        return {"/".join(row.spec.full_name).removeprefix("demo/") for row in rows}

    def row(self, name):
        return queries.schedule_named(self.db, "demo", name)
