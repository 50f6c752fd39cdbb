"""Following, rotating and copying the log files of `fencepost up`."""

import os

import pytest

from fencepost.process.dev import log_relay
from fencepost.process.dev.log_relay import MAX_LINE_BYTES, LogFile, relay_logs


@pytest.fixture
def path(tmp_path):
    return tmp_path / "worker.log"


@pytest.fixture
def child(path):
    """The file as a child process has it, open for its whole life."""
    with path.open("ab", buffering=0) as file:
        yield file


@pytest.fixture
def small_limits(monkeypatch):
    monkeypatch.setattr(log_relay, "ROTATE_BYTES", 100)
    monkeypatch.setattr(log_relay, "MAX_READ_BYTES", 200)


@pytest.mark.usefixtures("small_limits")
def test_each_line_is_taken_once_and_whole_across_rotations(path, child):
    path.chmod(0o600)
    log, taken = LogFile(path), []
    text = b"".join(b"line %d\n" % n for n in range(200))
    for start in range(0, len(text), 13):
        child.write(text[start : start + 13])
        taken += log.take_lines()
        assert path.stat().st_size <= 100
    assert taken == text.splitlines()
    rotated = path.with_name("worker.log.fencepost-old")
    assert text.endswith(rotated.read_bytes() + path.read_bytes())
    assert rotated.stat().st_size > 100
    assert rotated.stat().st_mode == path.stat().st_mode


@pytest.mark.usefixtures("small_limits")
def test_a_large_existing_file_is_cut_and_not_repeated(path, child):
    child.write(b"old\n" * 1000)
    log = LogFile(path)
    child.write(b"new\n")
    assert log.take_lines() == [b"new"]
    assert path.with_name("worker.log.fencepost-old").read_bytes() == b"old\n" * 49 + b"new\n"


@pytest.mark.usefixtures("small_limits")
def test_the_archives_of_other_programs_are_kept(path, child):
    archives = [path.with_name(f"worker.log{suffix}") for suffix in (".0", ".1", ".2.gz", "-20270101", ".old")]
    for each in archives:
        each.write_text("archived")
    log = LogFile(path)
    for _ in range(2):
        child.write(b"new\n" * 30)
        log.take_lines()
        assert path.stat().st_size == 0
    assert {each.read_text() for each in archives} == {"archived"}


@pytest.mark.usefixtures("small_limits")
def test_a_flood_is_reported_and_cut_even_if_it_cannot_be_saved(path, child):
    path.with_name("worker.log.fencepost-old").mkdir()
    log = LogFile(path)
    child.write(b"new\n" * 1000)
    assert log.take_lines() == [b"skipped 3800 bytes of worker.log, which grew too fast", *[b"new"] * 50]
    assert path.stat().st_size == 0


def test_another_program_may_truncate_the_file(path, child):
    child.write(b"an old line\n")
    log = LogFile(path)
    os.truncate(path, 0)
    child.write(b"new\n")
    assert log.take_lines() == [b"new"]


def test_output_without_newlines_does_not_accumulate(path, child):
    log, dots = LogFile(path), b"." * (MAX_LINE_BYTES + 1)
    child.write(dots)
    assert log.take_lines() == [dots]


def test_a_burst_larger_than_the_queue_arrives_with_its_unfinished_line(path, child, capfd, monkeypatch):
    monkeypatch.setattr(log_relay, "FLUSH_S", 60)
    burst = [f"{n:1000}" for n in range(3000)]
    with relay_logs([path.with_name("missing.log"), path]):
        child.write("\n".join(burst).encode() + b"\nnot UTF-8: \xff")
    assert capfd.readouterr().err.splitlines() == [*burst, r"not UTF-8: \xff"]


def test_a_file_that_is_also_standard_error_is_not_copied_into_itself(path, child):
    stderr = os.dup(2)
    try:
        os.dup2(child.fileno(), 2)
        with relay_logs([path]):
            child.write(b"once\n")
    finally:
        os.dup2(stderr, 2)
        os.close(stderr)
    assert path.read_bytes() == b"once\n"
