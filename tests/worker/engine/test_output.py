from pathlib import Path

import pytest

from fencepost.worker.engine.output import MAX_BYTES, BoundedOutput, tail_text
from fencepost.worker.engine.output_folder import OutputFolder

RUN = "019ca6b1-dc00-8d52-b3d3-4cbeaccb96c4"


def kept(folder: Path, chunks: list[bytes], *, part_bytes: int = 10) -> list[tuple[int, bytes]]:
    """Write chunks, and return what a reader then finds, piece by piece, each with its offset."""
    outputs = OutputFolder(folder)
    sink = BoundedOutput(str(outputs.directory(RUN, 1) / "out"), part_bytes=part_bytes)
    for chunk in chunks:
        sink.write(chunk)
    sink.close()
    sink.close()
    found, offset = [], 0
    while (piece := outputs.read(RUN, 1, "out", offset, 7))[1]:
        found.append(piece)
        offset = piece[0] + len(piece[1])
    return found


@pytest.mark.parametrize("size", [0, 1, 9, 10, 11, 39, 40])
@pytest.mark.parametrize("step", [1, 3, 100])
def test_output_within_the_limit_is_kept_whole(folder: Path, size: int, step: int) -> None:
    content = bytes(range(65, 65 + size))
    found = kept(folder, [content[at : at + step] for at in range(0, size, step)])
    assert b"".join(piece for _, piece in found) == content


@pytest.mark.parametrize("size", [41, 57, 100, 1003])
@pytest.mark.parametrize("step", [1, 7, 10, 5000])
def test_head_and_tail_are_kept_with_their_offsets(folder: Path, size: int, step: int) -> None:
    content = bytes(at % 251 for at in range(size))
    found = kept(folder, [content[at : at + step] for at in range(0, size, step)])
    assert all(content[at : at + len(piece)] == piece for at, piece in found)
    assert sum(len(piece) for _, piece in found) <= 40
    whole = b"".join(piece for _, piece in found)
    assert (whole[:10], whole[-20:]) == (content[:10], content[-20:])


@pytest.mark.parametrize("size", [0, 1, 10, 40, 41, 57, 1003])
@pytest.mark.parametrize("most", [1, 7, 10, 25, 5000])
def test_reading_backward_returns_the_same_bytes(folder: Path, size: int, most: int) -> None:
    content = bytes(at % 251 for at in range(size))
    onward = kept(folder, [content])
    outputs, end, back = OutputFolder(folder), 10**15, list[tuple[int, bytes]]()
    while (piece := outputs.read_backward(RUN, 1, "out", end, most))[1]:
        assert len(piece[1]) <= most
        back.append(piece)
        end = piece[0]
    assert all(content[at : at + len(piece)] == piece for at, piece in back)
    assert b"".join(piece for _, piece in reversed(back)) == b"".join(piece for _, piece in onward)
    if size and most <= 20:  # so much is always kept of the end, if in several files
        assert len(back[0][1]) == min(most, size)


def test_the_files_stay_below_their_limit_while_they_are_written(folder: Path) -> None:
    sink = BoundedOutput(str(folder / "out"))
    for _ in range(64):
        sink.write(bytes(1 << 16))
        assert sum(file.stat().st_size for file in folder.iterdir()) <= MAX_BYTES
    sink.close()
    assert all(file.stat().st_mode & 0o077 == 0 for file in folder.iterdir())


def test_a_full_disk_stops_storing_output_but_keeps_the_tail() -> None:
    sink = BoundedOutput("/dev/full")
    sink.write(b"kept nowhere, but its end is known")
    sink.write(b", still")
    assert sink.last == b"kept nowhere, but its end is known, still"
    sink.close()


def test_output_is_stored_in_a_folder_per_day_and_deleted_with_it(folder: Path) -> None:
    outputs = OutputFolder(folder)
    for attempt in (1, 2):
        sink = BoundedOutput(str(outputs.directory(RUN, attempt) / "err"))
        sink.write(b"so far")
        sink.close()
    assert outputs.directory(RUN, 1) == folder / "2026-03-01" / f"{RUN}.1"
    outputs.delete(RUN, 1)
    assert outputs.read(RUN, 1, "err", 0, 99) == (0, b"")
    assert outputs.read(RUN, 2, "err", 3, 99) == (3, b"far")
    outputs.delete(RUN, 2)
    outputs.delete(RUN, 2)
    assert list(folder.iterdir()) == []


@pytest.mark.parametrize(
    ("streams", "expected"),
    [
        ((b"", b"out"), "out"),
        ((b"err\n", b"out"), "err"),
        ((b" \n", b""), ""),
        ((b"\xff\xfe",), "\ufffd\ufffd"),
    ],
)
def test_the_tail_comes_from_the_first_non_blank_stream(streams: tuple[bytes, ...], expected: str) -> None:
    assert tail_text(*streams) == expected


def test_the_tail_is_at_most_a_kibibyte_of_utf8() -> None:
    for stream in (b"\xff" * 1024, "\u20ac".encode() * 341 + b"x", b"a" * 5000):
        assert len(tail_text(stream).encode()) <= 1024
    assert tail_text(b"a" * 5000 + b"end").endswith("end")


def test_a_chunk_continues_into_the_next_file_but_not_across_discarded_bytes(folder: Path) -> None:
    content = bytes(range(57))
    kept(folder, [content])
    outputs = OutputFolder(folder)
    assert outputs.read(RUN, 1, "out", 38, 15) == (38, content[38:53])
    assert outputs.read(RUN, 1, "out", 8, 99) == (8, content[8:10])
    assert outputs.read(RUN, 1, "out", 10, 99) == (30, content[30:])


def test_an_offset_beyond_the_largest_possible_file_reads_nothing(folder: Path) -> None:
    kept(folder, [b"so far"])
    for offset in (10**15 - 1, 1 << 63):  # the first exceeds ext4's limit, the second that of any file system
        assert OutputFolder(folder).read(RUN, 1, "out", offset, 99) == (offset, b"")


@pytest.mark.parametrize("name", ["out.bak", "out.10.gz", "out.old.3", "out.", "out.²"])
def test_files_that_are_not_parts_of_the_stream_are_ignored(folder: Path, name: str) -> None:
    kept(folder, [b"so far"])
    outputs = OutputFolder(folder)
    (outputs.directory(RUN, 1) / name).write_bytes(b"an operator's copy")
    assert outputs.read(RUN, 1, "out", 3, 99) == (3, b"far")
    assert outputs.read_backward(RUN, 1, "out", 99, 99) == (0, b"so far")
