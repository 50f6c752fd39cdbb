"""Runs `fencepost` with certificates that expire in seconds."""

import sys
from datetime import timedelta

from fencepost.main import main
from fencepost.tls import renewal
from fencepost.tls.authority import Authority

LIFETIME_S = 9

assert "lifetime" in Authority.issue.__kwdefaults__
Authority.issue.__kwdefaults__["lifetime"] = timedelta(seconds=LIFETIME_S)
renewal.CHECK_INTERVAL_S = 0.3  # type: ignore[misc] - a year is too long for a test

if __name__ == "__main__":
    sys.exit(main())
