"""A checkpoint driver that compares the short path with the general handlers."""

from dataclasses import dataclass, field

from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.apply.machine import TABLES, Checkpoint
from fencepost.runner.checkpoint.tables import queries
from tests.support.checkpoint import CLUSTER, CheckpointDriver


@dataclass
class ComparingDriver(CheckpointDriver):
    """Tries each command on both paths before it applies it."""

    version: int = ops.VERSION
    short: Checkpoint = field(default_factory=lambda: Checkpoint(CLUSTER))
    general: Checkpoint = field(default_factory=lambda: Checkpoint(CLUSTER, use_short_path=False))

    def send(self, *operations, **expected):
        self.compare(*operations)
        return super().send(*operations, **expected)

    def compare(self, *operations):
        head = queries.head(self.db)
        command = ops.encode(ops.Command(self.version, head.epoch, head.revision, self.now_ms, self.voter, operations))
        assert self._outcome(self.short, command) == self._outcome(self.general, command), operations

    def _outcome(self, checkpoint, command):
        checkpoint.clear_caches()
        self.db.execute("BEGIN")
        try:
            result = checkpoint.apply(self.db, command)
            checkpoint.flush(self.db)
            checkpoint.committed()
            tables = {table: self.db.execute(f"SELECT * FROM {table}").fetchall() for table in TABLES}
            return result, tables, dict(checkpoint.run_counts())
        finally:
            self.db.execute("ROLLBACK")
