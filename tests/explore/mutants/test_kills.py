"""Every mutant is killed, and the runner reports a kill only where there is one."""

from dataclasses import replace

import pytest

from tests.explore.mutants.checkout import temporary_checkout
from tests.explore.mutants.faults import Edit, Fault, read_faults
from tests.explore.mutants.run import run_mutant

pytestmark = [pytest.mark.exhaustive, pytest.mark.host, pytest.mark.timeout(600)]

PACKAGES = ("cluster", "product")
MUTANTS = [pytest.param(package, fault, id=fault.name) for package in PACKAGES for fault in read_faults(package)]
HARMLESS = Fault(
    "adds a comment",
    "nothing",
    (Edit("cluster/raft/outbox.py", "class Outbox:", "class Outbox:  # unchanged"),),
    test="cluster/raft/test_outbox.py",
)


@pytest.fixture(scope="module")
def checkout():
    with temporary_checkout() as copy:
        yield copy


@pytest.mark.parametrize(("package", "fault"), MUTANTS)
def test_a_mutant_is_killed(package, fault, checkout):
    verdict = run_mutant(package, fault, checkout)
    assert verdict.killed, verdict.detail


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


@pytest.mark.parametrize("check", ["'paid' in caution", "caution.endswith('paid')"])
def test_a_kill_counts_if_the_test_finds_none_instead_of_a_value(checkout, check):
    (checkout.home / "tests/test_none.py").write_text(
        "import pathlib\n"
        "def test_caution():\n"
        "    caution = None if '# unchanged' in pathlib.Path('cluster/raft/outbox.py').read_text() else 'paid'\n"
        f"    assert {check}\n"
    )
    verdict = run_mutant("cluster", replace(HARMLESS, test="test_none.py"), checkout)
    assert verdict.killed, verdict.detail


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
