"""Scenarios whose results differ between cluster versions 9 and 10. As in `scenarios.py`, they assert nothing.

Release 0.9.0 runs them too, so they use only what it had.
"""

SCENARIOS = {}
