"""A worker's memory, CPU and watches while it follows many running pods.

The API server and the stand-in kubelet are test fixtures, so the measurement is a separate program among the tests.
"""

import signal
import subprocess
import sys
from pathlib import Path
from typing import Final

from bench.support.processes import ENVIRON, ROOT, Failed

PROGRAM: Final = (sys.executable, "-m", "tests.explore.pod_load")


def run(folder: Path, count: int, seconds: int) -> None:
    """Run the measurement, which prints its results. Raises `Failed` if it fails or misses a target."""
    argv, environ = [*PROGRAM, str(count), str(seconds)], {**ENVIRON, "TMPDIR": str(folder)}
    # In its own session, it is interrupted only once, and so can finish cleaning up.
    with subprocess.Popen(argv, cwd=ROOT, env=environ, start_new_session=True) as process:
        try:
            code = process.wait()
        finally:
            process.send_signal(signal.SIGTERM)
            process.wait()
    if code:
        raise Failed(f"the pods scenario exited with code {code}")
