"""Formats a credential's secret as a Kubernetes Secret, for `--secret-manifest`."""

import base64
import json
import re
from argparse import ArgumentTypeError
from typing import Final

from fencepost.config.nearest import quoted
from fencepost.config.secret import Secret

KEY: Final = "secret"
_LABEL: Final = r"[a-z0-9]([-a-z0-9]*[a-z0-9])?"
_MAX_NAME_CHARS: Final = 253


def name_argument(text: str) -> str:
    """Reject a name that Kubernetes would refuse, because by then the secret would be issued and lost."""
    if len(text) > _MAX_NAME_CHARS or re.fullmatch(rf"{_LABEL}(\.{_LABEL})*", text) is None:
        raise ArgumentTypeError(
            f"{quoted(text)} cannot name a Kubernetes Secret; use a lower-case DNS name, such as shop-worker"
        )
    return text


def format_manifest(name: str, secret: Secret) -> str:
    """Return the manifest as JSON, which unlike YAML is invalid if a broken pipe truncates it."""
    value = base64.b64encode(secret.encode().encode()).decode()
    return json.dumps({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "data": {KEY: value}})
