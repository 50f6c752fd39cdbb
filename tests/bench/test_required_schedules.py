"""The verdicts of the benchmark with a required schedule for each customer."""

import math
import sqlite3
from contextlib import closing

import pytest

from bench.scenarios.required_schedules import DUE, TAKEOVER, check_growth, check_targets, first_page_s
from bench.scenarios.retained import CheckpointDriver
from bench.support import customers
from bench.support.canary import first_occurrence_s
from bench.support.phases import Phase
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.tables.schema import TABLES
from fencepost.runner.planning.due_schedules import next_fire_time_of
from tests.support.required import COMMAND, Site


def missed(checks):
    return [each.title for each in checks if each.cells()[-1] == "NO"]


@pytest.mark.parametrize(
    ("figures", "title"),
    [
        ({"elections": 1}, "Elections"),
        ({"owner_stall_ms": 151}, "Longest stall"),
        ({"follower_stall_ms": 151}, "Longest stall"),
        ({"canary_skips": 1}, "Skips"),
        ({"page_s": 61}, "From the first failure"),
        ({"page_s": math.inf}, "From the first failure"),
        ({"idle_share": 0.11}, "CPU while nothing changes"),
        ({"view_ms": {"status": 1_001}}, "Slowest `status`"),
        ({"view_ms": {"/metrics": math.inf}}, "Views"),
    ],
)
def test_one_bad_figure_in_one_phase_misses_its_target(figures, title):
    good = Phase("healthy", owner_stall_ms=150, idle_share=0.09, view_ms={"status": 20})
    (found,) = missed(check_targets([good, Phase(DUE, **{"page_s": 60, **figures}), good]))
    assert found.startswith(title)


def test_only_growth_beyond_the_ratio_of_the_sizes_misses_its_target():
    small = [Phase("applying", cpu_s=2, peak_mib=100), Phase(DUE, cpu_s=3, peak_mib=110)]
    large = [Phase("applying", cpu_s=20, peak_mib=200), Phase(DUE, cpu_s=31, peak_mib=1_200)]
    assert missed(check_growth(small, large, 10)) == [f"CPU time, {DUE}", "Peak memory"]


@pytest.mark.parametrize(("cpu_s", "is_missed"), [(13, False), (13.1, True)])
def test_a_takeover_may_grow_somewhat_faster(cpu_s, is_missed):
    small, large = (Phase(TAKEOVER, cpu_s=each, peak_mib=100) for each in (1, cpu_s))
    assert bool(missed(check_growth([small], [large], 10))) is is_missed


@pytest.mark.parametrize(("cpu_ms", "is_missed"), [(8, False), (8.1, True)])
def test_monitoring_may_cost_only_twice_as_much(cpu_ms, is_missed):
    small, large = (
        Phase("healthy", cpu_s=1, peak_mib=1, monitoring_cpu_ms={"/v1/status": each}) for each in (4, cpu_ms)
    )
    assert bool(missed(check_growth([small], [large], 10))) is is_missed


def test_a_page_about_another_problem_does_not_count(tmp_path):
    log = tmp_path / "pages"
    log.write_text("100.5 Warning: Namespace bench is overloaded.\n")
    assert first_page_s(log, "outstanding") == math.inf
    log.write_text(log.read_text() + "130.5 Required work is outstanding\n160.5 Required work is outstanding\n")
    assert first_page_s(log, "outstanding") == 130.5
    log.write_text("190.5 Critical: Late required work: bench/customer-0\n")
    assert first_page_s(log, "late") == 190.5


@pytest.mark.parametrize("applied_ms", [-2_500, -1_001, -999, -1, 1, 1_500])
async def test_the_canary_counts_no_second_before_its_first_occurrence(applied_ms):
    site = Site()
    start_ms = site.at_ms(1)
    site.clock.now_ms = start_ms + applied_ms
    await site.apply({"namespace": "demo", "name": "canary", "every_s": 1, "start": site.at(1), **COMMAND})
    first_ms = next_fire_time_of(site.row("canary")).next_ms
    assert first_occurrence_s(start_ms // 1000, site.clock.now_ms / 1000) * 1000 == first_ms


def test_copies_of_the_first_customer_have_the_rows_that_an_apply_writes():
    def rows_after_applying(applied, copied):
        with closing(sqlite3.connect(":memory:", isolation_level=None)) as db:
            driver = CheckpointDriver(db)
            driver.acquire_ownership()
            specs = (customers.stored_spec(n, customers.schedule_of(n, 1_800_000_000, "pay")) for n in applied)
            driver.commit(Apply(driver.operation(), (), tuple(specs)))
            if copied:
                customers.copy_first(db, copied)
            return {table: db.execute(f"SELECT * FROM {table}").fetchall() for table in {*TABLES} - {"operations"}}

    assert rows_after_applying([0], range(1, 12)) == rows_after_applying(range(12), ())
