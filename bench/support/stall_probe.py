"""Like `probed_runner`, but in wall-clock time, which includes waiting for the disk. It needs a quiet host.

Usage: `python -m bench.support.stall_probe FILE ARGUMENT...`.
"""

import sys
import time

from bench.support.probed_runner import run_probed

if __name__ == "__main__":
    sys.exit(run_probed(time.perf_counter))
