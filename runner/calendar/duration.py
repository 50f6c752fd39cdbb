"""The former location of `fencepost.duration`."""

from fencepost.duration import MS_PER, BadDuration, format_duration, parse_duration_ms

__all__ = ["MS_PER", "BadDuration", "format_duration", "parse_duration_ms"]
