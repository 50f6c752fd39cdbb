"""The TLS context of every outgoing connection that has no CA of its own configured."""

import ssl
from functools import cache


@cache
def system_context() -> ssl.SSLContext:
    """Return the shared context that verifies a server's chain and host name against the system's CAs.

    `SSL_CERT_FILE` and `SSL_CERT_DIR` are read on the first call.
    """
    context = ssl.create_default_context()
    # Strict mode requires extensions, such as key usage, that `openssl req -x509` omits from a private CA.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.set_alpn_protocols(["http/1.1"])
    return context
