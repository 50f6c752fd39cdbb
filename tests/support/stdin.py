"""Drives a real runner through standard input: one command per line in, one JSON object per line out."""

import json
import subprocess
from typing import Any

from tests.support.processes import ENVIRON, FENCEPOST, Cluster


class StdinRunner:
    """A voter process with piped standard input and output. It logs to the usual cluster log file."""

    def __init__(self, cluster: Cluster, name: str) -> None:
        with cluster.log(name).open("ab") as log:
            self.process = subprocess.Popen(
                [*FENCEPOST, "runner", "--config", str(cluster.dir / f"{name}.toml")],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                cwd=cluster.folder,
                env=ENVIRON,
                start_new_session=True,
            )
        cluster.processes[name] = self.process
        assert self.process.stdin is not None
        assert self.process.stdout is not None
        self.input, self.output = self.process.stdin, self.process.stdout

    def write(self, raw: bytes) -> None:
        self.input.write(raw)
        self.input.flush()

    def answer(self) -> dict[str, Any]:
        """Block for the next output line and return it parsed."""
        return json.loads(self.output.readline())

    def ask(self, line: str) -> dict[str, Any]:
        """Send a command line and return the parsed response."""
        self.write(line.encode() + b"\n")
        return self.answer()

    def close(self) -> None:
        """Close both pipes without waiting for the process."""
        self.input.close()
        self.output.close()
