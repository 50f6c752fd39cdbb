"""`dev` prints what tasks write to the worker's log."""

from fencepost.process.dev.worker_output import WorkerOutput


def follow(log, *writes):
    log.write_text("from an earlier start\n")
    printed = []
    output = WorkerOutput(log, printed.append)
    for each in writes:
        with log.open("ab") as file:
            file.write(each)
        output.print_new_lines()
    return [line.strip() for each in printed for line in each.splitlines()]


def test_whole_lines_are_printed_once_and_escaped_without_the_workers_own(tmp_path):
    own, logged = b'{"internal": true, "event": "working"}\n', b'{"event": "charged"}\n'
    lines = follow(tmp_path / "log", b"hel", b"lo\n" + own + logged, b"", b"\x1b[2J\xff\n")
    assert lines == ["hello", '{"event": "charged"}', "\\x1b[2J\ufffd"]


def test_colors_are_removed_instead_of_escaped(tmp_path):
    lines = follow(tmp_path / "log", b"\x1b[1mpaying\x1b[0m \x1b[36mcard\x1b[0m=\x1b[1;35m****\x1b[0m\n")
    assert lines == ["paying card=****"]


def test_a_flood_is_shortened_and_a_huge_line_blocks_nothing(tmp_path):
    log = tmp_path / "log"
    lines = follow(log, b"y\n" * 100_000, b"x" * 100_000, b"\nlast\n")
    assert (lines[0], lines[-1]) == (f"… {log} has the full output", "last")
    assert len(lines) < 50_000
