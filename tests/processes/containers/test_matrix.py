"""What each container event does to a long job of each engine. Effects are counted from a file."""

import functools
from dataclasses import dataclass

import pytest

from tests.processes.containers.harness import PROGRAMS, engines_of, running_site
from tests.support.processes import HANG_S
from tests.support.side_effects import release_jobs

pytestmark = pytest.mark.processes


@dataclass(frozen=True)
class Result:
    """A run's final state, the states of its attempts, and its effects."""

    state: str
    attempts: list[str]
    effects: list[str]


RETRIED = Result("Succeeded", ["Failed", "Succeeded"], ["start", "cleanup", "start", "done"])
KILLED_AND_RETRIED = Result("Succeeded", ["Failed", "Succeeded"], ["start", "start", "done"])
QUIESCED = Result("Quiesced", ["Quiesced"], ["start"])
UNKNOWN = Result("Unknown", ["Unknown"], ["start"])
AFTER_STOP = {
    "command": RETRIED,
    "command-ignoring": KILLED_AND_RETRIED,
    "async": RETRIED,
    "cooperative": RETRIED,
    "isolated": RETRIED,
    "isolated-ignoring": KILLED_AND_RETRIED,
    "blocking": QUIESCED,
}


def results(site, program):
    found = {}
    for engine in engines_of(program):
        run = site.wait_for_state(engine, "Succeeded", "Failed", "Quiesced", "Unknown")
        found[engine] = Result(run["state"], [each["state"] for each in run["attempts"]], site.effects(engine))
    return found


def stop_and_replace(folder, program, *, grace_s, **timing):
    """Send SIGTERM, and SIGKILL after `grace_s`; discard the disk and start another container."""
    with running_site(folder, **timing) as site:
        with site.container(PROGRAMS[program]) as old:
            site.start_jobs(engines_of(program))
            old.terminate()
            assert old.wait(grace_s) is not None, site.cluster.log("worker").read_text()
        site.discard_disk()
        release_jobs(folder)
        with site.container(PROGRAMS[program]):
            return results(site, program)


EVENTS = {
    "short-drain": functools.partial(stop_and_replace, grace_s=HANG_S, drain_s=0.1, flush_s=4),
    "stop-30s": functools.partial(stop_and_replace, grace_s=30),
    "stop-10s": functools.partial(stop_and_replace, grace_s=10, termination_grace_s=10),
}
GATE = [("short-drain", "init")]
EXTENDED = [*(("stop-30s", program) for program in PROGRAMS), ("stop-10s", "pid-1")]


def expected(program, engine):
    return UNKNOWN if (program, engine) == ("embedded", "blocking") else AFTER_STOP[engine]


@pytest.mark.parametrize(
    ("event", "program"), [*GATE, *(pytest.param(*each, marks=pytest.mark.extended) for each in EXTENDED)]
)
def test_each_engine(tmp_path, event, program):
    assert EVENTS[event](tmp_path, program) == {each: expected(program, each) for each in engines_of(program)}
