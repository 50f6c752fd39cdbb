"""The run-cost benchmark, which also bounds the disk space of a retained run."""

import re

from bench.scenarios import run_cost


def test_a_retained_run_stays_within_its_disk_budget(tmp_path, capsys):
    run_cost.run(tmp_path, rounds=1)
    (size,) = re.findall(r"([\d,]+) bytes per run, over 1,500 runs", capsys.readouterr().out)
    assert 0 < int(size.replace(",", "")) < 1_600
