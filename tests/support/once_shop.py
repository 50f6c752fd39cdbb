"""A payout under `once`, operated through the CLI on virtual time. Tests judge by the local dates that it pays."""

import json
import re
import shlex
from collections import defaultdict
from datetime import datetime, timedelta
from functools import cache
from pathlib import Path
from types import SimpleNamespace
from zoneinfo import ZoneInfo

import fencepost
import fencepost.testing
from fencepost.cli.shell import Shell
from fencepost.commands import parser
from fencepost.errors import Exit, Failure, InputError
from tests.support.clients import client_of

DOCS = Path(__file__).parents[2] / "docs"
ZONE = "Pacific/Auckland"
"""At 09:00 there, UTC still has the day before."""
PARAMS = {"dry_run": {"default": False}}
_parser = cache(parser)


class OnceShop:
    """Pays at 09:00 each day. Day 0 is Monday 1 March 2021, and the test starts at its midnight.

    Attributes:
        done: for each task, the days for which it ran without `dry_run`.
        failing: the tasks whose next run fails before any effect.
    """

    def __init__(self, **payout):
        self._midnight = datetime(2021, 3, 1, tzinfo=ZoneInfo(ZONE))
        self.done, self.failing = defaultdict(list), set()
        for name in ("pay", "report", "mail"):
            self._register(name)
        self.client = fencepost.testing.Client(now=self._midnight)
        self._payout = {"cron": "0 9 * * *", "timezone": ZONE, "once": {"id": "pay", "per": "day"}, "required": True}
        self.edit(**payout)

    def _register(self, name):
        @fencepost.task(name)
        def work(run: fencepost.Run, *, dry_run: bool = False, account: str = ""):  # noqa: ARG001 - tests edit it
            if name in self.failing:
                self.failing.remove(name)
                raise ConnectionError
            if not dry_run:
                self.done[name].append((run.local_time.date() - self._midnight.date()).days)

    def edit(self, *, immediately=False, **changes):
        self._payout = {key: value for key, value in (self._payout | changes).items() if value is not None}
        keys = {"params": PARAMS} | self._payout
        self.client.put_schedule("shop/pay", task="pay", idempotent=False, immediately=immediately, **keys)

    def add_dependant(self, name="report", after="pay", **settings):
        self.client.put_schedule(f"shop/{name}", task=name, after=after, params=PARAMS, **settings)

    def at(self, day, hour=9):
        """Return a local time as the CLI prints it."""
        time = (self._midnight + timedelta(days=day, hours=hour)).astimezone(ZoneInfo("UTC"))
        return time.strftime("%Y-%m-%dT%H:%M:%SZ")

    def go_to(self, day, hour):
        self.client.advance(self._midnight + timedelta(days=day, hours=hour) - self.client.now)

    def paid_until(self, day, task="pay"):
        self.go_to(day, 23)
        return sorted(self.done[task])

    def send(self, method, target, body, headers):
        return self.client._send(SimpleNamespace(method=method, target=target, body=body, headers=headers))

    def cli(self, line, *, is_refused=False):
        printed = []
        shell = Shell(
            connect=lambda: client_of({"http://voter": self.send}),
            write=lambda text, _: printed.append(text),
            write_error=printed.append,
            warn=printed.append,
            now_ms=lambda: round(self.client.now.timestamp() * 1000),
        )
        arguments = _parser().parse_words(shlex.split(line.removeprefix("fencepost ")))
        try:
            code = arguments.do(arguments, shell)
        except (Failure, InputError) as error:
            code = Exit.REFUSED
            printed.append(str(error))
        assert (code is not Exit.DONE) == is_refused, printed
        return "\n".join(printed)

    def refused(self, line="trigger shop/pay"):
        return self.cli(line, is_refused=True)

    def paste(self, printed):
        """Run each printed command, except that which resolves work. Return their verbs."""
        commands = re.findall(r"(?:`|^  )fencepost ([^`\n]+)", printed, re.MULTILINE)
        commands = [each for each in commands if not each.startswith("resolve")]
        for command in commands:
            if command.startswith("docs "):
                assert (DOCS / f"{command.removeprefix('docs ').partition('#')[0]}.md").is_file()
                continue
            self.cli(command.replace("TEXT", "checked"))
        return [each.split()[0] for each in commands]

    def outstanding(self):
        """Return the name and reason of each item."""
        items = (row["outstanding"] for row in json.loads(self.cli("runs --outstanding --json")))
        return sorted((each["schedule"], each["reason"]) for each in items)
