"""Checks the limits of groups and rates, by true time. It imports no product code and reads no tables."""

from collections import Counter, defaultdict

from tests import promises

ROUNDING_S = 0.005


class Oracle:
    """Compares the permits and the running work of one pool with its definition.

    Attributes:
        groups: by run ID, the group that was requested, or None.
        rate: the count and the window in seconds, or None. Likewise `group_rate`.
    """

    def __init__(self, true_s, report):
        self.counts, self.groups = Counter(), {}
        self.rate = self.group_limit = self.group_rate = None
        self._true_s, self._report = true_s, report
        self._executions, self._permits_s = [], defaultdict(list)

    def launches(self):
        return self._executions

    def permitted(self, run_id):
        self._check_rate("the pool", self.rate)
        if (group := self.groups[run_id]) is not None:
            self._check_rate(f"group {group}", self.group_rate)

    def _check_rate(self, subject, rate):
        if rate is None:
            return
        (allowed, window_s), now_s = rate, self._true_s()
        self._permits_s[subject].append(now_s)
        permits = sum(at_s > now_s - window_s + ROUNDING_S for at_s in self._permits_s[subject])
        self.counts["full windows"] += permits == allowed
        self._report_all(subject, promises.check_rate(permits, allowed))

    def launched(self, execution):
        self._executions.append(execution)
        if (group := self.groups[execution.run_id]) is not None and self.group_limit is not None:
            running = sum(not each.end and self.groups[each.run_id] == group for each in self._executions)
            self.counts["full groups"] += running == self.group_limit
            self._report_all(f"group {group}", promises.check_group_limit(running, self.group_limit))

    def ended(self, execution):
        pass

    def _report_all(self, subject, violations):
        for violation in violations:
            self._report(f"{violation}, in {subject}")
