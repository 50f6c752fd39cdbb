"""The records of `step_probe`."""

from typing import NamedTuple, Self


class Stall(NamedTuple):
    """One iteration of a voter's event loop.

    Attributes:
        wall_ms: it includes waits for the disk and for a core.
        step: the functions that took most CPU time, and those that waited longest if it mostly waited.
            Empty if it was too short for a sample.
    """

    cpu_ms: int = 0
    wall_ms: int = 0
    step: str = ""

    @classmethod
    def parse(cls, line: str) -> Self:
        """Read a `line`."""
        cpu_ms, wall_ms, step = line.split(" ", 2)
        return cls(int(cpu_ms), int(wall_ms), step)

    @property
    def line(self) -> str:
        return f"{self.cpu_ms} {self.wall_ms} {self.step}"

    def __str__(self) -> str:
        return f"{self.cpu_ms:,} ms of CPU time in {self.wall_ms:,} ms: {self.step or 'not sampled'}"
