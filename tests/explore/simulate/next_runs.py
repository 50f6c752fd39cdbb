"""Holds an apply to the next runs that it printed. It imports no product code."""

from datetime import timedelta

ON_TIME = timedelta(minutes=1)
"""A later launch was requested, or had to wait."""


class NextRuns:
    """Compares the scheduled launches of one schedule with the latest announcement. Times are aware datetimes."""

    def __init__(self, now, report, counts):
        self._now, self._report, self._counts = now, report, counts
        self._since, self._times, self._launched = None, (), set()
        self.requested = set()  # the times of the runs that a person has asked for, which can be in the future

    def announced(self, times):
        """Record the runs that an apply printed. They replace the earlier ones."""
        self.expire()
        self._since, self._times = self._now(), tuple(times)

    def launched(self, at):
        if at in self.requested and at not in self._times:
            return
        if at in self._times:
            self._counts["printed runs that launched"] += at not in self._launched
            self._launched.add(at)
        elif self._times and self._since < at < self._times[-1] and self._now() - at < ON_TIME:
            self._report(f"a run launched that the apply did not print: {at}, not {', '.join(map(str, self._times))}")

    def expire(self):
        """End the announcement, because of another edit or a fault. Each of its times that has passed has launched."""
        for at in self._times:
            if self._since < at < self._now() and at not in self._launched:
                self._report(f"a run that the apply printed did not launch: {at}")
        self.withdraw()

    def withdraw(self):
        """End the announcement, without requiring its runs."""
        self._times, self._launched = (), set()
