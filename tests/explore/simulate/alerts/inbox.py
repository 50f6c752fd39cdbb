"""Checks the lines that a person reads in a chat or a mailbox (invariants 17 and 25). It imports no product code."""

import re
from dataclasses import dataclass, field

from tests.explore.simulate.alerts.oracle import PAGE_WITHIN_S, Alert, Problem

_PAGE = re.compile(r"(Critical|Warning): ")
_ENDING = re.compile(r"(?:Resolved|Paused|Removed|Expired|Stopped|Superseded): \w+ \((.*?)\)")
_FAILURE = re.compile(r"(\S+) failed \(.*: run scheduled for")


def _words(text):
    return set(re.findall(r"[\w*#]+", text))


@dataclass
class Inbox:
    scope: str
    body: str
    kinds: tuple[str, ...]
    pages: list[Alert] = field(default_factory=list)
    endings: list[str] = field(default_factory=list)
    failures: list[tuple[str, float]] = field(default_factory=list)
    address: str | None = None
    moved_s: float = 0
    pages_since_move: list[Alert] = field(default_factory=list)

    def moved(self, address, now_s):
        self.address, self.moved_s, self.pages_since_move = address, now_s, []

    def received(self, lines, now_s, address):
        for line in lines:
            if _PAGE.match(line):
                self.pages.append(Alert(line, now_s))
                if address == self.address:
                    self.pages_since_move.append(Alert(line, now_s))
            elif ending := _ENDING.match(line):
                self.endings.append(ending[1])
            elif failure := _FAILURE.search(line):
                self.failures.append((failure[1], now_s))

    def check(self, oracle, works, report):
        """`works` has the plan's name for each schedule and job."""
        rule = f"{self.body} for {self.scope} on {', '.join(self.kinds)}"
        oracle.check_pages(self.scope, self.pages, rule)
        if self.address is not None:
            oracle.check_pages(self.scope, self.pages_since_move, f"{rule}, at its new address", self.moved_s)
        for names in self.endings:
            named = _words(re.sub(r" and \d+ more|; run\b", "", names))
            if not any(named <= _words(page.text) for page in self.pages):
                report(f"invariant 25: an ending names what no page did: {names}, rule {rule}")
        if "failed" not in self.kinds:
            return
        for work, failed_s in oracle.first_failures.items():
            due_s = oracle.deadline_s(Problem(work, set(), "failed", failed_s, failed_s + PAGE_WITHIN_S))
            is_named = any(works[name] == work and at_s <= due_s for name, at_s in self.failures)
            if self.scope in {"*", work.partition("/")[0]} and not is_named:
                report(f"invariant 17: no notification names a failure: {work}, rule {rule}")
