"""No input makes a reader crash or exhaust memory."""

import io
import json
import sqlite3
import struct
import subprocess
import sys
import tomllib
import tracemalloc
import zlib
from compression import zstd
from contextlib import closing, suppress
from pathlib import Path

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from fencepost.cluster.snapshot import image, unpacking
from fencepost.cluster.snapshot.copy import InvalidCopy
from fencepost.commands.backup import summarize
from fencepost.config.toml_file import TomlFile
from fencepost.duration import BadDuration, format_duration, parse_duration_ms
from fencepost.errors import InputError
from fencepost.models.definitions import ScheduleBody
from fencepost.models.file_keys import FILE_KEYS
from fencepost.runner.calendar import BadExpression, parse_timestamp_ms
from fencepost.runner.calendar.cron.expression import parse
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.definitions.spelling import decode_apply
from fencepost.schedules.schedule_file import MAX_ERRORS, load_schedules

SCHEDULE = '[[schedule]]\nnamespace = "a"\nname = "b"\nevery = "1h"\ncommand.shell = "true"\n'
TABLE = image.Table("t", ("a",), ("CREATE TABLE t (a)",))
CAPPED_MAIN = """import resource, sys
resource.setrlimit(resource.RLIMIT_AS, (512_000_000, 512_000_000))
from fencepost.main import main
sys.exit(main())"""


def backup(*records):
    """Frame records with valid checksums, so that the decoder is reached."""
    origin = image.Origin("cluster", 1, 1, 1, 1, "node1", 0)
    contents = [each if isinstance(each, bytes) else msgspec.msgpack.encode(each) for each in (origin, *records)]
    return b"".join(struct.pack(">BBIBI", 0x92, 0xCE, zlib.crc32(each), 0xC6, len(each)) + each for each in contents)


def array(length, item):
    return struct.pack(">BI", 0xDD, length) + item * length


def load(text):
    return load_schedules(Path("s.toml"), io.BytesIO(text.encode()))


OVERSIZED = {
    "longer than": lambda: "#" * (2 << 20),
    "dotted key": lambda: "a." * 30_000 + "a = 1",
    "nested deeper": lambda: "a = " + "[" * 500_000,
    "tables, lists": lambda: "".join(f"[t{i}{'.a' * 30}]\n" for i in range(14_000)),
    "digits": lambda: "[[pool]]\nname = 'a'\nlimit = 0x" + "f" * 100_000,
    "larger than 16 MiB": lambda: backup(TABLE, array(17 << 20, b"\x90")),
    "more than 300,000": lambda: backup(TABLE, array(15 << 20, b"\x90")),
    "300,000 values": lambda: backup(TABLE, array(3, array(2_000, array(2_000, b"\x80")))),
    "nested too deeply": lambda: backup(TABLE, b"\x91" * 200_000),
}


@pytest.mark.parametrize("cause", OVERSIZED)
def test_oversized_input_is_refused_in_one_line_within_512_mb(tmp_path, cause):
    content, path = OVERSIZED[cause](), tmp_path / "input"
    path.write_bytes(content if isinstance(content, bytes) else content.encode())
    command = ["backup", "verify"] if isinstance(content, bytes) else ["apply", "-f"]
    result = subprocess.run(
        [sys.executable, "-c", CAPPED_MAIN, *command, path], capture_output=True, text=True, check=False
    )
    (line,) = result.stderr.splitlines()
    assert result.returncode != 0
    assert cause in line.replace(str(path), "")


def test_verifying_a_compressed_backup_does_not_keep_its_oversized_names():
    table = image.Table("schedules", ("namespace", "name", "deleted_ms"), ())
    content = zstd.compress(backup(table, *([[str(n), "x" * 500_000, None]] for n in range(60))))
    tracemalloc.start()
    try:
        with pytest.raises(InvalidCopy, match="truncated"):
            summarize(io.BytesIO(content))
        assert tracemalloc.get_traced_memory()[1] < 15_000_000
    finally:
        tracemalloc.stop()


def test_the_error_limit_also_applies_within_one_entry():
    with pytest.raises(InputError) as caught:
        load(SCHEDULE + "".join(f"key{i} = 1\n" for i in range(500)))
    assert len(caught.value.lines) == MAX_ERRORS


