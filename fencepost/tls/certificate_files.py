"""A server certificate that another program renews, such as a voter, certbot or cert-manager."""

import ssl
from pathlib import Path
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from structlog.typing import FilteringBoundLogger

RELOAD_INTERVAL_S: Final = 5.0


class CertificateFiles:
    """Serves the latest valid contents of a certificate file and its key file.

    Attributes:
        context: for the listener. It hands each handshake to a context of the latest files, because loading into a
            context that is in use keeps a certificate of another key type, and loses the old key if it fails.
    """

    def __init__(self, certificate: Path, key: Path) -> None:
        """Load the files. Raises OSError, which includes `ssl.SSLError`."""
        self._paths = certificate, key
        self._loaded, self._last_failure = self._read(), ""
        self.context = self._latest = self._load()
        self.context.sni_callback = self._use_latest  # also called for a client that sends no name

    @property
    def names(self) -> frozenset[str]:
        """The host names in the certificate that is being served."""
        from fencepost.tls.authority import dns_names  # noqa: PLC0415 - slow to load, and only for TLS

        return dns_names(self._loaded[0])

    def reload(self, log: FilteringBoundLogger) -> None:
        """Use the files for new connections if they have changed. If they are invalid, keep the old ones and log once."""
        try:
            if (contents := self._read()) != self._loaded:
                self._latest, self._loaded = self._load(), contents
                log.info("certificate reloaded", file=str(self._paths[0]))
            self._last_failure = ""
        except OSError as error:
            if (why := error.strerror or str(error)) != self._last_failure:
                self._last_failure = why
                todo = "the previous certificate stays in use; check that both files are readable and belong together"
                log.warning("certificate not reloaded", file=str(self._paths[0]), why=why, todo=todo)

    def _read(self) -> list[bytes]:
        return [path.read_bytes() for path in self._paths]

    def _load(self) -> ssl.SSLContext:
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        context.load_cert_chain(*self._paths, password="")  # never prompt
        return context

    def _use_latest(self, connection: ssl.SSLSocket | ssl.SSLObject, _name: str | None, _context: object) -> None:
        connection.context = self._latest
