"""An incident scenario on a real checkpoint, with three namespaces and every state that an operator sees.

The time is fixed at 03:12:40 UTC on 17 December 2026, so command output can be compared with snapshots.
"""

import asyncio
from collections.abc import Mapping
from dataclasses import replace as replace_fields
from datetime import UTC, datetime
from typing import Any

from rich.console import Console

from fencepost.cli.output import Page, plain
from fencepost.cli.shell import Shell
from fencepost.cli.terminal import Terminal
from fencepost.client.messages import Response
from fencepost.client.sync import Client
from fencepost.cluster.ports import PeerStatus
from fencepost.commands import parser
from fencepost.errors import Failure
from fencepost.runner.checkpoint.ops.schedule_ops import Materialise, SetEnabled, Trigger
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.management.api.routes import StdinHandler
from fencepost.runner.planning.due_schedules import next_fire_time_of
from fencepost.runner.schedule_spec import Cron, Every, Missed, Retry, ScheduleSpec
from fencepost.runner.workers.registry import WorkerContact
from fencepost.worker.protocol import Accept, CommandTarget
from fencepost.worker.protocol.slots import Places, Taken
from tests.support import rows
from tests.support.checkpoint import CheckpointDriver
from tests.support.clients import client_of
from tests.support.management import BEARERS, OPERATOR, TOKENS, FakeOwner, Voter, bearers_with_workers, cluster

LONG_NAME = "billing/close-of-the-month-for-every-subsidiary-in-europe"
HOSTILE = "no route to [bold]billing.example[/bold]\n\x1b[2J\x1b[31mfatal\u202e: gave up"
W1, W2 = "worker1/a4c1e7", "worker2/9be203"


def ms(text: str) -> int:
    """Convert a day and time in December 2026, such as `17T02:30:00`, to Unix milliseconds."""
    return round(datetime.fromisoformat(f"2026-12-{text}+00:00").timestamp() * 1_000)


NOW_MS = ms("17T03:12:40")


class IncidentDriver(CheckpointDriver):
    """A checkpoint driver with the scenario's schedules applied and no runs yet."""

    def __init__(self) -> None:
        super().__init__(now_ms=ms("15T00:00:00"))
        self.ids: dict[str, str] = {}
        self.runs: dict[str, str] = {}  # selected run IDs by label
        self.acquire()
        self.apply(
            self.define_schedule("billing/invoices", Cron("0 2 * * *"), retry=Retry(attempts=3)),
            self.define_schedule(LONG_NAME, Cron("0 1 * * *"), timezone="Europe/Berlin"),
            self.define_schedule("media/reindex", Cron("0 4 * * sun")),
            self.define_schedule("media/transcode", Every(600), overlap="queue_all"),
            self.define_schedule("media/thumbnails", Every(3_600), webhook="cdn"),
            self.define_schedule("ops/nightly-backup", Cron("30 2 * * *")),
            self.define_schedule("ops/ping", Every(30)),
            self.define_schedule("ops/rotate-keys", Cron("0 3 * * *")),
            self.define_schedule("ops/on-call", rows.rule().trigger, webhook="pager"),
            endpoints=(rows.endpoint("cdn", namespace="media"), rows.endpoint("pager", namespace="ops")),
        )
        self.do(SetEnabled(self.operation(), "media", "reindex", enabled=False))

    def define_schedule(self, name: str, trigger: Any, *, webhook: str = "", **changes: Any) -> ScheduleSpec:
        """Build, without applying it, the schedule NAMESPACE/NAME, and record its new ID in `ids`."""
        namespace, _, short = name.partition("/")
        self.ids[name] = f"0190a0a0-0000-7000-8000-{len(self.ids):012x}"
        more = {"namespace": namespace, "schedule_id": self.ids[name], "trigger": trigger, **changes}
        if webhook:
            return rows.webhook(short, webhook, **more)
        return rows.spec(short, **{"target": CommandTarget(argv=("/opt/jobs/run", short)), **more})

    def plan(self, name: str, *due: str, missed: tuple[Missed, ...] = ()) -> str:
        """Advance to the last of `due` and materialise them all; return the newest run created."""
        row = queries.schedule(self.db, self.ids[name])
        assert row is not None
        self.now_ms = max(map(ms, due))
        of = (row.schedule_id, row.definition_revision, row.watermark_ms, self.now_ms)
        made = self.do(Materialise(*of, missed, tuple(map(ms, due)))).detail["runs"]
        return str(made[-1]) if made else ""

    def launch(self, run_id: str, worker: str = W1) -> int:
        """Claim, admit and accept a run's next attempt; return the attempt number."""
        n = len(queries.attempts(self.db, run_id)) + 1
        assert self.claim(run_id, n, worker, host=f"app-{worker[6]}").kind == "claimed"
        assert self.admit(run_id, n, worker=worker.partition("/")[0]).kind == "granted"
        self.report(Accept, run_id, n, execution_id="17687", started_ms=self.now_ms)
        return n

    def run_occurrence(self, name: str, at: str, duration_s: float, **fields: Any) -> str:
        """Plan, launch and finish one occurrence, advancing the clock, and return its run ID."""
        run_id = self.plan(name, at)
        n = self.launch(run_id)
        self.now_ms += round(duration_s * 1_000)
        self.finish(run_id, n, **fields)
        return run_id


