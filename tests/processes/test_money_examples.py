"""Each task of the manual that moves money pays once through a lost reply, a timeout and a deployment.

The decorators and function bodies come from the pages. Each runs as a plain, an async and an isolated task, and all
meet a fault at the same time. The bank's log is the oracle. test_billing_faults.py covers the billing guide.
"""

import ast
import re
import signal
import subprocess
import sys
from typing import NamedTuple

import pytest

import fencepost
from tests.support import mock_bank
from tests.support.processes import ENVIRON, HANG_S, ROOT, STABLE_OWNER, Cluster, running_cluster, wait_for
from tests.support.unattended import RETRY_PAGE, write_bank

pytestmark = [pytest.mark.processes, pytest.mark.timeout(600)]


class Example(NamedTuple):
    """`effect` is the call that moves the money. `retried_to` is the state after the retry of an idempotent task."""

    page: str
    function: str
    effect: str
    retried_to: str | None = None


EXAMPLES = {
    "readme": Example("README.md", "payout", "print"),
    "tutorial": Example("docs/start/python.md", "charge", "print"),
    "production": Example("docs/jobs/production.md", "send_invoices", "send"),
    "payout": Example(RETRY_PAGE, "payout", "bank.pay"),
    "refund": Example(RETRY_PAGE, "refund", "bank.refund", retried_to="Succeeded"),
    "flask": Example("docs/jobs/flask-and-fastapi.md", "create_invoice", "db.session.commit"),
    "shop": Example("examples/shop.py", "charge", "log.write"),
}
CASES = {f"{name}.{mode}": each for name, each in EXAMPLES.items() for mode in ("plain", "async", "isolated")}
CONTROL = "idempotent.async"
"""A task without `idempotent`. It pays twice, which shows that each fault can cause that and that the bank notices."""
TASKS = [*CASES, CONTROL]
WORKER_OPTIONS = ["--tasks", "money"]
FINISHED = {"Succeeded", "Failed", "Quiesced"}

STAND_INS = """
import pathlib
from contextlib import nullcontext
from types import SimpleNamespace as Stub

import fencepost
from shop import bank

print = send = bank.pay
db = Stub(session=Stub(add=id, commit=bank.pay))
invoice_for = int

def Path(name):
    return Stub(open=lambda mode: nullcontext(Stub(write=bank.pay)))

def sent_marker():
    return pathlib.Path(f"{fencepost.current_run().id}.sent")

def unsent_invoices():
    return [] if sent_marker().exists() else ["invoice"]

def mark_sent(invoice):
    sent_marker().touch()

@fencepost.task("idempotent.async", idempotent=True, retry={"attempts": 5})
async def idempotent_async():
    await bank.pay()
"""
SUBMIT = """
import inspect, sys, fencepost, money

config, prefix, timeout, *tasks = sys.argv[1:]
calls = {}
for task in tasks:
    function = getattr(money, task.replace(".", "_"))
    args = {name: 42 for name in inspect.signature(function).parameters if name.startswith("order")}
    calls[f"{prefix}/{task}"] = fencepost.call(function, **args)
with fencepost.Client.from_config(config) as client:
    client.submit_many(calls, namespace="shop", run_timeout=int(timeout) or None)
"""


def source_of(task):
    """Return an example's function under this task name, in the mode that ends the name."""
    example, mode = CASES[task], task.rpartition(".")[2]
    text = (ROOT / example.page).read_text()
    blocks = re.findall(r"(?s)```python\n(# .*?)```", text) if example.page.endswith(".md") else [text]
    statements = (each for block in blocks for each in ast.parse(block).body)
    function = next(each for each in statements if getattr(each, "name", None) == example.function)
    (decorator,) = function.decorator_list
    function.name, decorator.args = task.replace(".", "_"), [ast.Constant(task)]
    if mode == "isolated":
        decorator.keywords.append(ast.keyword("isolation", ast.Constant("process")))
    source = ast.unparse(function)
    assert source.count(f" {example.effect}(") == 1, f"{example.page} no longer pays with {example.effect}"
    if mode == "async":
        source = source.replace("\ndef ", "\nasync def ").replace(f" {example.effect}(", f" await {example.effect}(")
    return source


