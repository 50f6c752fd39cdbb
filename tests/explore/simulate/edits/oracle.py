"""Checks which definition each run launches with. It imports no product code and reads no tables."""

from collections import Counter

FIRST_TRIGGER = 1_000
"""A launch's token is the number of its definition, or from here on the parameter value of its trigger."""


def _started_nothing(attempt):
    was_fenced = attempt["state"] == "NotLaunched" and not attempt["token"]
    return was_fenced or attempt["reason"] in {"not_consumed", "not_started"}


class Oracle:
    def __init__(self, now_s, report):
        self.counts, self._now_s, self._report = Counter(), now_s, report
        self._launches, self._triggers, self._applied_s = {}, {}, {}

    def launches(self):
        return [each for launches in self._launches.values() for each in launches]

    def applied(self, token):
        self._applied_s[token] = self._now_s()

    def triggered(self, run_id, token):
        self._triggers[run_id] = token

    def launched(self, execution):
        run_id, token = execution.run_id, execution.token
        earlier = self._launches.setdefault(run_id, [])
        if any(each.completed or not each.end for each in earlier):
            self._report(f"{run_id} was launched again")
        if earlier and (earlier[0].token, earlier[0].key) != (token, execution.key):
            self._report(f"{run_id} changed its call after a launch")
        if self._triggers.get(run_id, min(token, FIRST_TRIGGER - 1)) != token:
            self._report(f"{run_id} got the parameter value {token}")
        earlier.append(execution)

    def ended(self, execution):
        pass

    def check_run(self, run, due_s, *, is_blocked):
        """Check a run from before the last apply, which the workers have fitted for long enough."""
        launches = self._launches.get(run["run_id"], ())
        may_have_started = launches or not all(map(_started_nothing, run["attempts"]))
        if run["state"] == "Pending" and not may_have_started and not is_blocked:
            self._report(f"{run['run_id']} is stranded with an earlier definition")
        if launches and self._applied_s.get(launches[0].token, 0) > due_s + 1:
            self.counts["occurrences that followed an edit"] += 1
        if launches and run["run_id"] in self._triggers:
            self.counts["launched triggers"] += 1

    def has_launched(self, run_id):
        return run_id in self._launches
