"""Checks that a worker's ledger belongs to this cluster and restore generation."""

from typing import Protocol

from fencepost.runner.checkpoint.records import Head


class LineageRefused(Exception):
    """The worker's ledger belongs to another cluster, or to a later generation than this owner's. Nothing was done."""


class WorkerMessage(Protocol):
    """The lineage fields that every worker message carries."""

    @property
    def cluster_id(self) -> str:
        """The cluster that this ledger first contacted; empty until then."""
        ...

    @property
    def generation(self) -> int:
        """The highest generation that the worker has seen; initially 0."""
        ...


def check_lineage(head: Head, message: WorkerMessage) -> None:
    """Raise `LineageRefused` if the worker's ledger is from another cluster or a later generation.

    An owner of an earlier generation is running on old data that was never declared restored. Its permits could
    contradict the later generation's decisions.
    """
    if message.cluster_id not in {"", head.cluster_id}:
        raise LineageRefused(
            f"this worker's ledger belongs to cluster {message.cluster_id}, and this is cluster {head.cluster_id}:"
            " configure its own cluster's admission URLs, or a separate data directory for this cluster"
        )
    if message.generation > head.generation:
        raise LineageRefused(
            f"this worker has seen generation {message.generation} of the cluster, but this owner is at"
            f" generation {head.generation} and is running on outdated data; stop its voters, and restore the newest backup"
            f" with --generation {message.generation + 1}"
        )
