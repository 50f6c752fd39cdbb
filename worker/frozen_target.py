"""Moved to `worker.protocol.frozen_target`."""

from fencepost.worker.protocol.frozen_target import *  # noqa: F403
