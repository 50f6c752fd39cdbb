"""Changes this process's local time zone."""

import os
import time
from contextlib import contextmanager
from unittest.mock import patch


@contextmanager
def local_time_zone(name):
    """Make `name` the local zone. Setting `TZ` is not enough, because the C library reads it again only in `tzset`."""
    try:
        with patch.dict(os.environ, TZ=name):
            time.tzset()
            yield
    finally:
        time.tzset()
