"""A voter's view of the leader, which the test changes."""

from dataclasses import replace

from fencepost.cluster.ports import PeerStatus, Status


class FollowerView:
    """node2, which follows node1 in term 1."""

    def __init__(self):
        voters = tuple(PeerStatus(f"node{n}", True, 1) for n in (1, 2, 3))
        self._status = Status("node2", "follower", 1, "node1", 1, 1, 1, "", voters)
        self._callbacks = []

    def status(self):
        return self._status

    def on_leader_change(self, callback):
        self._callbacks.append(callback)

    def change(self, **fields):
        self._status = replace(self._status, **fields)
        for callback in self._callbacks:
            callback()
