"""Simulates disk loss, replacement and the reappearance of old disks."""

from dataclasses import dataclass, field

from tests.explore.raft_faults.disk import Disk
from tests.explore.raft_faults.world import World


@dataclass
class Loss:
    """One voter whose disk was lost.

    Attributes:
        disks: its former disks, by ID.
        accepted: the IDs of disks whose replacement was acknowledged.
    """

    name: str
    disks: dict[str, Disk] = field(default_factory=dict)
    accepted: set[str] = field(default_factory=set)


class Losses:
    """Loses one disk at a time; the replacement must regain its vote before the next loss."""

    def __init__(self, world: World) -> None:
        self._world, self._random = world, world.random
        self._losses: dict[str, Loss] = {}
        self.waiting: str | None = None  # the voter whose new disk has no vote yet

    def lose(self, name: str) -> None:
        """Kill a voter and give it an empty disk, leaving it down.

        Skipped without a leader, with a single voter, during another voter's replacement, and usually for the leader.
        """
        world = self._world
        leader = world.leader()
        if len(world.names) == 1 or leader is None or self.waiting not in {None, name}:
            return
        if name == leader.name and self._random.random() < 0.7:
            return
        loss = self._losses.setdefault(name, Loss(name))
        disk_id = self._disk_id(name)
        loss.disks[disk_id] = world.swap_in_empty_disk(name)
        self.waiting = name

    def step(self) -> None:
        """Retry the pending disk replacement, as an operator would, until it takes effect."""
        world, name = self._world, self.waiting
        leader = world.leader()
        if name is None or leader is None or name not in world.live:
            return
        if self._has_vote(name):
            self.waiting = None
        elif self._random.random() < 0.1:
            asked = leader.name if self._random.random() < 0.8 else self._random.choice(sorted(world.live))
            self._request_replacement(asked, name)

    def _request_replacement(self, asked: str, name: str) -> None:
        """Ask the voter `asked` to accept the current disk of `name`, unless they are the same voter."""
        disk_id, loss = self._world.live[name].disk_id, self._losses[name]
        if asked != name:
            self._world.replace(asked, name, lambda: loss.accepted.add(disk_id))

    def old_disk(self, name: str | None = None) -> None:
        """Swap one of a voter's old disks back in."""
        choices = [each for each in self._losses.values() if each.disks and each.name != self.waiting]
        if not choices:
            return
        loss = self._losses[name] if name else self._random.choice(choices)
        self._swap_disk(loss, self._random.choice(sorted(loss.disks)))

    def _restore_accepted_disks(self) -> None:
        """Restart each voter that runs on an old disk from its most recently accepted one."""
        disks = max(
            self._world.live.values(), key=lambda each: each.checkpoint.applied_index
        ).checkpoint.configuration.disk_ids()
        for name, loss in self._losses.items():
            if name != self.waiting and disks.get(name) in loss.disks:
                self._swap_disk(loss, disks[name])
                self._world.start(name)
                self._world.connect_all()

    def _swap_disk(self, loss: Loss, disk_id: str) -> None:
        """Kill a voter if it is running, and exchange its disk for a former one."""
        world, name = self._world, loss.name
        if name in world.live:
            world.kill(name)
        loss.disks[self._disk_id(name)] = world.disks[name]
        world.disks[name] = loss.disks.pop(disk_id)

    def _disk_id(self, name: str) -> str:
        return self._world.disks[name].disk_id

    def _has_vote(self, name: str) -> bool:
        """Return whether the leader has accepted a voter's current disk and counts its vote."""
        leader = self._world.leader()
        if leader is None:
            return False
        in_force = leader.checkpoint.configuration.disk_ids().get(name) == self._disk_id(name)
        return in_force and (leader.name == name or name in leader.replica._voter.followers.voting_peers)

    def settle(self, within_s: float) -> bool:
        """Restore the correct disks and finish all replacements. Other faults must already be healed."""
        end_s = self._world.now_s + within_s
        while self._world.now_s < end_s and not all(map(self._has_vote, self._losses)):
            self._restore_accepted_disks()
            self.step()
            self._world.run(0.1)
        return all(map(self._has_vote, self._losses))

    def check(self) -> None:
        """Check that every acknowledged replacement appears in the membership history."""
        leader = self._world.leader()
        assert leader is not None
        self._world.replaced = sum(len(disks) - 1 for disks in leader.checkpoint.configuration.disks.values())
        for name, loss in self._losses.items():
            named = {disk.disk_id for disk in leader.checkpoint.configuration.disks[name]}
            if not loss.accepted <= named:
                self._world.violations.append(f"a disk of {name} was accepted, and nobody knows of it")
