"""Injects a plan's faults and schedules their recovery."""

import shutil
import sqlite3
from collections.abc import Callable
from contextlib import closing
from random import Random
from typing import TYPE_CHECKING

from fencepost.cluster.storage.disk_space import RESERVE_BYTES, unlimited_space
from tests.explore.raft_faults.recording import CHECKPOINT
from tests.explore.simulate.plan import FAULTY_S
from tests.explore.simulate.when import StateTrigger

if TYPE_CHECKING:
    from tests.explore.simulate.loop import Lifetime
    from tests.explore.simulate.world import World

CORRUPT_COMMAND = "worm"  # replaces "work", the program of the generated commands


class Faults:
    """Injects process, network, disk and clock faults. `who` is a host name or "owner"; `down_s` is the restart delay."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.healed = False  # once set, pending fault callbacks are skipped
        self._clock_steps: list[tuple[list[str], float]] = []

    def _later(self, duration_s: float, callback: Callable[..., object], *args: object) -> None:
        """Schedule a callback, which is skipped if the faults have been healed by then."""
        self._world.loop.after(duration_s, None, lambda: None if self.healed else callback(*args))

    def end(self) -> None:
        """Disable pending fault callbacks and undo temporary clock steps."""
        self.healed = True
        while self._clock_steps:
            self._undo_clock_step()

    # ---- processes

    def resolve_host(self, name: str) -> str | None:
        """Return `name` if its process is running, else None. "owner" resolves to the owner, or else any live voter."""
        world = self._world
        if name != "owner":
            return name if name in world.live_voters or name in world.live_workers else None
        owners = [each for each, voter in world.live_voters.items() if voter.runner.is_owner]
        return owners[0] if owners else next(iter(world.live_voters), None)

    def _lifetime(self, name: str) -> Lifetime | None:
        """Return the incarnation that is running on a host, if any."""
        process = self._world.live_voters.get(name) or self._world.live_workers.get(name)
        return None if process is None else process.lifetime

    def kill(self, who: str, how: str, count: int, down_s: float) -> None:
        """Kill and later restart a process. `how` is "now", or after `count` loop "steps" or crash points ("places")."""
        world, name = self._world, self.resolve_host(who)
        if name is None:
            return
        process = world.live_voters.get(name) or world.live_workers[name]
        if how == "now":
            world.kill(name, power=world.draw_power_loss())
        elif how == "steps":
            process.lifetime.step_countdown = count
        else:
            process.fuse.crash_countdown = count
        self.restart_after_exit(name, down_s)

    def kill_service(self, who: str, down_s: float) -> None:
        """Kill a worker with its keepers and jobs, except those that left its cgroup, and later restart it."""
        name = self.resolve_host(who)
        if name is None:
            return
        self._world.kill(name, power=False)
        machine = self._world.machines[name]
        for work in machine.works.values():
            if not work.escaped:
                machine.end(work, None)
        self.restart_after_exit(name, down_s)

    def corrupt_tables(self, who: str, down_s: float) -> None:
        """Kill a voter, corrupt the stored commands in its checkpoint, and restart it.

        Use on one voter per scenario: a corrupt majority cannot be repaired.
        """
        name = self.resolve_host(who)
        if name in self._world.live_voters:
            self._world.kill(name, power=False)
            with closing(sqlite3.connect(self._world.disks[name].folder / CHECKPOINT, isolation_level=None)) as db:
                db.execute(f"UPDATE payloads SET target = CAST(replace(target, 'work', '{CORRUPT_COMMAND}') AS BLOB)")
            self.restart_after_exit(name, down_s)

    def restart_after_exit(self, name: str, down_s: float) -> None:
        """Restart a process `down_s` after it exits, whenever that is."""
        world = self._world

        def poll() -> None:
            """Schedule the restart if the process has exited, or else check again later."""
            if name in world.live_voters or name in world.live_workers:
                self._later(0.2, poll)
            else:
                self._later(down_s, world.start, name)

        self._later(0.05, poll)

    def stop_voter(self, who: str, down_s: float) -> None:
        """Stop a runner gracefully and restart it later."""
        name = self.resolve_host(who)
        if name is not None:
            self._world.live_voters[name].stop()
            self.restart_after_exit(name, down_s)

    def stop_alone(self, down_s: float) -> None:
        """Kill enough voters to leave no successor, stop the owner gracefully, and restart them all later."""
        world, owner = self._world, self.resolve_host("owner")
        if owner is not None:
            for name in [each for each in world.live_voters if each != owner][: len(world.voters) // 2 + 1]:
                world.kill(name)
                self.restart_after_exit(name, down_s)
            self.stop_voter(owner, down_s)

    def drain_worker(self, host: str, down_s: float) -> None:
        """Stop a worker gracefully, or sometimes shut down its host if the plan allows reboots, and restart it later."""
        process = self._world.live_workers.get(host)
        if process is not None:
            plan = self._world.plan
            host_shutdown = (
                plan.power and Random(f"{plan.seed} {host} shuts down {process.ledger.start_count}").random() < 0.5
            )
            self._world.loop.after(0.0, process.lifetime, process.stop, host_shutdown)
            self.restart_after_exit(host, down_s)

    def kill_all(self, power: bool, down_s: float) -> None:
        """Kill all processes, by power loss if requested and the plan allows it, and restart each within `down_s`."""
        world = self._world
        for name in [*world.live_voters, *world.live_workers]:
            world.kill(name, power=power and world.plan.power)
            self.restart_after_exit(name, down_s * world.random.random())

    def outage(self, duration_s: float) -> None:
        """Kill all voters and workers, block restarts for `duration_s`, and extend the fault phase to match."""
        world = self._world
        world.outage_until_s = max(world.outage_until_s, world.loop.now_s + duration_s)
        for name in (*world.voters, *world.workers):
            world.kill(name, power=False)
            self._later(duration_s, world.start, name)
        world.pause_s = max(world.pause_s, duration_s)

    def wipe(self, host: str, down_s: float) -> None:
        """Power off a worker's host, and restart it later with an empty disk."""
        world, process = self._world, self._world.live_workers.get(host)
        if process is None:
            return
        world.checker.crashes.wiped.add(process.ledger.id)
        world.kill(host, power=True)
        self._later(down_s, self._reinstall, host)

    def _reinstall(self, host: str) -> None:
        """Delete a worker's data and start it, unless it is already running."""
        if host not in self._world.live_workers:
            shutil.rmtree(self._world.folder_of(host))
            self._world.start(host)

    def clone(self, host: str, duration_s: float) -> None:
        """Run a second worker with the same name on another host for `duration_s`."""
        world, clone = self._world, f"{host}b"
        world.start(clone)
        self._later(duration_s, world.kill, clone)

    def on_attempt_state(self, state: str, worker: str, delay_s: float, what: str, down_s: float) -> None:
        """Arm the fault `what` to strike once, `delay_s` after an attempt enters `state`."""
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
        """Temporarily block a host's traffic in the direction "in", "out" or "both".

        `width` selects the peers: "all" hosts, all "workers", all "voters", or "some" or "one" of the voters, drawn from `salt`.
        """
        world, name = self._world, who if who == "desk" else self.resolve_host(who)
        if name is None:
            return
        others = [each for each in (*world.voters, *(world.workers if width == "all" else ())) if each != name]
        if width == "workers":
            others = [each for each in world.workers if each != name]
        drawn = Random(salt)
        if width in {"some", "one"} and others:
            others = drawn.sample(others, 1 if width == "one" else drawn.randint(1, len(others)))
        for other in others:
            for pair, ways in (((name, other), {"both", "out"}), ((other, name), {"both", "in"})):
                if direction in ways:
                    world.network.block(*pair)
                    self._later(duration_s, world.network.unblock, *pair)

    def set_loss_rate(self, share: float, duration_s: float) -> None:
        """Temporarily drop this share of HTTP requests and replies."""
        self._world.network.loss = share
        self._later(duration_s, setattr, self._world.network, "loss", 0.0)

    def drop_replies(self, path: str, count: int) -> None:
        """Drop the next `count` replies on `path` that carry a claim, a permit or a final acknowledgement."""
        self._world.network.losing[path] = count

    def add_latency(self, who: str, peer: str, delay_s: float, duration_s: float) -> None:
        """Temporarily delay messages between two hosts by up to `delay_s`."""
        network, pair = self._world.network, (self.resolve_host(who), self.resolve_host(peer))
        if None not in pair:
            for each in (pair, pair[::-1]):
                network.slow[each] = delay_s
                self._later(duration_s, network.slow.pop, each, None)

    def cut(self, who: str, salt: int) -> None:
        """Close a voter's link to a peer drawn from `salt`. They reconnect by themselves."""
        name = self.resolve_host(who)
        others = [each for each in self._world.voters if each != name]
        if name is not None:
            self._world.network.cut(name, Random(salt).choice(others))

    # ---- hosts

    def stall(self, who: str, duration_s: float) -> None:
        """Pause a process for `duration_s` while its clocks keep running."""
        name = self.resolve_host(who)
        lifetime = None if name is None else self._lifetime(name)
        if lifetime is not None:
            self._world.note("stalls", host=name, for_s=duration_s)
            self._world.loop.stall(lifetime, duration_s)

    def step_clock(self, who: str, step_s: float, duration_s: float | None = None) -> None:
        """Step the wall clock of one host or "all", permanently unless a duration is given."""
        clocks = self._world.clocks
        named = list(clocks) if who == "all" else [name for name in (self.resolve_host(who),) if name is not None]
        for name in named:
            clocks[name].skew_s += step_s
        if duration_s is not None:
            self._clock_steps.append((named, step_s))
            self._later(duration_s, self._undo_clock_step)

    def _undo_clock_step(self) -> None:
        """Undo the oldest temporary clock step."""
        named, step_s = self._clock_steps.pop(0)
        for name in named:
            self._world.clocks[name].skew_s -= step_s

    def fill_disk(self, who: str, duration_s: float) -> None:
        """Leave a voter with no free disk space for `duration_s`."""
        name, free = self.resolve_host(who), self._world.free
        if name is not None:
            free[name] = 0
            self._later(duration_s, free.__setitem__, name, unlimited_space())

    def squeeze_disk(self, name: str, duration_s: float) -> None:
        """Leave a voter enough space to write, but not for a snapshot, for `duration_s`."""
        self._world.free[name] = RESERVE_BYTES + 1
        self._later(duration_s, self._world.free.__setitem__, name, unlimited_space())

    def last_until(self, end_s: float) -> None:
        """Extend the fault phase to `end_s` after its start."""
        self._world.pause_s = max(self._world.pause_s, end_s - FAULTY_S)

    def fail_disk(self, who: str, operations: int, down_s: float) -> None:
        """Make a host's disk fail after that many operations, and restart its process once it exits."""
        name = self.resolve_host(who)
        process = None if name is None else self._world.live_voters.get(name) or self._world.live_workers.get(name)
        if process is not None:
            process.fuse.disk_error_countdown = operations
            self.restart_after_exit(name, down_s)
