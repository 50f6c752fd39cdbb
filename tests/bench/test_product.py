import math
import sys
from pathlib import Path

import pytest

from bench.support import noop_worker, product
from fencepost.config.files import WorkerConfig
from fencepost.config.layout import Layout
from fencepost.process.worker import worker_process, worker_startup
from fencepost.provisioning import init
from fencepost.schedules.schedule_file import load_schedules
from fencepost.worker.engine.commands.command import CommandEngine


def row(**fields: object) -> dict[str, object]:
    return {"scheduled_for": "2026-12-17T08:22:10Z", "state": "Succeeded", "attempts": [], **fields}


def test_start_delay_counts_from_the_scheduled_time_to_the_first_start() -> None:
    attempts = [{"started_at": "2026-12-17T08:22:10.119Z"}, {"started_at": "2026-12-17T08:22:12Z"}]
    assert product.start_delays_ms(row(attempts=attempts)) == pytest.approx([119.0])


def test_unstarted_runs_have_infinite_delay() -> None:
    assert product.start_delays_ms(row(state="Skipped", count=3)) == [math.inf] * 3
    assert product.start_delays_ms(row(state="Pending")) == [math.inf]
    assert product.start_delays_ms(row(attempts=[{"started_at": None}])) == [math.inf]


def test_generated_schedules_are_valid(tmp_path: Path) -> None:
    file = tmp_path / "schedules.toml"
    file.write_text(product.schedule("s1", 'every = "1s"') + product.schedule("s2", 'at = "2099-01-01T00:00:00Z"'))
    assert [each.name for each in load_schedules(file).schedules] == ["s1", "s2"]


def test_the_stub_worker_replaces_only_the_engine(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    layout = Layout(cluster_id="6cc7afe5-594d-455f-ae1b-7a1c56751555", voters=1, workers=1, base_port=7100, hosts={})
    init.create(tmp_path / "c", layout, lambda length: "5" * 2 * length)
    seen = []

    def run(config: WorkerConfig) -> int:
        seen.append((config.name, worker_startup.CommandEngine))
        return 3

    monkeypatch.setattr(worker_process, "run", run)
    monkeypatch.setattr(sys, "argv", ["noop_worker", str(tmp_path / "c" / "worker.toml")])
    assert noop_worker.main() == 3
    assert seen == [("worker1", noop_worker.StubEngine)]
    assert worker_startup.CommandEngine is CommandEngine
