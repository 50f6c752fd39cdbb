"""Overlaps the tests that wait for real processes with those that compute.

All are in one queue, with the slowest of each kind at its own end. Two pytest processes take the tests that compute,
and the many others take those that wait.
"""

from collections import Counter
from functools import cache

from xdist.scheduler import LoadScopeScheduling

from tests.support.tiers import file_of, starts_processes

COMPUTING_PROCESSES = 2
SINGLE_PROCESS = ("tests/deploy/", "tests/worker/pods/")  # they share build/ and dist/, or an API server


def in_queue_order(items, durations):
    """Return the tests that start processes, slowest file first, and then the others, slowest file last."""
    file_s = Counter()
    for function, duration in durations.items():
        file_s[file_of(function)] += duration.cpu_s

    def position(item):
        cpu_s = file_s[file_of(item.nodeid)]
        return (0, -cpu_s) if starts_processes({marker.name for marker in item.iter_markers()}) else (1, cpu_s)

    return sorted(items, key=position)


@cache
def has_module_fixture(path):
    return b'scope="module"' in path.read_bytes()


class TwoEndedQueue(LoadScopeScheduling):
    """Also keeps the tests that share a fixture or a directory in one process."""

    def __init__(self, config, log):
        super().__init__(config, log)
        config.option.loadscopereorder = False

    def _split_scope(self, nodeid):
        path = file_of(nodeid)
        own = path if has_module_fixture(self.config.rootpath / path) else nodeid
        return next(filter(nodeid.startswith, SINGLE_PROCESS), own)

    def _assign_work_unit(self, node):
        if node in self.nodes[1 : 1 + COMPUTING_PROCESSES]:
            self.workqueue.move_to_end(next(reversed(self.workqueue)), last=False)
        super()._assign_work_unit(node)

    def _reschedule(self, node):
        """Forget the finished groups first, because the base class counts through all of them after each test."""
        assigned = self.assigned_work[node]
        for scope in [scope for scope, tests in assigned.items() if all(tests.values())]:
            del assigned[scope]
        super()._reschedule(node)
