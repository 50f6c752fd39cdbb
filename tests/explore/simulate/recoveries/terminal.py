"""Runs the real `fencepost recover` against a cluster whose owner can crash, and whose workers can be cut off."""

from typing import NamedTuple

from fencepost.cli.recover.accounts import Account
from fencepost.cli.recover.dialog import Dialog
from fencepost.cli.recover.session import Scope, Session
from fencepost.cli.recover.steps import recover
from fencepost.cli.recover.undecided import find_unconfirmed, list_decisions
from fencepost.client.sync import RetryPolicy
from fencepost.cluster.http.auth import Principal
from fencepost.errors import Exit, Failure
from fencepost.models.outstanding.resolutions import RESOLVABLE
from fencepost.worker.protocol import NotOwner
from tests.explore.simulate.careless.command_line import CrashingCluster
from tests.explore.simulate.pairs.interfaces import Interfaces
from tests.support.clients import client_of

MAX_HOSTS = 14


class Network(CrashingCluster):
    """A cluster for which the requests of workers hang during an outage.

    Attributes:
        cut_off: by worker, an event that is set when it reconnects.
    """

    def __init__(self, *parts):
        super().__init__(*parts)
        self.cut_off = {}

    async def start(self):
        await super().start()
        # The status lists only workers that have a credential.
        names = (f"w{number}" for number in range(1, MAX_HOSTS + 1))
        self.management.bearers.set_local(
            [(Principal(name, "worker"), name.encode().ljust(64, b"x")) for name in names]
        )

    def _create_admission(self, **parts):
        return _Listener(self, super()._create_admission(**parts))


class _Listener:
    def __init__(self, cluster, admission):
        self._cluster, self._admission = cluster, admission

    def __getattr__(self, method):
        async def handle(principal, message):
            if not self._obstacle(principal):
                reply = await getattr(self._admission, method)(principal, message)
            if not (passable := self._obstacle(principal)):
                return reply
            await passable.wait()
            return NotOwner(None, [])

        return handle

    def _obstacle(self, principal):
        is_up = self._cluster.is_up
        return self._cluster.cut_off.get(principal.name) if is_up.is_set() else is_up


class Ending(NamedTuple):
    """The exit code of a session, and the runs and skipped ranges that its summary counts as remaining."""

    code: Exit
    run_ids: set
    ranges: list


class Terminal(Interfaces):
    async def recover(self, scope, person):
        """Return the session's `Ending`; None if a request failed, so that it printed no list."""

        def run():
            client = client_of({"voter": self._send}, RetryPolicy(self._cluster.clock.mono_s, self.sleep))
            account = Account.identify(client, None)  # `Interfaces` gives each request the role that it needs
            dialog = Dialog(person.see, person.answer, self.sleep)
            session = Session(dialog, Scope.parse(scope), account, account, self._cluster.new_key)
            code = recover(session)
            if code is not Exit.REFUSED:
                return Ending(code, set(), []) if code is Exit.DONE else None
            items = list_decisions(session, *RESOLVABLE)
            run_ids = {each.run_id for each in (*items, *find_unconfirmed(session))}
            return Ending(code, run_ids, [each.skip for each in items if each.skip])

        self._note(f"$ fencepost recover {scope or ''}")
        return (await self._in_thread(run, Failure)).value

    def sleep(self, duration_s):
        self._sleep(duration_s)

    async def _answer(self, method, target, body, headers):
        if self._cluster.loses_reply and method == "POST" and b'"dry_run":true' not in body:
            self._cluster.loses_reply = False
            await self._cluster.crash_after(super()._answer(method, target, body, headers))
        return await super()._answer(method, target, body, headers)
