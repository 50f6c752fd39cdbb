"""Remembers that the definitions of a `fencepost up` were refused, because nobody watches its output."""

from typing import Final

from fencepost.cluster.http.auth import Principal
from fencepost.models.status.cluster import REPORT_REFUSAL_S

_KEPT_S: Final = 4 * REPORT_REFUSAL_S


class RefusalReports:
    """The latest report of each credential. Its sender repeats it, so a new owner needs no stored copy."""

    def __init__(self) -> None:
        self._reports: dict[str, tuple[str, float]] = {}

    def record(self, principal: Principal, source: str | None, mono_s: float) -> None:
        if source is None:
            self._reports.pop(principal.name, None)
        else:
            self._reports[principal.name] = (source, mono_s)

    def sources(self, reader: Principal, mono_s: float) -> list[str]:
        """Return the sources of the recent reports. They belong to no namespace, so a tenant sees none."""
        if reader.namespaces is not None:
            return []
        return sorted({source for source, at_s in self._reports.values() if mono_s - at_s < _KEPT_S})
