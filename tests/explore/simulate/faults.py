"""What goes wrong when a plan says so, and how each fault ends."""

import shutil
import sqlite3
from collections.abc import Callable
from contextlib import closing
from random import Random
from typing import TYPE_CHECKING

from fencepost.cluster.storage.disk_space import unlimited_space
from tests.explore.raft_faults.recording import CHECKPOINT
from tests.explore.simulate.when import StateTrigger

if TYPE_CHECKING:
    from tests.explore.simulate.loop import Incarnation
    from tests.explore.simulate.world import World

CORRUPT_COMMAND = "worm"  # what becomes of the word that every command begins with


class Faults:
    """The hand of the plan on hosts, network, disks and clocks."""

    def __init__(self, world: "World") -> None:
        self._world = world
        self.healed = False  # everything is healed, and nothing may go wrong any more
        self._clock_steps: list[tuple[list[str], float]] = []

    def _later(self, duration_s: float, callback: Callable[..., object], *args: object) -> None:
        self._world.loop.after(duration_s, None, lambda: None if self.healed else callback(*args))

    def end(self) -> None:
        """Let nothing go wrong any more."""
        self.healed = True
        while self._clock_steps:
            self._undo_clock_step()

    # ---- processes

    def resolve_host(self, name: str) -> str | None:
        """Return a running host by name; `owner` is the voter that drives, or else any."""
        world = self._world
        if name != "owner":
            return name if name in world.live_voters or name in world.live_workers else None
        owners = [each for each, voter in world.live_voters.items() if voter.runner.is_owner]
        return owners[0] if owners else next(iter(world.live_voters), None)

    def _life(self, name: str) -> "Incarnation | None":
        process = self._world.live_voters.get(name) or self._world.live_workers.get(name)
        return None if process is None else process.life

    def kill(self, who: str, how: str, count: int, down_s: float) -> None:
        """Kill now, or so many steps later, or at so manieth place between two acts of its disk."""
        world, name = self._world, self.resolve_host(who)
        if name is None:
            return
        process = world.live_voters.get(name) or world.live_workers[name]
        if how == "now":
            world.kill(name, power=world.draw_power_loss())
        elif how == "steps":
            process.life.step_countdown = count
        else:
            process.fuse.crash_countdown = count
        self.restart_after_exit(name, down_s)

    def corrupt_tables(self, who: str, down_s: float) -> None:
        """Kill a voter, and change a letter of every command in its tables before it starts again.

        One voter in a scenario: against a majority that is wrong no other could help.
        """
        name = self.resolve_host(who)
        if name in self._world.live_voters:
            self._world.kill(name, power=False)
            with closing(sqlite3.connect(self._world.disks[name].folder / CHECKPOINT, isolation_level=None)) as db:
                db.execute(f"UPDATE payloads SET target = CAST(replace(target, 'work', '{CORRUPT_COMMAND}') AS BLOB)")
            self.restart_after_exit(name, down_s)

    def restart_after_exit(self, name: str, down_s: float) -> None:
        """Start a process so long after it has died, however long that takes."""
        world = self._world

        def poll() -> None:
            if name in world.live_voters or name in world.live_workers:
                self._later(0.2, poll)
            else:
                self._later(down_s, world.start, name)

        self._later(0.05, poll)

    def stop_voter(self, who: str, down_s: float) -> None:
        """Ask a runner to stop."""
        name = self.resolve_host(who)
        if name is not None:
            self._world.live_voters[name].stop()
            self.restart_after_exit(name, down_s)

    def stop_alone(self, down_s: float) -> None:
        """Ask the owner to stop while so many others are down that nobody can follow it."""
        world, owner = self._world, self.resolve_host("owner")
        if owner is not None:
            for name in [each for each in world.live_voters if each != owner][: len(world.voters) // 2 + 1]:
                world.kill(name)
                self.restart_after_exit(name, down_s)
            self.stop_voter(owner, down_s)

    def drain_worker(self, host: str, down_s: float) -> None:
        """Ask a worker to stop."""
        process = self._world.live_workers.get(host)
        if process is not None:
            self._world.loop.after(0.0, process.life, process.stop)
            self.restart_after_exit(host, down_s)

    def kill_all(self, power: bool, down_s: float) -> None:
        """End everything at once."""
        world = self._world
        for name in [*world.live_voters, *world.live_workers]:
            world.kill(name, power=power and world.plan.power)
            self.restart_after_exit(name, down_s * world.random.random())

    def outage(self, duration_s: float) -> None:
        """Everything is down for long, also what would have been started again meanwhile."""
        world = self._world
        world.outage_until_s = max(world.outage_until_s, world.loop.now_s + duration_s)
        for name in (*world.voters, *world.workers):
            world.kill(name, power=False)
            self._later(duration_s, world.start, name)
        world.pause_s = max(world.pause_s, duration_s)

    def wipe(self, host: str, down_s: float) -> None:
        """A worker's host is lost with its disk, and put up anew."""
        world, process = self._world, self._world.live_workers.get(host)
        if process is None:
            return
        world.checker.crashes.wiped.add(process.ledger.id)
        world.kill(host, power=True)
        self._later(down_s, self._reinstall, host)

    def _reinstall(self, host: str) -> None:
        if host not in self._world.live_workers:
            shutil.rmtree(self._world.folder_of(host))
            self._world.start(host)

    def clone(self, host: str, duration_s: float) -> None:
        """Somebody starts a second worker under one name, on another host, and ends it later."""
        world, clone = self._world, f"{host}b"
        world.start(clone)
        self._later(duration_s, world.kill, clone)

    def on_attempt_state(self, state: str, worker: str, delay_s: float, what: str, down_s: float) -> None:
        """Do something to a process as soon as an attempt comes into a state."""
        acts: dict[str, Callable[[], object]] = {
            "kill worker": lambda: self.kill(worker, "now", 0, down_s),
            "drain worker": lambda: self.drain_worker(worker, down_s),
            "stall worker": lambda: self.stall(worker, down_s),
            "kill owner": lambda: self.kill("owner", "now", 0, down_s),
            "stall owner": lambda: self.stall("owner", down_s),
        }
        whose = "" if what.endswith("owner") else worker
        self._world.state_triggers.append(
            StateTrigger(state, whose, delay_s, lambda: None if self.healed else acts[what]())
        )

    # ---- network

    def partition(self, who: str, direction: str, width: str, duration_s: float, salt: int) -> None:
        """Cut a host off from others, in one direction or both."""
        world, name = self._world, who if who == "desk" else self.resolve_host(who)
        if name is None:
            return
        others = [each for each in (*world.voters, *(world.workers if width == "all" else ())) if each != name]
        drawn = Random(salt)
        if width in {"some", "one"} and others:
            others = drawn.sample(others, 1 if width == "one" else drawn.randint(1, len(others)))
        for other in others:
            for pair, ways in (((name, other), {"both", "out"}), ((other, name), {"both", "in"})):
                if direction in ways:
                    world.network.block(*pair)
                    self._later(duration_s, world.network.unblock, *pair)

    def set_loss_rate(self, share: float, duration_s: float) -> None:
        """Let some of the calls lose their request or their reply."""
        self._world.network.loss = share
        self._later(duration_s, setattr, self._world.network, "loss", 0.0)

    def drop_replies(self, path: str, count: int) -> None:
        """Let the next replies to workers on a path be lost, of those that say something new."""
        self._world.network.losing[path] = count

    def add_latency(self, who: str, peer: str, delay_s: float, duration_s: float) -> None:
        """Let messages between two hosts take long."""
        network, pair = self._world.network, (self.resolve_host(who), self.resolve_host(peer))
        if None not in pair:
            for each in (pair, pair[::-1]):
                network.slow[each] = delay_s
                self._later(duration_s, network.slow.pop, each, None)

    def cut(self, who: str, salt: int) -> None:
        """Break a link between two voters; they dial anew."""
        name = self.resolve_host(who)
        others = [each for each in self._world.voters if each != name]
        if name is not None:
            self._world.network.cut(name, Random(salt).choice(others))

    # ---- hosts

    def stall(self, who: str, duration_s: float) -> None:
        """Pause a process."""
        name = self.resolve_host(who)
        life = None if name is None else self._life(name)
        if life is not None:
            self._world.note("stalls", host=name, for_s=duration_s)
            self._world.loop.stall(life, duration_s)

    def step_clock(self, who: str, step_s: float, duration_s: float | None = None) -> None:
        """Set a host's wall clock, or everybody's, off by so much; for a while, if a length is given."""
        clocks = self._world.clocks
        named = list(clocks) if who == "all" else [name for name in (self.resolve_host(who),) if name is not None]
        for name in named:
            clocks[name].skew_s += step_s
        if duration_s is not None:
            self._clock_steps.append((named, step_s))
            self._later(duration_s, self._undo_clock_step)

    def _undo_clock_step(self) -> None:
        """Set right what leapt first; once all is healed, whatever did."""
        named, step_s = self._clock_steps.pop(0)
        for name in named:
            self._world.clocks[name].skew_s -= step_s

    def fill_disk(self, who: str, duration_s: float) -> None:
        """A voter's disk is full for a while."""
        name, free = self.resolve_host(who), self._world.free
        if name is not None:
            free[name] = 0
            self._later(duration_s, free.__setitem__, name, unlimited_space())

    def fail_disk(self, who: str, operations: int, down_s: float) -> None:
        """A disk fails after so many acts: its process must end."""
        name = self.resolve_host(who)
        process = None if name is None else self._world.live_voters.get(name) or self._world.live_workers.get(name)
        if process is not None:
            process.fuse.disk_error_countdown = operations
            self.restart_after_exit(name, down_s)