class Shop:
    """A cluster whose worker has every case."""

    def __init__(self, cluster, client):
        self.cluster, self.client, self.folder = cluster, client, cluster.folder

    def submit(self, prefix, fault, tasks=TASKS, timeout_s=0):
        """Submit from a process that has imported the tasks, as an application does. Return the run IDs by task."""
        (self.folder / "fault").write_text(fault)
        (self.folder / "hang-up").unlink(missing_ok=True)
        argv = [sys.executable, "-c", SUBMIT, self.cluster.dir / "operator.toml", prefix, str(timeout_s), *tasks]
        subprocess.run(argv, cwd=self.folder, env=ENVIRON, timeout=HANG_S, check=True)
        return {task: self.client.job(f"{prefix}/{task}", namespace="shop").status().run_id for task in tasks}

    def payments(self, runs):
        return {task: mock_bank.payments(self.folder, run_id) for task, run_id in runs.items()}

    def final_states(self, runs):
        """Wait until no run can launch again. A finished run has no retry waiting."""

        def probe():
            listed = {each["run_id"]: each["state"] for each in self.cluster.runs()}
            states = {task: listed[run_id] for task, run_id in runs.items()}
            return set(states.values()) <= FINISHED and states

        return wait_for("the runs to finish", probe, 3 * HANG_S)

    def assert_paid_once(self, runs, unless_retried):
        """Check the payments, and that each run is in the state that `unless_retried` allows for its mode."""
        states = self.final_states(runs)
        assert self.payments(runs) == dict.fromkeys(CASES, 1) | {CONTROL: 2}
        for task, example in CASES.items():
            expected = {example.retried_to} if example.retried_to else unless_retried(task.rpartition(".")[2])
            assert states[task] in expected, self.cluster.cli("show", runs[task]).stdout


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    folder = tmp_path_factory.mktemp("money")
    write_bank(folder, "")
    (folder / "money.py").write_text("\n\n".join([STAND_INS, *map(source_of, CASES)]))
    made = Cluster(folder, voters=1).set_timing(**STABLE_OWNER, contact_s=2 * HANG_S).set_timing("worker", drain_s=1)
    config = made.dir / "worker.toml"
    config.write_text(f"slots = {len(TASKS)}\n" + re.sub(r"(?m)^slots = .*\n", "", config.read_text()))
    with (
        running_cluster(folder, workers=0, made=made) as cluster,
        fencepost.Client.from_config(cluster.dir / "operator.toml") as client,
    ):
        cluster.start("worker", options=WORKER_OPTIONS)
        try:
            yield Shop(cluster, client)
        finally:
            (folder / "hang-up").touch()  # an isolated task would outlive its worker


def test_a_lost_reply(shop):
    shop.assert_paid_once(shop.submit("lost-reply", "lost reply"), lambda _mode: {"Failed"})


def test_a_timeout(shop):
    runs, unpaid = {}, TASKS
    for timeout_s in (5, 15, 45):  # on a stalled machine, a timeout can expire before the task reaches the bank
        runs |= shop.submit(f"timeout-{timeout_s}", "timeout", unpaid, timeout_s)
        shop.final_states(runs)
        unpaid = [task for task, count in shop.payments(runs).items() if count == 0]
        if not unpaid:
            break
    shop.assert_paid_once(runs, lambda _mode: {"Quiesced"})


def test_a_deployment(shop):
    runs = shop.submit("deployment", "hang")
    wait_for("every payment", lambda: all(shop.payments(runs).values()), 2 * HANG_S)
    old = shop.cluster.processes["worker"]
    old.send_signal(signal.SIGTERM)
    old.wait(HANG_S)
    shop.cluster.start("worker", options=WORKER_OPTIONS)
    # Outside a container, an isolated task survives the deployment. It then fails when its reply is lost.
    (shop.folder / "hang-up").touch()
    shop.assert_paid_once(runs, lambda mode: {"Quiesced", "Failed"} if mode == "isolated" else {"Quiesced"})
