"""`make bench BENCH=pods` runs the pod measurement and reports its failure."""

import sys

import pytest

from bench import __main__ as bench
from bench.scenarios import pods
from bench.support import host
from bench.support.processes import Failed


def run_with(program, monkeypatch, folder):
    monkeypatch.setattr(pods, "PROGRAM", (sys.executable, "-c", program))
    monkeypatch.setattr(host, "print_environment", lambda *_: None)
    monkeypatch.setattr(sys, "argv", ["bench", "pods", "--pods", "3", "--no-etcd"])
    bench.measure(bench.parse_arguments(), folder)


def test_the_measurement_gets_its_options_and_the_working_directory(monkeypatch, tmp_path, capfd):
    run_with("import sys, tempfile; print(*sys.argv[1:], tempfile.gettempdir())", monkeypatch, tmp_path)
    assert f"3 20 {tmp_path}\n" in capfd.readouterr().out


def test_a_missed_target_fails_the_benchmark(monkeypatch, tmp_path):
    with pytest.raises(Failed, match="exited with code 1"):
        run_with("raise SystemExit(1)", monkeypatch, tmp_path)
