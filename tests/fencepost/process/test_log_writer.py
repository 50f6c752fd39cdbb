import os
import threading

from fencepost.process import log_writer
from fencepost.process.log_writer import LogWriter


def writer_to(fd):
    return LogWriter(fd, lambda lines: f"dropped {lines}\n")


def test_a_stalled_reader_loses_only_counted_lines(monkeypatch):
    monkeypatch.setattr(log_writer, "MAX_QUEUED_BYTES", 10_000)
    read_fd, write_fd = os.pipe()
    writer, lines = writer_to(write_fd), [f"{n:05} {'x' * 994}\n" for n in range(300)]
    for line in lines:  # far more than the pipe and the queue hold
        writer.write(line)
    received = []
    with os.fdopen(read_fd) as pipe:
        reader = threading.Thread(target=lambda: received.extend(pipe))
        reader.start()
        assert writer.wait_until_written(60)
        os.close(write_fd)
        reader.join()
    kept = [line for line in received if not line.startswith("dropped")]
    reported = sum(int(line.split()[1]) for line in received if line.startswith("dropped"))
    assert kept == sorted(set(kept) & set(lines))
    assert 0 < reported == writer.dropped == len(lines) - len(kept)


def test_lines_for_a_reader_that_has_exited_are_dropped():
    read_fd, write_fd = os.pipe()
    os.close(read_fd)
    writer = writer_to(write_fd)
    writer.write("one\n")
    writer.write("two \udcff\n")
    assert writer.wait_until_written(60)
    os.close(write_fd)
    assert writer.dropped == 2