def build_incident() -> IncidentDriver:
    """Return the scenario at `NOW_MS`. `runs` has the labels failed, unknown, stuck, waiting and sent."""
    incident = IncidentDriver()
    incident.run_occurrence("ops/nightly-backup", "16T02:30:00", 1_325)
    incident.run_occurrence("billing/invoices", "16T02:00:00", 48)
    incident.run_occurrence("ops/rotate-keys", "16T03:00:00", 2)
    incident.run_occurrence(LONG_NAME, "17T00:00:00", 3_912)
    invoices = incident.run_occurrence(
        "billing/invoices", "17T02:00:00", 12.4, succeeded=False, exit_code=3, tail=HOSTILE
    )
    incident.now_ms += 2_000
    incident.launch(invoices, W2)
    incident.now_ms += 11_000
    incident.finish(invoices, 2, succeeded=False, exit_code=3, tail=HOSTILE)
    incident.now_ms += 4_000
    incident.launch(invoices, W2)
    incident.now_ms += 9_000
    incident.finish(invoices, 3, succeeded=False, exit_code=75, tail=HOSTILE)
    backup = incident.plan("ops/nightly-backup", "17T02:30:00")
    incident.launch(backup, W2)
    incident.now_ms = ms("17T02:41:07")
    incident.lose(backup, evidence="its last poll, 31 s ago, listed it as running")
    stuck = incident.plan("media/transcode", "17T02:40:00")
    incident.launch(stuck)
    incident.now_ms = ms("17T02:52:00")
    incident.cancel(stuck)
    incident.lose(stuck, why="stop_deadline")
    waiting = incident.plan("media/transcode", "17T02:50:00", "17T03:00:00")
    sent = incident.plan("media/thumbnails", "17T03:00:00")
    incident.launch(sent, W2)
    incident.finish(sent, succeeded=False, reason="http", exit_code=None, http_status=503, tail="<h1>try later</h1>")
    incident.run_occurrence("ops/ping", "17T03:11:00", 0.3)
    busy = incident.plan("ops/ping", "17T03:11:30")
    incident.launch(busy)
    incident.plan("ops/ping", "17T03:12:00", "17T03:12:30")
    incident.now_ms = ms("17T03:12:35")
    incident.do(Trigger(incident.operation(), "ops", "rotate-keys"))
    incident.runs |= {"failed": invoices, "unknown": backup, "stuck": stuck, "waiting": waiting, "sent": sent}
    incident.now_ms = NOW_MS
    incident.send()  # advances the checkpoint's clock
    return incident


PEERS = tuple(PeerStatus(f"node{n}", True, 40, str(n) * 32, "voter") for n in (1, 2, 3))


def set_peers(node, peers):
    """Make a fake node report these voters."""
    node.status = lambda: replace_fields(type(node).status(node), voters=peers)


def voters(db: Any) -> tuple[Voter, Voter]:
    """Return the owner and a follower over one checkpoint."""
    planned = [(next_fire_time_of(row).next_ms, row.schedule_id) for row in queries.schedules(db) if row.enabled]
    soonest = sorted((next_ms, schedule_id) for next_ms, schedule_id in planned if next_ms is not None)
    owner, follower = cluster(first=BusyOwner("node1", "node1", soonest=soonest))
    for voter in (owner, follower):
        voter.node.db = db
        set_peers(voter.node, PEERS)
        voter.management.timing["contact_s"] = 30.0
        voter.clock.now_ms = NOW_MS
        object.__setattr__(voter.management, "bearers", bearers_with_workers("worker1", "worker2", "worker3"))
    return owner, follower


class BusyOwner(FakeOwner):
    """An owner with one heavily loaded worker and one that accepts no work."""

    def workers(self) -> list[WorkerContact]:
        mixed = Places(10, {"command": 8, "remote": 2_000}, {"gpu": 1})
        taken = [Taken("command", "default", 7), Taken("command", "gpu", 1), Taken("remote", "default", 1_204)]
        return [
            WorkerContact("worker1", "a4c1e7", 0.8, slot_limits=mixed, taken=taken),
            WorkerContact("worker3", "77d0aa", 2.4, takes_nothing=True, slot_limits=Places(8)),
        ]


def client(voter: Voter, principal=None) -> Client:
    """Return a client, by default the operator's, connected to one voter."""
    handler = StdinHandler(voter.management, BEARERS)

    def exchange(method: str, target: str, body: bytes, headers: Mapping[str, str]) -> Response:
        """Handle a request in memory, on a new event loop."""
        sent = {"authorization": f"Bearer {TOKENS[principal or OPERATOR].decode()}"}
        sent |= {name.lower(): value for name, value in headers.items()}
        reply = asyncio.run(handler.answer(method, target, body, sent))
        return Response(reply.status, {name.lower(): value for name, value in reply.headers.items()}, reply.body)

    return client_of({voter.node.name: exchange})


def render_page(page: Page, width: int | None, *, local: bool = False, colours: bool = False) -> str:
    """Render a page for a terminal of `width` columns, or for a pipe if None."""
    if width is None:
        return plain(page, local)
    console = Console(width=width, force_terminal=True, color_system="standard" if colours else None)
    return Terminal(console, datetime.fromtimestamp(NOW_MS / 1_000, UTC), local).render(page)


def cli_output(
    voter: Voter, argv: list[str], width: int | None = None, *, colours: bool = False, streams: bool = False
) -> str:
    """Run a CLI command and return its output, including errors."""
    output: list[str] = []
    shell = Shell(
        connect=lambda: client(voter),
        write=lambda text, _: output.append(text),
        write_error=output.append,
        warn=lambda line: output.append(f"fencepost: {line}"),
        now_ms=lambda: NOW_MS,
        render=lambda page, local: render_page(page, width, local=local, colours=colours),
        pipes=lambda: {"stdout": output.append} if streams and width is None else {},
        streams=streams,
    )
    arguments = parser().parse_words(argv)
    try:
        arguments.do(arguments, shell)
    except Failure as fault:
        output.append(f"fencepost: {fault}")
    return "\n".join(output)
