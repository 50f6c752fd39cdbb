"""The real CLI commands and Python client, connected to a simulated cluster. Both block, so they run in a thread."""

import asyncio
import logging
import re
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cache
from unittest.mock import patch
from urllib.parse import parse_qsl, unquote

import msgspec

import fencepost
from fencepost.cli.shell import Shell
from fencepost.client import sync
from fencepost.client.application import declared_schedules
from fencepost.client.messages import Response
from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.listener import Request
from fencepost.cluster.http.problem import Problem
from fencepost.commands import parser
from fencepost.errors import Exit, Failure, Uncertain
from fencepost.process import task_modules
from tests.explore.simulate.jobs.work import SteppedThread
from tests.support.clients import client_of

MODULE = __name__
"""For `--tasks`. Importing it declares nothing; see `declared`."""
MISSED = "while it was pruned"
"""Marks the warning of a revival. It concerns only periods in which the schedule was stopped, so it excuses none."""
_OTHER_RUN = re.compile(
    r"run \S+ (waits for a retry|is Unknown, so)|the latest occurrence, due|this run has the local"
    r"|it (may have run, wholly|never launched|succeeded, so)(?!.*Attempts? \d)"
    r"|\S+ required work is left out|\S+ may run twice for"
)
"""Starts the warning of a trigger, enable, rerun or backfill about another run. It changes no period, so it excuses none."""
_URL = "http://simulated.invalid"
_parser = cache(parser)


@dataclass(frozen=True)
class Outcome:
    """What an operator saw.

    Attributes:
        succeeded: the command exited with 0, or the method returned.
        value: the command's last JSON value, or the method's result; None after an error.
        output: the texts that a command printed.
        error: what the command or method raised.
    """

    succeeded: bool
    value: object = None
    output: tuple = ()
    error: Exception | None = None

    @property
    def has_warned(self):
        """Whether it succeeded with a warning about the change, as opposed to a report of progress."""
        return any(MISSED not in each and not _OTHER_RUN.match(each) for each in self.warnings)

    @property
    def notes(self):
        return as_json(self.value).get("notes", ())

    @property
    def warnings(self):
        return self._texts("warnings")

    def _texts(self, field):
        found = self.value.get(field) if isinstance(self.value, dict) else getattr(self.value, field, None)
        return found if self.succeeded and found else []


@contextmanager
def declared(tables):
    """Replace this process's `fencepost.schedule` declarations, and hide its other tasks."""
    with (
        patch.object(declared_schedules, "_declarations", []),
        patch.multiple(task_modules, entry_points=lambda **_: (), registered=dict),
    ):
        for name, settings in tables.items():
            fencepost.schedule(name, **settings)
        yield


class _Caller(SteppedThread):
    def wait_for(self, coroutine):
        """From the thread, let the loop run a coroutine, and return its result."""
        task = self.loop.create_task(coroutine, context=self.context.copy())
        task.add_done_callback(lambda _: self._resume(), context=self.context.copy())
        self._paused.release()
        self._may_run.acquire()
        return task.result()


class _Client(fencepost.Client):
    def __init__(self, send, sleep):
        super().__init__(_URL, "token")
        self._send, self._sleep = send, sleep

    def _run(self, steps):
        return sync.run_steps(steps, self._send, self._sleep)


class Interfaces:
    """Runs commands and client methods.

    Attributes:
        used: each command, method and route that has made a successful change.
        warnings: how many changes have succeeded with a warning.
        output: the texts that all commands have printed, except in a dry run or as JSON.
    """

    def __init__(self, cluster, context, note):
        self._cluster, self._context, self._note = cluster, context, note
        self._keys, self.used = {}, set()
        self.warnings, self.output = 0, []
        self._client = _Client(lambda each: self._send(each.method, each.target, each.body, each.headers), self._sleep)

    async def command(self, line, *words):
        """Run `fencepost` with the words of `line` and any further ones, at a terminal whose user answers yes."""
        argv, values = [*line.split(), *map(str, words)], [None]
        self._note(f"$ fencepost {' '.join(argv)}")
        arguments = _parser(argv[0]).parse_words(argv)
        clock = self._cluster.clock
        client = client_of({_URL: self._send}, sync.RetryPolicy(clock.mono_s, self._sleep))

        output = []

        def show(text):
            self._print(text)
            output.append(text)

        def write(text, value):
            show(text)
            values.append(values[-1] if value is None else value)

        printers = {"write": write, "write_error": show, "warn": show}
        shell = Shell(lambda: client, **printers, now_ms=clock.wall_ms, confirm=lambda _: True, sleep=self._sleep)
        outcome = await self._in_thread(lambda: arguments.do(arguments, shell), (Failure, Uncertain))
        if outcome.value is Exit.DONE:
            self.used.add(" ".join(("fencepost", *argv[: 2 if "action" in arguments else 1])))
        outcome = Outcome(outcome.value is Exit.DONE, values[-1], tuple(output), outcome.error)
        self.output += output * {"--dry-run", "--json"}.isdisjoint(argv)
        self.warnings += outcome.has_warned and "--dry-run" not in argv
        return outcome

    async def call(self, method, *args, job=None, **options):
        """Call a method of the client, or of the handle of `job`, which is `NAMESPACE/ID`."""
        namespace, _, job_id = (job or "").partition("/")
        subject = self._client.job(job_id, namespace=namespace) if job else self._client
        name = f"{'Job' if job else 'Client'}.{method}"
        self._note(f">>> {name} {job or ''} {args} {options}")
        errors = (fencepost.NotDone, fencepost.OutcomeUnknown, fencepost.BatchError)
        with patch.object(logging.getLogger("fencepost.client"), "disabled", new=True):
            outcome = await self._in_thread(lambda: getattr(subject, method)(*args, **options), errors)
        if outcome.succeeded:
            self._print(repr(outcome.value))
            self.used.add(name)
            self.warnings += outcome.has_warned
        return outcome

    async def _in_thread(self, function, errors):
        done = asyncio.get_running_loop().create_future()

        def run():
            try:
                done.set_result(Outcome(True, function()))
            except errors as error:
                self._print(f"refused: {error}")
                done.set_result(Outcome(False, error=error))
            except Exception as error:  # noqa: BLE001 - the scenario reports it as a crash
                done.set_exception(error)

        thread = _Caller(target=run)
        thread.context = self._context
        thread.start()
        return await done

    def _print(self, text):
        self._note(f"  {text}")

    def _sleep(self, duration_s):
        _Caller.current().wait_for(asyncio.sleep(duration_s))

    def _send(self, method, target, body, headers):
        headers = {name.lower(): value for name, value in headers.items()}
        if key := headers.get("idempotency-key"):  # it has the real time, and real randomness
            headers["idempotency-key"] = self._keys.setdefault(key, self._cluster.new_key())
        return _Caller.current().wait_for(self._answer(method, target, body, headers))

    async def _answer(self, method, target, body, headers):
        path, _, query = target.partition("?")
        route, params = self._cluster._routes.find(method, path)
        role = "recovery" if path.startswith("/v1/attest") else "operator"
        principal, query = Principal(role, role), dict(parse_qsl(query))
        request = Request(method, unquote(path), params, query, headers, body, "application/json", principal, target)
        try:
            reply = await route.handler(request)
        except Problem as problem:
            return Response(problem.status, {}, problem.body())
        if method == "POST":
            self.used.add(f"POST {route.path}")
        return Response(reply.status, {name.lower(): value for name, value in reply.headers.items()}, reply.body)


def as_json(value):
    """Return a method's result as the corresponding command prints it."""
    return msgspec.to_builtins(value)
