import math

from bench.scenarios.overload import Result, format_column
from bench.support.canary import read_delays_ms
from bench.support.jobs import Steady


def test_canary_delays_cover_only_complete_lines_due_in_the_window(tmp_path):
    log = tmp_path / "canary"
    log.write_text("99.0 101.0\n100.0 100.25\n102.0 109.5\n104.0 104.1\n103.0 1")
    assert read_delays_ms(log, range(100, 104)) == [250, 7500]


def test_a_starved_canary_is_reported_instead_of_looking_punctual():
    cells = format_column(Result(Steady(300, {}), [], math.inf, 90, owner_changed=False), 40, peak_per_s=1200)
    assert cells["canary runs"] == "0 of 40"
    assert cells["canary delay in ms, p50 / max"] == "inf / inf"
    assert cells["share of the best column"] == "25%"
