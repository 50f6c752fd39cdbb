"""Scenarios whose results differ between cluster versions 11 and 12. As in `scenarios.py`, they assert nothing.

Release 0.11.0 runs them too, so they use only what it had.
"""

SCENARIOS = {}
"""Each scenario, with the arguments of each of its logs: `{scenario: [(), ...]}`."""
