"""The links in a voter's configuration: `log_url`, a template for an external log system, and `console_url`."""

import re
from datetime import datetime
from typing import Final
from urllib.parse import quote

from fencepost.models.runs import ShowForm

PLACEHOLDERS: Final = ("namespace", "schedule", "run_id", "from_ms", "to_ms")
_PLACEHOLDER: Final = re.compile(r"\{(\w+)\}")
_MAX_CONSOLE_CHARS: Final = 200
_MARGIN_MS: Final = 3_600_000  # for clock skew, and for lines that reach the log system late


def check_log_url(template: str) -> None:
    """Raise ValueError, without quoting the URL, unless it is HTTP(S) with no credentials or unknown placeholders."""
    if not template.isprintable() or re.fullmatch(r"https?://[^/?#@\s]+([/?#]\S*)?", template) is None:
        raise ValueError("expected an http:// or https:// URL without spaces or credentials")
    for name in _PLACEHOLDER.findall(template):
        if name not in PLACEHOLDERS:
            raise ValueError(f"unknown placeholder {{{name}}}; use {', '.join(f'{{{each}}}' for each in PLACEHOLDERS)}")


def check_console_url(url: str) -> None:
    """Raise ValueError, without quoting the URL, unless a console page's path can be appended to it."""
    if len(url) > _MAX_CONSOLE_CHARS or not re.fullmatch(r"https?://[\w.:\[\]-]+(/[\w.~%/-]*)?", url, re.ASCII):
        raise ValueError(
            "expected a URL such as https://fencepost.example.org, without credentials or a query,"
            f" of at most {_MAX_CONSOLE_CHARS} characters"
        )


def render_log_url(template: str, run: ShowForm, now_ms: int) -> str:
    """Fill a checked template with the run's URL-encoded identity and its time range, widened by a margin."""
    from_ms = _unix_ms(run.created_at) - _MARGIN_MS
    to_ms = (now_ms if run.ended_at is None else _unix_ms(run.ended_at)) + _MARGIN_MS
    values = dict(zip(PLACEHOLDERS, (run.namespace, run.schedule, run.run_id, from_ms, to_ms), strict=True))
    return _PLACEHOLDER.sub(lambda match: quote(str(values[match[1]]), safe=""), template)


def _unix_ms(timestamp: str) -> int:
    """Parse an ISO 8601 timestamp to Unix milliseconds."""
    return round(datetime.fromisoformat(timestamp).timestamp() * 1000)
