"""A sample of the mutants is killed. The sample rotates daily; set MUTANT_SLICE to an earlier one, or to `all`."""

import os
import time
from dataclasses import replace

import pytest

from tests.explore.mutants.checkout import temporary_checkout
from tests.explore.mutants.faults import Edit, Fault, read_faults
from tests.explore.mutants.run import run_mutant
from tests.release.changes import released_text

pytestmark = [pytest.mark.host, pytest.mark.timeout(600)]

SLICES = 30
SLICE = os.environ.get("MUTANT_SLICE")
PACKAGES = ("cluster", "product")
MUTANTS = [(package, fault) for package in PACKAGES for fault in read_faults(package)]
HARMLESS = Fault(
    "none",
    "adds a comment",
    None,
    (Edit("cluster/raft/outbox.py", "class Outbox:", "class Outbox:  # unchanged"),),
    test="cluster/raft/test_outbox.py",
)


@pytest.fixture(scope="module")
def checkout():
    with temporary_checkout() as copy:
        yield copy


def every_row():
    """Return a parameter for each mutant. The release check always runs those that are new or edited."""
    released = {fault for package in PACKAGES for fault in read_faults(package, released_text)}
    return [
        pytest.param(row, id=fault.name, marks=pytest.mark.always_sampled(fault not in released))
        for row, (_, fault) in enumerate(MUTANTS)
    ]


@pytest.mark.parametrize("row", every_row() if SLICE == "all" else range(0, len(MUTANTS), SLICES))
def test_a_sampled_mutant_is_killed(row, checkout):
    offset = 0 if SLICE == "all" else int(SLICE or time.time() // 86_400) % SLICES
    package, fault = MUTANTS[(row + offset) % len(MUTANTS)]
    verdict = run_mutant(package, fault, checkout)
    assert verdict.killed, f"MUTANT_SLICE={SLICE or offset}: {fault.name}: {verdict.detail}"


def test_a_harmless_mutant_is_reported_as_surviving(checkout):
    verdict = run_mutant("cluster", HARMLESS, checkout)
    assert (verdict.killed, verdict.detail) == (False, "SURVIVED the test")


def test_a_check_that_cannot_run_does_not_count_as_a_kill(checkout):
    verdict = run_mutant("cluster", replace(HARMLESS, test="cluster/raft/test_outbox.py::test_missing"), checkout)
    assert not verdict.killed
    assert verdict.detail.startswith("BROKEN")


@pytest.mark.parametrize("call", ["renamed()", "self.renamed()", "len(1, 2)"])
def test_a_mutant_that_uses_an_outdated_name_or_signature_is_not_killed(checkout, call):
    edit = Edit("cluster/raft/outbox.py", "class Outbox:", f"class Outbox:\n    def __new__(self, *_, **__): {call}")
    verdict = run_mutant("cluster", replace(HARMLESS, edits=(edit,)), checkout)
    assert not verdict.killed
    assert verdict.detail.startswith("OUT OF DATE")


def test_a_kill_counts_if_the_failing_case_has_colons_in_its_id(checkout):
    (checkout.home / "tests/test_colons.py").write_text(
        "import pathlib, pytest\n"
        "@pytest.mark.parametrize('host', ['::1'])\n"
        "def test_source(host):\n"
        "    assert '# unchanged' not in pathlib.Path('cluster/raft/outbox.py').read_text()\n"
    )
    verdict = run_mutant("cluster", replace(HARMLESS, test="test_colons.py"), checkout)
    assert (verdict.killed, verdict.detail) == (True, "test: tests/test_colons.py::test_source")


def test_a_test_that_fails_without_the_mutant_does_not_count_as_a_kill(checkout):
    (checkout.home / "tests/test_failing.py").write_text("def test_fails():\n    raise RuntimeError\n")
    verdict = run_mutant("cluster", replace(HARMLESS, test="test_failing.py"), checkout)
    assert not verdict.killed
    assert "RuntimeError" in verdict.detail.partition("also fails without the mutant")[2]
