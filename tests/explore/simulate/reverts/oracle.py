"""What must follow a revert of the voters, and must not follow anything else. Imports no product code."""

from collections import Counter

PERMIT_TO_LAUNCH_S = 0.5


class Oracle:
    """Judges launches and alarms by what the plan did.

    Attributes:
        is_reverted: this generation has been reverted.
        witnesses: the workers whose launches the revert has erased.
    """

    def __init__(self, now_s, report):
        self._now_s, self._report = now_s, report
        self.counts, self._launches, self._reruns = Counter(), [], Counter()
        self._snapshot = 0
        self.restored()

    def launches(self):
        return self._launches

    def launched(self, job, worker):
        self._launches.append((job, worker))
        if self._launches.count((job, worker)) > 1 + self._reruns[job]:
            self._report(f"rollback: {worker} runs job {job} again, although its ledger has it")
        if self._now_s() > self._halted_s + PERMIT_TO_LAUNCH_S:
            self._report(f"rollback: job {job} starts in a halted cluster")

    def reran(self, job):
        self._reruns[job] += 1
        self.counts["reruns"] += 1

    def took_snapshot(self):
        self._snapshot = len(self._launches)

    def reverted(self):
        self.is_reverted, self._reverted = True, len(self._launches)
        self.witnesses = {worker for _, worker in self._launches[self._snapshot :]}

    def restored(self):
        self.is_reverted, self.witnesses, self._halted_s = False, set(), float("inf")

    def check_alarms(self, halted_s, stopped, may_halt):
        """Check the time of a halt, if any, and the workers that the cluster or their own ledgers have stopped."""
        if (halted_s is not None or stopped) and not self.is_reverted:
            self._report(f"false alarm: halted at {halted_s}, stopped {sorted(stopped)}")
        if halted_s is not None and not may_halt:
            self._report("false alarm: unauthenticated evidence of a restricted worker halts the cluster")
        if halted_s is not None:
            self._halted_s = halted_s

    def check_detection(self, is_halted, reported, *, is_signed, unrestricted):
        """Require an alarm for erased launches, unless new permits have caught up with unsigned tokens."""
        if not self.witnesses or not (is_signed or len(self._launches) == self._reverted):
            return
        must_halt = is_signed or self.witnesses & unrestricted
        if not is_halted and (must_halt or not self.witnesses <= reported):
            self._report(f"rollback: undetected, although {sorted(self.witnesses)} launched work since the snapshot")
        self.counts["halts" if is_halted else "stopped workers"] += 1
