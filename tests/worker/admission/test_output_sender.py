"""What a worker reports about output that is missing from its disk."""

from unittest.mock import AsyncMock, Mock

import pytest

from fencepost.worker.admission.output_sender import OutputSender
from fencepost.worker.engine.linux.host import boot_id
from fencepost.worker.ledger.row import RowState
from fencepost.worker.outcome import Outcome
from fencepost.worker.protocol import OutputWanted
from tests.support.commands import engine, output

pytestmark = pytest.mark.usefixtures("kill_leftovers")


def ended(boot="an earlier boot", **fields):
    outcome = Outcome(succeeded=True, reason=None, exit_code=0, ended_ms=0, **fields)
    return Mock(state=RowState.ENDED, outcome=outcome, host=Mock(boot=boot))


@pytest.mark.parametrize(
    ("row", "stored", "loss"),
    [
        (ended(), None, ""),
        (ended(output_sizes=(5, 9)), b"paid\n", ""),
        (ended(output_sizes=(5, 0)), b"pa", "3 bytes of stdout are no longer on the worker's disk"),
        (ended(output_sizes=(5, 0)), None, "5 bytes of stdout are no longer on the worker's disk"),
        (
            ended(output_sizes=(5, 0)),
            b"pa\0\0\0",
            "stdout ends in zeros, which a power failure can leave in place of output",
        ),
        (ended(boot_id(), output_sizes=(5, 0)), b"paid\0", ""),
        (ended(output_sizes=(5, 0), output_loss="disk full"), b"pa", "disk full"),
        (
            Mock(state=RowState.LOST, outcome=None, kind="pod"),
            None,
            "the worker lost track of the attempt, so output may be missing",
        ),
        (Mock(state=RowState.LOST, outcome=None, kind="webhook"), None, ""),
    ],
)
@pytest.mark.parametrize("back", [False, True])
async def test_missing_output_has_a_reason(folder, row, stored, loss, back):
    if stored is not None:
        output(folder).parent.mkdir(parents=True)
        output(folder).write_bytes(stored)
    admission = AsyncMock()
    sender = OutputSender(Mock(row=lambda *_: row), engine(folder), admission, Mock())
    await sender.send([OutputWanted("a", folder.name, 1, "out", 100 * back, back)], live=())
    assert [each.loss for each in admission.outputs.call_args.args[0].items] == [loss]


@pytest.mark.parametrize("live", [False, True])
async def test_the_stderr_of_a_pod_does_not_look_empty(folder, live):
    admission, row = AsyncMock(), ended()
    row.kind = "pod"
    sender = OutputSender(Mock(row=lambda *_: row), engine(folder), admission, Mock())
    await sender.send([OutputWanted("a", folder.name, 1, "err", 0)], live=[(folder.name, 1)] * live)
    assert admission.outputs.call_args.args[0].items[0].loss == "Kubernetes merges a pod's stderr into its stdout"
