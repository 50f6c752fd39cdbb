"""Moved to `worker.protocol.slots`."""

from fencepost.worker.protocol.slots import *  # noqa: F403
