"""Scenarios whose results differ between cluster versions 12 and 13. As in `scenarios.py`, they assert nothing.

Release 0.12.0 runs them too, so they use only what it had.
"""

SCENARIOS = {}
"""Each scenario, with the arguments of each of its logs: `{scenario: [(), ...]}`."""
