"""Runs `fencepost` as on a slow host: `python -m tests.support.slow_apply SECONDS ARGUMENT...`.

Each large command blocks its voter for that long, or for as long as it really takes if that is longer.
"""

import sys
import time

from fencepost.main import main
from fencepost.runner.checkpoint.apply.machine import Checkpoint
from fencepost.runner.owner.long_work import LONG_BYTES


def _lasting(apply, seconds):
    def apply_slowly(machine, db, command):
        until_s = time.monotonic() + (seconds if len(command) >= LONG_BYTES else 0)
        result = apply(machine, db, command)
        time.sleep(max(0, until_s - time.monotonic()))
        return result

    return apply_slowly


if __name__ == "__main__":
    Checkpoint.apply = _lasting(Checkpoint.apply, float(sys.argv.pop(1)))
    sys.exit(main())
