"""Generates the diagrams of docs/reference/run-states.md.

The transition tables decide which arrows exist. Their positions and labels are chosen here, so that none crosses another.
"""

from collections.abc import Mapping

from fencepost.runner.checkpoint.records import AttemptState, RunState
from fencepost.runner.checkpoint.states import attempt, attempt_commands, run
from tests.project.drawing import Arrow, Box, Drawing

Move = tuple[str, str]
"""The names of two boxes: from, to."""

RUN_BOXES = {
    "Pending": Box(("Pending",), top=0, bottom=20, left=0, right=10),
    "Active": Box(("Active",), top=0, bottom=5, left=21, right=31),
    "Unknown": Box(("Unknown",), top=10, bottom=15, left=21, right=31),
    "Cancelling": Box(("Cancelling",), top=3, bottom=12, left=43, right=56),
    "finished": Box(tuple(state.value for state in run.TERMINAL), top=0, bottom=20, left=67, right=79),
}
RUN_ARROWS = {
    ("Pending", "Active"): Arrow("start", row=1),
    ("Active", "finished"): Arrow("result", row=1),
    ("Active", "Pending"): Arrow("retry", row=4),
    ("Active", "Cancelling"): Arrow("cancel", row=4),
    ("Active", "Unknown"): Arrow("lost", column=22),
    ("Unknown", "Active"): Arrow("found\nrunning", column=30),
    ("Unknown", "Pending"): Arrow("retry", row=11),
    ("Unknown", "Cancelling"): Arrow("cancel", row=11),
    ("Unknown", "finished"): Arrow("result, or confirmed stop", row=14),
    ("Cancelling", "finished"): Arrow("stops", row=7),
    ("Pending", "finished"): Arrow("skipped or cancelled while it waits", row=17),
    ("finished", "Pending"): Arrow("rerun or backfill", row=19),
}

ATTEMPT_BOXES = {
    "Claimed": Box(("Claimed",), top=0, bottom=2, left=0, right=12),
    "Admitted": Box(("Admitted",), top=7, bottom=9, left=0, right=12),
    "Accepted": Box(("Accepted",), top=14, bottom=16, left=0, right=12),
    "result": Box(("Succeeded", "or Failed"), top=20, bottom=23, left=0, right=12),
    "NotLaunched": Box(("NotLaunched", "", "It never ran."), top=0, bottom=4, left=56, right=75),
    "Unknown": Box(
        ("Unknown", "", "It may have run,", "and may still be", "running."), top=7, bottom=23, left=56, right=75
    ),
    "Quiesced": Box(("Quiesced", "", "It may have run,", "but has stopped."), top=28, bottom=33, left=56, right=75),
}
ATTEMPT_ARROWS = {
    ("Claimed", "Admitted"): Arrow(
        "1. The worker reserves it on its disk.\n2. The voters grant its only permit.", column=6
    ),
    ("Admitted", "Accepted"): Arrow(
        "3. The worker records the permit as used.\n4. It launches the job, and reports that.", column=6
    ),
    ("Accepted", "result"): Arrow("5. It reports the result.", column=6),
    ("Claimed", "NotLaunched"): Arrow("worker is lost", row=1),
    ("Admitted", "Unknown"): Arrow("worker is lost", row=8),
    ("Accepted", "Unknown"): Arrow("worker is lost", row=15),
    ("Unknown", "result"): Arrow("worker returns with the result", row=21),
    ("Unknown", "Quiesced"): Arrow("stop is proved\nor attested", column=60),
}


def draw_run_states() -> str:
    """Return the diagram of a run, followed by the transitions that have no arrow."""
    moves = set()
    for (state, _command), next_states in run.MOVES.items():
        moves |= {(_box_of_run(state), _box_of_run(each)) for each in next_states if each is not state}
    others = ", and ".join(f"from {source} to {target}" for source, target in sorted(moves - set(RUN_ARROWS)))
    note = f"The [full table](../internals/state-machines.md#runs) also allows rare moves {others}."
    return f"{_draw(RUN_BOXES, RUN_ARROWS, moves)}\n\n{note}"


def draw_attempt_path() -> str:
    """Return the diagram of an attempt's way to its result, and of a lost worker at each step."""
    moves = set()
    for (state, command), rule in attempt.MOVES.items():
        if command is attempt_commands.Restore:
            continue  # it connects some of the same states, but no arrow stands for it
        if state is not None and isinstance(rule, attempt.Transition):
            moves |= {(_box_of_attempt(state), _box_of_attempt(each)) for each in rule.to}
    return _draw(ATTEMPT_BOXES, ATTEMPT_ARROWS, moves)


def _box_of_run(state: RunState) -> str:
    return "finished" if state in run.TERMINAL else state.value


def _box_of_attempt(state: AttemptState) -> str:
    return "result" if state in {AttemptState.SUCCEEDED, AttemptState.FAILED} else state.value


def _draw(boxes: Mapping[str, Box], arrows: Mapping[Move, Arrow], moves: set[Move]) -> str:
    drawing = Drawing()
    for box in boxes.values():
        drawing.add_box(box)
    for source, target in sorted(moves & set(arrows)):
        drawing.add_arrow(boxes[source], boxes[target], arrows[source, target])
    return drawing.render()
