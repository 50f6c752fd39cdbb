"""Randomly kills and suspends processes and partitions the network."""

import asyncio
import random
from collections import Counter
from collections.abc import Awaitable, Callable
from itertools import permutations

from tests.explore.storms.plan import NAMES, TIMING
from tests.explore.storms.rig import StormCluster

Fault = Callable[[], Awaitable[None]]


class Nemesis:
    """Faults of one storm.

    Attributes:
        done: how often each fault was brought about.
    """

    def __init__(self, rig: StormCluster, seed: int) -> None:
        self.done: Counter[str] = Counter()
        self._rig = rig
        self._of_processes, self._of_networks = random.Random(f"{seed} processes"), random.Random(f"{seed} networks")

    async def inject_faults(self, seconds: float) -> None:
        """Inject faults for `seconds`. Call `heal` afterwards."""
        try:
            async with asyncio.timeout(seconds), asyncio.TaskGroup() as group:
                group.create_task(self._processes(self._of_processes))
                if self._rig.network.can_partition:
                    group.create_task(self._networks(self._of_networks))
        except TimeoutError:
            return

    async def heal(self) -> None:
        """Heal the network, and resume or restart every voter."""
        self._rig.network.heal()
        for voter in self._rig.voters.values():
            voter.resume()
            await voter.start()

    async def _processes(self, rng: random.Random) -> None:
        """Keep killing or suspending random voters until cancelled."""
        while True:
            await asyncio.sleep(rng.uniform(0.02, 0.35))  # the pace of the faults
            one = rng.choice(NAMES)
            leader = self._rig.latest
            two = rng.sample(NAMES, 2)
            what, names = rng.choices(
                (
                    ("kill leader", [leader]),
                    ("kill any", [one]),
                    ("kill two", two),
                    ("kill all", [*NAMES]),
                    ("stop leader", [leader]),
                    ("stop any", [one]),
                    ("stop two", two),
                ),
                (4, 3, 1, 2, 3, 2, 1),
            )[0]
            self.done[what] += 1
            await (self._kill(rng, names) if what.startswith("kill") else self._stop(rng, names))

    async def _kill(self, rng: random.Random, names: list[str]) -> None:
        """Kill voters and restart them in random order, sometimes after a delay."""
        voters = [self._rig.voters[name] for name in names]
        await asyncio.gather(*(voter.kill() for voter in voters))
        if rng.random() < 0.4:
            await asyncio.sleep(rng.uniform(0, 2 * TIMING.raft_max_s))  # downtime
        for voter in rng.sample(voters, len(voters)):
            await voter.start()

    async def _stop(self, rng: random.Random, names: list[str]) -> None:
        """Suspend voters for longer than the election timeout, then resume them."""
        for name in names:
            self._rig.voters[name].stop()
        await asyncio.sleep(rng.uniform(1.2, 3.5) * TIMING.raft_max_s)  # suspension time
        for name in rng.sample(names, len(names)):
            self._rig.voters[name].resume()

    async def _networks(self, rng: random.Random) -> None:
        """Keep creating and healing random partitions until cancelled."""
        network = self._rig.network
        while True:
            await asyncio.sleep(rng.uniform(0.05, 0.5))  # the pace of the faults
            leader = self._rig.latest
            others = [name for name in NAMES if name != leader]
            one, other = rng.sample(NAMES, 2)
            cut, pairs = rng.choice(
                (
                    ("cut leader off", [(leader, name) for name in others]),
                    ("deafen leader", [(name, leader) for name in others]),
                    ("silence leader", [(leader, name) for name in others]),
                    ("cut a pair", [(one, other)]),
                    ("silence one to another", [(one, other)]),
                    ("cut everybody off", [*permutations(NAMES, 2)]),
                )
            )
            self.done[cut] += 1
            part = network.sever if cut.startswith("cut") and rng.random() < 0.5 else network.silence
            for pair in pairs:
                part(*pair)
                if cut.startswith("cut"):
                    part(*reversed(pair))
            await asyncio.sleep(rng.uniform(0.5, 5) * TIMING.raft_max_s)  # how long it lasts
            network.heal()
