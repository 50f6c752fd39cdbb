"""A scripted person who answers `fencepost recover`, against the real API and state machine in memory."""

import asyncio
from dataclasses import replace
from datetime import UTC, datetime
from itertools import count
from pathlib import Path

from rich.console import Console

from fencepost.cli.output import ShellCommand, plain
from fencepost.cli.recover.accounts import Account
from fencepost.cli.recover.dialog import Dialog
from fencepost.cli.recover.prompts import Kind
from fencepost.cli.recover.session import Scope, Session
from fencepost.cli.recover.steps import recover
from fencepost.cli.terminal import Terminal, count_rows
from tests.support import incident
from tests.support.management import OPERATOR, RECOVERY

ATTEST = ("y", "Ada", "searched the host", "yes")
ATTEST_AGAIN = ("y", "searched the host", "yes")
"""The name is asked only once."""
RUN = ("r", "the bank has no file")
DONE = ("d", "the bank has the file")
UNNEEDED = ("u", "withdrawn")
_keys = count(1)


class Person:
    """Runs the command once. Every answer must be used, and there must be one for every question.

    A function among the answers runs while the question is on the screen. `intercept(request, send)` carries requests.
    `meanwhile` runs in place of each pause. With `confirms`, a single launch is confirmed without a scripted answer.
    `rows` is the height of a terminal of 80 columns, and `questions` has what it showed for each prompt.
    """

    def __init__(
        self,
        voter,
        *answers,
        own=OPERATOR,
        recovery=RECOVERY,
        scope=None,
        intercept=None,
        meanwhile=lambda: None,
        confirms=True,
        rows=None,
    ):
        self._voter, self._answers, self._intercept = voter, list(answers), intercept
        self._lines, self.commands, self.prompts, self.questions = [], [], [], []
        self._confirms, self._page = confirms, ()
        accounts = self._account(own), recovery and self._account(recovery)
        dialog = Dialog(
            self._write, self._read, lambda _: meanwhile(), lambda page: rows is None or _count_rows(page) <= rows
        )
        session = Session(dialog, Scope.parse(scope), *accounts, self._key)
        try:
            self.code = recover(session)
        except KeyboardInterrupt:
            self.code = 130
        self.screen = "\n".join(self._lines)
        self.summary = self.screen.partition("=== Summary ===")[2]
        assert not self._answers, self.screen

    def _account(self, principal):
        client = incident.client(self._voter, principal)
        if self._intercept is not None:
            client = replace(client, send=lambda request, send=client.send: self._intercept(request, send))
        return Account.identify(client, Path(f"{principal.role}.toml"))

    def _key(self):
        stamp = f"{self._voter.clock.now_ms:012x}"
        return f"{stamp[:8]}-{stamp[8:]}-7000-9000-{next(_keys):012x}"

    def _write(self, page):
        self._page = page
        self._lines.append(plain(page))
        self.commands += [each.strip() for each in page if isinstance(each, ShellCommand)]

    def _read(self, prompt):
        self.prompts.append(prompt)
        self.questions.append([*self._page, prompt.text])
        if self._confirms and prompt.kind is Kind.CONFIRMATION and list(prompt.choices) == ["run"]:
            self._answers.insert(0, "run")
        while self._answers and callable(self._answers[0]):
            self._answers.pop(0)()
        assert self._answers, "\n".join(["unexpected question:", *self._lines, prompt.text])
        self._lines.append(f"{prompt.text}{self._answers[0]}")
        return self._answers.pop(0)

    def asked(self, kind=Kind.DONE):
        """Return the schedule and the choices of each prompt of a kind."""
        return [(each.subjects[0].schedule, list(each.choices)) for each in self.prompts if each.kind is kind]


def render(page):
    """Return a page as a terminal of 80 columns shows it."""
    return Terminal(Console(width=80, color_system=None), datetime(2026, 1, 1, tzinfo=UTC), local=False).render(page)


def _count_rows(page):
    return count_rows(render(page), 80)


def press_ctrl_c():
    raise KeyboardInterrupt


def is_change(request):
    return request.method == "POST" and b'"dry_run":true' not in request.body


def before_first_change(action):
    """Return an `intercept` under which `action` happens after the last read, just before the first change arrives."""
    pending = [action]

    def intercept(request, send):
        if pending and is_change(request):
            pending.pop()()
        return send(request)

    return intercept


def problems_of_work(site):
    status = asyncio.run(site.get("/v1/status"))
    return {key: status[key] for key in ("unresolved", "troubled", "outstanding", "unsuccessful_jobs") if status[key]}
