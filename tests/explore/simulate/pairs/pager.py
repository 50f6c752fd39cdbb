"""The receiver of a rule with `on = ["condition"]`. It imports no product code.

Like PagerDuty, it wakes nobody for a trigger whose key is already open.
"""

import re
from typing import NamedTuple

from tests.explore.simulate.pairs.oracle import CHECK, DEPENDANT, SCHEDULE, TASK, work_of

NAMESPACE = "ops"
RULE = {
    "namespace": "*",
    "name": "on-call",
    "on": ["condition"],
    "body": "pagerduty",
    "routing_key": {"secret": "key"},
    "endpoint": f"{NAMESPACE}/pagerduty",
}
PAGE_WITHIN_S = 240 + 900
"""The delay of a page, and the longest wait between two pages about one subject."""
REVIEW_S = 900
"""More for an attested run, while the attester finds out whether its work was done."""


def write_routing_key(secrets):
    path = secrets / NAMESPACE / RULE["routing_key"]["secret"]
    path.parent.mkdir(parents=True)
    path.touch(mode=0o600)
    path.write_text("0" * 32)


def subject_of(work, row):
    """Return how the name of a work's schedule, task or endpoint begins."""
    name = work.partition(" ")[0]
    return (row["endpoint"] or TASK) if name.startswith("job:") else name


class Page(NamedTuple):
    key: str
    text: str
    sent_s: float

    def is_about(self, condition, *names):
        """Return whether it is for this condition, and names a schedule or task that begins with one of `names`."""
        return condition in self.key and any(re.search(rf"[/ :]{name}", self.text) for name in names)


class Pager:
    """Collects pages.

    Attributes:
        open: the pages of the open alerts, by key.
    """

    def __init__(self, mono_s):
        self._mono_s, self.open, self.pages = mono_s, {}, []
        self._abandoned = set()

    def restored(self):
        """Leave the open alerts unresolved. Each holds its key, but covers no work unless the cluster renews it."""
        self._abandoned.update(self.open)
        self.open.clear()

    def received(self, body):
        key = body["dedup_key"]
        if body["event_action"] == "resolve":
            self.open.pop(key, None)
            self._abandoned.discard(key)
            return
        text = body["payload"]["custom_details"]["text"]
        if "Still open" in text:
            self._abandoned.discard(key)
        if key not in self.open and key not in self._abandoned:
            self.open[key] = Page(key, text, self._mono_s())
            self.pages.append(self.open[key])

    def covers(self, row, since_s):
        """Return whether an open alert names an outstanding row or its cause, and paged no earlier than `since_s`."""
        name = subject_of(work_of(row), row)
        for page in self.open.values():
            if page.is_about("/late/", name):  # its incident continues
                return True
            if page.is_about("outstanding", name) and page.sent_s >= since_s:
                return True
            is_waiting = name == DEPENDANT and row["reason"] == "not_succeeded"
            if is_waiting and page.is_about("outstanding", SCHEDULE) and page.sent_s >= since_s:
                return True
            # The upstream or the host may have paged before this occurrence joined its incident.
            if is_waiting and page.is_about("/late/", SCHEDULE):
                return True
            if (is_waiting or row["state"] in {"Unknown", "Cancelling"}) and "unresolved" in page.key:
                return True
        return False

    def covers_late(self, work, row):
        """Return whether an open critical alert names work that is past its limit, its upstream, or what holds it up."""
        name = subject_of(work, row)
        names = (name, SCHEDULE, CHECK) if name == DEPENDANT and row is None else (name,)
        holds_up = ("unresolved", "past_timeout", "stranded")
        return any(
            page.is_about("/late/", *names) or any(each in page.key for each in holds_up) for page in self.open.values()
        )

    def covers_pause(self):
        return any(page.is_about("pause_overdue", SCHEDULE) for page in self.open.values())
