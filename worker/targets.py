"""Moved to `worker.protocol.targets`."""

from fencepost.worker.protocol.targets import *  # noqa: F403