def test_locating_an_early_error_does_not_parse_the_file_again(monkeypatch):
    parsed, loads = [], tomllib.loads
    monkeypatch.setattr(tomllib, "loads", lambda text: parsed.append(text) or loads(text))
    with pytest.raises(InputError, match='toml:1: unknown key "t0"'):
        load("".join(f"[t{i}]\n" for i in range(500)))
    assert len(parsed) < 5


def test_the_densest_batch_that_a_backup_can_hold_is_readable():
    assert len(unpacking.unpack_record(array(image.ROWS_BYTES // 2, b"\x91\x01"))) == image.ROWS_BYTES // 2


@pytest.mark.parametrize("rows", [[], [[1, 2]], [[[1]]], [[{}]], [1], [[2**63]]])
def test_rows_must_fit_their_table(rows):
    with closing(sqlite3.connect(":memory:")) as db, pytest.raises(InvalidCopy, match="invalid record"):
        image.load(io.BytesIO(backup(TABLE, rows)), db)


def test_a_backup_cannot_run_a_query():
    table = image.Table("t", ("a",), ("CREATE TABLE t AS SELECT zeroblob(1000) AS a",))
    with closing(sqlite3.connect(":memory:")) as db, pytest.raises(sqlite3.DatabaseError, match="not authorized"):
        image.load(io.BytesIO(backup(table)), db)


def joined(tokens, max_size):
    return st.lists(st.sampled_from(tokens.split("|")), min_size=1, max_size=max_size).map("".join)


@given(st.binary(max_size=30))
def test_any_backup_record(content):
    with pytest.raises(InvalidCopy):
        list(image.read(io.BytesIO(backup(TABLE, content))))


@given(joined("1|30|0|.5| |h|m|M|min|ms|d|P|T|,|-|\u017f", 6))
def test_any_duration_is_rejected_or_round_trips(text):
    try:
        parsed = parse_duration_ms(text)
    except BadDuration:
        return
    assert parse_duration_ms(format_duration(parsed)) == parsed


@given(st.datetimes(), st.sampled_from(["", "Z", " UTC", "+23:59", "-0130", "+99"]))
def test_any_timestamp_is_rejected_or_round_trips(local, offset):
    try:
        parsed = parse_timestamp_ms(f"{local}{offset}", "Pacific/Apia")
    except BadExpression:
        return
    assert parse_timestamp_ms(format_timestamp(parsed), "UTC") == parsed


@given(st.lists(joined("*|?|0|1|7|6-2|/2|,|L|W|#1|H|H(1-3)|~|mon|2027", 2), min_size=5, max_size=7))
def test_any_cron_expression_is_rejected_or_matches_a_day(fields):
    with suppress(BadExpression):
        assert any(parse(" ".join(fields)).days)


@given(joined("\"|'|\\|#|\n|=1|.a|[[[[[[[[[[[[[[[[[", 8), st.sampled_from(['"', "'", '"""', "'''"]))
def test_string_content_never_affects_the_toml_scanner(content, quote):
    for value in (quote + content + quote, json.dumps(content)):
        text = f"a = {value}\nb = 1.10"
        try:
            expected = tomllib.loads(text)
        except tomllib.TOMLDecodeError:
            continue
        file = TomlFile.parse(Path("f"), text)
        assert (file.literal(("a",)), file.literal(("b",))) == (expected["a"], "1.10")


KEYS = [*(FILE_KEYS.get(each, each) for each in ScheduleBody.__struct_fields__), "command.env.A", "retry.factor"]
VALUES = [
    "1",
    "-1",
    "1e400",
    "nan",
    "true",
    '""',
    '"1h"',
    "03:00:00",
    "2030-01-01",
    "[]",
    "[[1]]",
    "[{}]",
    "{}",
    "9" * 30,
]


@settings(max_examples=200)
@given(st.sampled_from(KEYS), st.sampled_from(VALUES))
def test_any_value_is_rejected_with_its_line_or_survives_the_wire(key, value):
    try:
        body, errors = load(f"{SCHEDULE}{key} = {value}\n"), ()
    except InputError as error:
        body, errors = None, error.lines
    assert all(line.startswith(("s.toml:6: ", "s.toml:1: ")) for line in errors)
    assert errors or decode_apply(msgspec.json.encode(body)) == body
