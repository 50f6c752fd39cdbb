"""Checks that a backlog or a bad delivery holds up no other work. It imports no product code and reads no tables."""

from collections import Counter

from tests import promises

NOTIFIED_WITHIN_S = 45  # events are batched for 30 s
DELIVERED_WITHIN_S = 10  # less than a circuit breaker's pause


class Oracle:
    """Compares launches with the times at which work became due.

    Attributes:
        slots: of all workers together.
    """

    def __init__(self, now_s, report):
        self.counts, self.slots = Counter(), 0
        self._now_s, self._report = now_s, report
        self._executions = []
        self._events = {}  # by run ID, when an event that has not been notified happened
        self._deliveries = {}  # by token, when a valid delivery that has not arrived was submitted

    def launches(self):
        return self._executions

    def event_happened(self, run_id, at_s):
        self._events[run_id] = at_s

    def delivery_submitted(self, token):
        self._deliveries[token] = self._now_s()

    def launched(self, execution):
        self.check_waiting()
        if execution.token is None:
            self.counts["events notified"] += execution.body["count"]
            for event in execution.body["events"]:
                self._events.pop(event.get("run_id"), None)
        elif self._deliveries.pop(execution.token, None) is not None:
            self.counts["valid deliveries"] += 1
        self._executions.append(execution)

    def ended(self, execution):
        """A run whose worker died is Unknown as soon as the worker is back."""
        if execution.end == "killed" and execution.body is None:
            self.event_happened(execution.run_id, execution.ended_s)

    def check_waiting(self):
        """Report notifications and valid deliveries that are overdue."""
        now_s = self._now_s()
        for at_s in self._events.values():
            self._report_all(promises.check_notification_delay(now_s - at_s, NOTIFIED_WITHIN_S))
        for at_s in self._deliveries.values():
            self._report_all(promises.check_delivery_delay(now_s - at_s, DELIVERED_WITHIN_S))

    def check_turns(self, runs):
        """Count the jobs that launched while each scheduled run waited, given its ID and due time."""
        started_s = {each.run_id: each.started_s for each in self._executions}
        jobs = [each for each in self._executions if each.body is None and each.run_id not in runs]
        for run_id, due_s in runs.items():
            overtaken_by = sum(due_s <= each.started_s < started_s.get(run_id, self._now_s()) for each in jobs)
            self.counts["scheduled runs beside a batch"] += any(abs(each.started_s - due_s) < 2 for each in jobs)
            self._report_all(promises.check_turn(overtaken_by, self.slots))

    def _report_all(self, violations):
        for violation in violations:
            self._report(violation)
