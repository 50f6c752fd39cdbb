"""`fencepost unknown` and `fencepost attest` after the loss of a host, against the real API and state machine."""

import re
from dataclasses import replace
from unittest.mock import patch

import pytest

from fencepost.cli.shell import Shell
from fencepost.commands import parser
from fencepost.errors import Failure, InputError
from fencepost.runner.checkpoint.ops.attempt_ops import ReportOp
from fencepost.runner.workers.registry import WorkerContact
from fencepost.worker.protocol import Quiet
from tests.support import incident
from tests.support.lost_hosts import ON_WEB_1, lost_host, lost_pods, quiesced, served
from tests.support.management import RECOVERY, TOKENS, bearers_with_workers

WORDS = "--attester Ada --statement burnt --evidence OPS-7"


class Desk:
    """Runs commands as recovery staff, and keeps what they print and ask."""

    def __init__(self, *contacts, lost=None, caller=RECOVERY):
        driver, self.runs = lost or lost_host()
        self.caller = caller
        self.owner, _ = served(driver, *contacts)
        self.screen = []

    def run(self, line, answer=None):
        def confirm(question):
            self.screen.append(question)
            return answer

        self.screen.clear()
        shell = Shell(
            connect=lambda: incident.client(self.owner),
            write=lambda text, _: self.screen.append(text),
            write_error=self.screen.append,
            warn=self.screen.append,
            now_ms=lambda: self.owner.clock.now_ms,
            confirm=None if answer is None else confirm,
        )
        arguments = parser().parse_words(line.split())
        with patch.object(incident, "OPERATOR", self.caller):
            arguments.do(arguments, shell)
        return "\n".join(self.screen)

    def mentioned(self, text):
        return {name for name, run_id in self.runs.items() if run_id in text}

    def quiesced(self):
        return quiesced(self.owner, self.runs)


def test_unknown_names_the_hosts_and_the_check_for_each_engine():
    desk = Desk()
    text = desk.run("unknown")
    assert re.search(r"demo/close .* fleet .* web-1 ", text)
    assert "A pod does not stop with its worker" in text
    assert "A remote job does not stop with its worker" in text
    assert desk.mentioned(desk.run("unknown --host web-1")) == set(ON_WEB_1)


def test_every_view_of_an_unknown_run_names_its_host():
    desk = Desk()
    assert "host web-2" in desk.run("runs --schedule demo/neighbour")
    assert "on host web-2" in desk.run(f"show {desk.runs['neighbour']}")
    assert "on node node-7" in desk.run(f"show {desk.runs['pod-away']}")
    assert "verify with the service" in desk.run(f"show {desk.runs['remote']} --json")


def test_a_person_confirms_the_preview():
    desk = Desk()
    with pytest.raises(Failure, match="nothing was attested"):
        desk.run(f"attest --host web-1 {WORDS}", answer=False)
    assert (desk.mentioned(desk.screen[0]), desk.quiesced()) == (set(ON_WEB_1), set())
    assert "retired: incarnation b of worker spare" in desk.run(f"attest --host web-1 {WORDS}", answer=True)
    assert desk.quiesced() == set(ON_WEB_1)


def test_a_script_must_name_the_previewed_attempts():
    desk = Desk()
    with pytest.raises(InputError, match="nothing was attested") as refusal:
        desk.run(f"attest --host web-1 {WORDS}")
    assert (desk.mentioned(desk.screen[0]), desk.quiesced()) == (set(ON_WEB_1), set())
    desk.run(f"attest --host web-1 {WORDS} {str(refusal.value).partition(' add ')[2]}")
    assert desk.quiesced() == set(ON_WEB_1)


def test_the_preview_leaves_out_a_worker_in_contact_and_warns_that_the_name_is_in_use():
    desk = Desk(WorkerContact("spare", "b", 1.0, host="web-1"), WorkerContact("fleet", "a", 99.0, host="web-1"))
    text = desk.run(f"attest --host web-1 {WORDS}", answer=True)
    assert "Not covered: 1 attempt whose worker is still in contact." in text
    assert "A host named web-1 is up: spare is in contact from it." in text
    assert "Jobs can outlive a restarted worker" in text
    assert ("remaining: 1" in text, desk.quiesced()) == (True, set(ON_WEB_1) - {"sync"})


def test_an_incarnations_attestation_leaves_out_work_that_runs_elsewhere():
    desk = Desk()
    text = desk.run(f"attest --worker fleet --incarnation a {WORDS}", answer=True)
    assert "not covered: 2 pods or remote jobs" in text
    assert desk.quiesced() == {"close", "report"}


@pytest.mark.parametrize(
    ("options", "error", "message"),
    [
        ("--host web-9", Failure, "host web-9 has no attempts to attest"),
        ("--host $(id)", InputError, "is not a host ID"),
        ("--host web-1 --worker fleet --incarnation a", InputError, "specify RUN N, --host H"),
        ("--host web-1 r1 1", InputError, "specify RUN N, --host H"),
    ],
)
def test_a_wrong_selection_attests_nothing(options, error, message):
    with pytest.raises(error, match=message):
        Desk().run(f"attest {options} {WORDS}", answer=True)


@pytest.mark.parametrize(
    ("worker", "silent_s", "asks"), [("fleet/0a", 1, True), ("fleet/0a", 99, False), ("fleet", 1, False)]
)
def test_revoking_an_older_token_asks_first_if_instances_in_contact_share_it(worker, silent_s, asks):
    desk = Desk(WorkerContact(worker, "x", silent_s, host="web-2"))
    with pytest.raises(Failure, match="no such shared credential"):  # the voter's answer, so the request was sent
        desk.run("credential revoke fleet --older")
    assert any("1 worker instance uses fleet, on web-2" in line for line in desk.screen) == asks
    with pytest.raises(Failure, match="nothing was changed" if asks else "no such shared credential"):
        desk.run("credential revoke fleet --older", answer=False)
    with pytest.raises(Failure, match="no such shared credential"):
        desk.run("credential revoke fleet --older --yes")


def test_the_advice_for_a_pod_checks_its_container_and_attests_only_its_worker(monkeypatch):
    on_call = replace(RECOVERY, name="on-call", namespaces=frozenset({"demo"}))
    monkeypatch.setitem(TOKENS, on_call, b"on-call-token-00009")
    monkeypatch.setattr(incident, "BEARERS", bearers_with_workers())
    desk = Desk(lost=lost_pods(close="fleet/a", report="fleet/a", sync="spare/b"), caller=on_call)
    assert "in pods apps/shop-a, apps/shop-b on node-1" in desk.run("status")
    for text in (desk.run(f"show {desk.runs['close']}"), desk.run("unknown")):
        assert "pod apps/shop-a" in text
    assert "A running replacement does not show that" in text
    command = "attest --worker fleet --incarnation a"
    assert "in pod apps/shop-a" in desk.run(f"{command} {WORDS}", answer=True)
    assert desk.quiesced() == {"close", "report"}


def test_a_run_that_a_proof_resolved_leads_to_the_cause():
    driver, runs = lost_pods(on_unknown="prove", close="fleet/a")
    proof = Quiet(run_id=runs["close"], attempt=1, incarnation="a", ledger="fleet-disk")
    driver.do(ReportOp(worker="fleet", report=proof))
    desk = Desk(lost=(driver, runs))
    assert desk.quiesced() == {"close"}
    assert "kubectl describe pod -n apps shop-a" in desk.run(f"show {runs['close']}")
