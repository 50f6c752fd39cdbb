"""Runs `fencepost` as on a slow host: `python -m tests.support.slow_apply SECONDS ARGUMENT...`.

Each apply blocks its voter for that long, or for as long as it really takes if that is longer.
"""

import sys
import time

from fencepost.main import main
from fencepost.runner.checkpoint.apply.schedules import write_schedules


def _lasting(put_schedules, seconds):
    def put_slowly(*arguments):
        until_s = time.monotonic() + seconds
        outcomes = put_schedules(*arguments)
        time.sleep(max(0, until_s - time.monotonic()))
        return outcomes

    return put_slowly


if __name__ == "__main__":
    write_schedules.put_schedules = _lasting(write_schedules.put_schedules, float(sys.argv.pop(1)))
    sys.exit(main())
