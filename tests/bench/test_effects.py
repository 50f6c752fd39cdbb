"""A throughput figure counts only if every job ran once."""

import pytest

from bench.support.effects import Effects
from bench.support.processes import Failed


def effects_of(folder, orders):
    effects = Effects(folder)
    (folder / "effects.txt").write_text("".join(f"{order:09}\n" for order in orders))
    return effects


def test_jobs_may_run_in_any_order(tmp_path):
    effects = effects_of(tmp_path, [2, 0, 1])
    effects.check_each_ran_once(3)
    assert effects.count() == 3


@pytest.mark.parametrize(("orders", "missing", "extra"), [([0, 1], 1, 0), ([0, 1, 2, 2], 0, 1), ([0, 0, 2], 1, 1)])
def test_a_lost_or_repeated_job_fails_the_benchmark(tmp_path, orders, missing, extra):
    with pytest.raises(Failed, match=f"missing runs: {missing}, extra runs: {extra}"):
        effects_of(tmp_path, orders).check_each_ran_once(3)
