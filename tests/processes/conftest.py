"""Enables pytest's assertion rewriting in the crash scenario modules."""

import pytest

pytest.register_assert_rewrite(
    "tests.processes.crash_rows.cancel_stories",
    "tests.processes.crash_rows.delivery_stories",
    "tests.processes.crash_rows.crash_worker",
    "tests.processes.crash_rows.owner_stories",
    "tests.processes.crash_rows.worker_stories",
)
