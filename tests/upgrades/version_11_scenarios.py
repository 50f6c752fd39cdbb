"""Scenarios whose results differ between cluster versions 10 and 11. As in `scenarios.py`, they assert nothing.

Release 0.10.0 runs them too, so they use only what it had.
"""

SCENARIOS = {}
