"""The retry page's idempotent refund, with a notification rule that would report any trouble."""

import shutil

from tests.support import mock_bank
from tests.support.examples import write_python_examples

RETRY_PAGE = "docs/jobs/retries-and-timeouts.md"
SCHEDULES = """
[[endpoint]]
namespace = "ops"
name = "pager"
url = "{url}"
sign_with = []

[[notify]]
namespace = "*"
name = "on-call"
on = ["condition", "failed", "unknown", "missed", "overdue", "stranded"]
endpoint = "ops/pager"

[[schedule]]
namespace = "shop"
name = "refund"
manual = true
required = true
call = {{ task = "billing.refund", args = {{ order = 42 }} }}
"""


def write_application(folder, fault, pager_url):
    """Write the page's `payments.py`, its bank and `schedules.toml`."""
    write_bank(folder, fault)
    write_python_examples(RETRY_PAGE, folder)
    (folder / "schedules.toml").write_text(SCHEDULES.format(url=pager_url))


def write_bank(folder, fault):
    (folder / "shop").mkdir(exist_ok=True)
    shutil.copy(mock_bank.__file__, folder / "shop/bank.py")
    (folder / "fault").write_text(fault)


def assert_nobody_is_needed(query):
    """Check that no page was created or is about to be. `query` returns the JSON output of a command.

    A notification is a run of its rule, so one that has not been delivered yet is listed too.
    """
    assert query("runs", "--schedule", "ops/on-call") == []
    assert query("unknown") == []
    assert query("runs", "--outstanding") == []
    assert query("status")["conditions"] == []  # includes those whose delay has not passed
