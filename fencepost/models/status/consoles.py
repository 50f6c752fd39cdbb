"""The consoles in a status response."""

from msgspec import Struct


class ConsoleForm(Struct, frozen=True):
    """A console that should serve applications, as the responding voter last found it.

    Attributes:
        voter: the first voter on the console's host.
        uses_cluster_ca: its certificate is from the cluster's own CA, so a client must trust `ca` from `GET /v1/status`.
        is_serving: null until it has been checked.
        problem: why it is not serving.
        certificate_days: days until its certificate expires; null if none was received.
        is_expiring: its certificate should have been renewed by now.
    """

    voter: str
    url: str
    uses_cluster_ca: bool = False
    is_serving: bool | None = None
    problem: str | None = None
    certificate_days: int | None = None
    is_expiring: bool = False
