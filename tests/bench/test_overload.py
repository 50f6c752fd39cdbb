"""The overload benchmark's report on its canary: a schedule that should start on time despite the load."""

import math

from bench.scenarios.overload import Result, format_column
from bench.support.canary import read_delays_ms
from bench.support.jobs import Steady


def test_canary_delays_cover_only_complete_lines_due_in_the_window(tmp_path):
    log = tmp_path / "canary"
    log.write_text(  # each line has a run's due time and its start time, in seconds
        "99.0 101.0\n"  # due before the window
        "100.0 100.25\n"
        "102.0 109.5\n"
        "104.0 104.1\n"  # due after the window
        "103.0 1"  # still being written
    )
    assert read_delays_ms(log, range(100, 104)) == [250, 7500]


def test_a_starved_canary_is_reported_instead_of_looking_punctual():
    result = Result(Steady(300, {}), canary_ms=[], recovery_s=math.inf, voter_mib=90, owner_changed=False)
    cells = format_column(result, seconds=40, peak_per_s=1200)
    assert cells["canary runs"] == "0 of 40"
    assert cells["canary delay in ms, p50 / max"] == "inf / inf"
    assert cells["share of the best column"] == "25%"
