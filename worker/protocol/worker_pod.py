"""The Kubernetes pod in which a worker runs, as opposed to a pod that it launches for a job."""

from typing import Annotated, Self

from msgspec import Meta, Struct

_Part = Annotated[str, Meta(max_length=64, pattern=r"^([a-z0-9][a-z0-9-]*)?$(?!\n)")]
"""Needs no quoting in the commands that are printed with it."""


class WorkerPod(Struct, frozen=True):
    """The pod and container in which a worker runs.

    Attributes:
        namespace: the Kubernetes namespace; empty if the worker cannot find it.
        name: the pod's host name, which by default is its name; empty on the host's network.
        uid: identifies the pod on its node, even after the pod object is deleted.
    """

    namespace: _Part
    name: _Part
    uid: _Part
    container: _Part

    @property
    def label(self) -> str:
        """What messages call the pod."""
        name = self.name or self.uid
        return f"{self.namespace}/{name}" if self.namespace else name

    def encoded(self) -> str:
        """Return the form that attempts store."""
        return f"{self.namespace}/{self.name}/{self.uid}/{self.container}"

    @classmethod
    def decode(cls, stored: str) -> Self:
        return cls(*stored.split("/"))
