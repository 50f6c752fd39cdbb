"""How long a real worker takes to start with a large ledger, relative to an empty one."""

import sqlite3
import sys
import time
from collections.abc import Iterator
from contextlib import closing
from itertools import count
from pathlib import Path
from random import Random
from statistics import median
from typing import Final
from uuid import UUID

from msgspec.structs import replace

from bench.support import runners
from bench.support.figures import spread
from bench.support.processes import Failed
from bench.support.product import Product
from bench.support.table import print_line, print_progress, table
from fencepost.config.files import load_worker
from fencepost.worker.admission.pruning import MAX_FULL_ROWS
from fencepost.worker.ledger import compact
from fencepost.worker.ledger.file import COLUMNS, decode_valid_rows, encode_row, update_metadata_checksum
from fencepost.worker.ledger.row import LedgerRow

TARGET_RATIO: Final = 1.5
WORKER: Final = ("-m", "fencepost", "worker", "--config")
_TIMEOUT_S: Final = 120.0
_POLL_S: Final = 0.02


def run(folder: Path, rows: int, rounds: int) -> None:
    """Restart a worker on each ledger in turn and print the times; raise `Failed` above `TARGET_RATIO`."""
    full_rows = {"empty": 0, "as this release keeps it": min(rows, MAX_FULL_ROWS), "as 0.3 left it": rows}
    with runners.running(folder / "worker-start") as voters:
        Product(voters, 8, WORKER).burst_s(1)
        data_dir = load_worker(voters.cluster / "worker.toml").data_dir
        voters.processes.kill("worker")
        ledgers = {name: folder / f"ledger{n}" for n, name in enumerate(full_rows)}
        for name, path in ledgers.items():
            copy_with_rows(data_dir, path, rows if full_rows[name] else 0, full_rows[name])
        sizes = {name: (path / "ledger.db").stat().st_size for name, path in ledgers.items()}
        data_dir.rename(folder / "original")
        times_s: dict[str, list[float]] = {name: [] for name in ledgers}
        start_counts = count(10, 10)
        for _ in range(rounds):
            for name, path in ledgers.items():
                path.rename(data_dir)
                set_start_counter(data_dir, next(start_counts))
                times_s[name].append(time_start(voters))
                data_dir.rename(path)
                print_progress(f"{name}: {times_s[name][-1]:.2f} s")
    ratios = {name: [a / b for a, b in zip(each, times_s["empty"], strict=True)] for name, each in times_s.items()}
    cells = [[name, f"{sizes[name] / 1e6:.0f}", spread(times_s[name], 2), spread(ratios[name], 2)] for name in ledgers]
    table(["ledger", "MB", "start to first poll, s", "ratio"], cells)
    print_line(f"\nTarget: ratios below {TARGET_RATIO}.")
    if max(map(median, ratios.values())) >= TARGET_RATIO:
        raise Failed(f"a worker with {rows:,} ledger rows starts {TARGET_RATIO} times as slowly, or worse")


def copy_with_rows(source: Path, target: Path, rows: int, full_rows: int) -> None:
    """Copy a ledger, replacing its rows with `rows` copies of one, of which the newest `full_rows` are not compact."""
    target.mkdir(mode=0o700)
    with closing(sqlite3.connect(source / "ledger.db")) as real, closing(sqlite3.connect(target / "ledger.db")) as db:
        real.backup(db)
        sample = decode_valid_rows(db.execute(f"SELECT {COLUMNS} FROM attempt"))[0]  # noqa: S608 - constant
        db.execute("PRAGMA journal_mode = OFF")
        db.execute("DELETE FROM attempt")
        db.executemany("INSERT INTO compact VALUES (?, ?, ?, ?)", map(compact.encode, _copies(sample, full_rows, rows)))
        full = (encode_row(row.binding.run_id, 1, row) for row in _copies(sample, 0, full_rows))
        db.executemany("INSERT INTO attempt VALUES (?, ?, ?, ?, ?, ?)", full)
        db.commit()
        db.execute("PRAGMA journal_mode = WAL")


def set_start_counter(data_dir: Path, start_count: int) -> None:
    """Make a ledger the newest copy. The owner makes an older one wait until the previous worker is out of contact."""
    with closing(sqlite3.connect(data_dir / "ledger.db")) as db, db:
        db.execute("UPDATE ledger SET value = ? WHERE name = 'life'", (str(start_count),))
        update_metadata_checksum(db)


def _copies(sample: LedgerRow, newest: int, oldest: int) -> Iterator[LedgerRow]:
    """Yield acknowledged copies of a row, oldest first, that are between so many milliseconds older than it."""
    random = Random(newest)  # noqa: S311 - not for security
    for age_ms in range(oldest, newest, -1):
        at_ms = sample.reserved_ms - age_ms
        run_id = str(UUID(int=(at_ms << 80) + random.getrandbits(80)))
        yield replace(sample, binding=replace(sample.binding, run_id=run_id), answer="recorded", answered_ms=at_ms)


def time_start(voters: runners.Runners) -> float:
    """Start the worker, and return the seconds until the owner lists its new incarnation. Then kill it."""
    owner = voters.settled() or next(iter(voters.ports))

    def incarnations() -> set[str]:
        return {each["incarnation"] for each in (voters.get_json(owner, "/v1/status") or {}).get("workers") or ()}

    earlier, start_s = incarnations(), time.monotonic()
    voters.processes.start("worker", [sys.executable, *WORKER, str(voters.cluster / "worker.toml")])
    while incarnations() <= earlier:
        if time.monotonic() - start_s > _TIMEOUT_S:
            raise Failed(f"the worker did not poll within {_TIMEOUT_S:.0f} s")
        time.sleep(_POLL_S)
    elapsed_s = time.monotonic() - start_s
    voters.processes.kill("worker")
    return elapsed_s
