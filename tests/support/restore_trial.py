"""A restore of 22 unfinished runs on a real kubelet, by an operator who types only the commands that are printed."""

import re
import shlex
import time
from datetime import datetime

from tests.support.node_release import LONG_S
from tests.support.processes import wait_for

EXEC = "kubectl -n fencepost exec -i fencepost-voter-1"
JOBS = 20
TASKS = """
import time
from shop.invoices import DATA

def record_and_hold(name, run):
    record(f"{name} {run.instant:%Y-%m-%dT%H:%M:%SZ}")
    while (DATA / "hold").exists():
        time.sleep(0.1)

@fencepost.task("shop.payout")
def payout(run):
    record_and_hold("payout", run)

@fencepost.task("shop.report")
def report(run):
    record_and_hold("report", run)

@fencepost.task("shop.mail")
def mail(n: int):
    record(f"mail {n}")
"""
SCHEDULES = """
schedule = [
  { namespace = "shop", name = "payout", cron = "* * * * *", required = true, idempotent = false, call.task = "shop.payout" },
  { namespace = "shop", name = "report", cron = "* * * * *", required = true, idempotent = true, call.task = "shop.report" },
]
"""
SUBMIT = f"""
import fencepost
with fencepost.Client.from_config("/etc/fencepost/operator.toml") as client:
    for n in range({JOBS}):
        client.submit("shop.mail", namespace="shop", id=str(n), args={{"n": n}}, delay=40 + 2 * n, idempotent=True)
"""


def recorded(shop, name):
    """Return the scheduled time or number in each of a task's effects."""
    return sorted(each.split()[1] for each in shop.effects() if each.startswith(name))


def back_up_unfinished_work(shop):
    """Back up two running occurrences and the delayed jobs, and wait for a payout that the backup lacks."""
    (shop.folder / "schedules.toml").write_text(SCHEDULES)
    shop.run_documented("< schedules.toml", before="touch shop-data/hold")
    wait_for("both tasks", lambda: len(shop.effects()) == 2, LONG_S)
    shop.run(f"{EXEC} -- /opt/fencepost/bin/python3 -c {shlex.quote(SUBMIT)}")
    shop.run_documented("backup --into", "cp fencepost-voter-1")
    shop.run("rm shop-data/hold")
    wait_for("the next payout", lambda: len(recorded(shop, "payout")) > 1, LONG_S)


def wait_for_a_missed_minute():
    minute = time.time() // 60
    wait_for("an occurrence during the outage", lambda: time.time() // 60 > minute, LONG_S)


def wait_for_a_blocked_occurrence(shop):
    """Return just after the restored runs have caused a skip, which leaves a minute until the list of skips grows."""

    def count():
        return shop.read("status")["outstanding_counts"].get("shop", 0)

    def are_workers_back():
        preview = "attest --restored --config /etc/fencepost/recovery.toml --attester a --statement b --evidence c"
        return "This attestation covers" in shop.cli(preview)

    wait_for("the end of the wait for workers", are_workers_back, LONG_S)
    before = count()
    wait_for("a skip of each schedule", lambda: count() >= before + 2, LONG_S)


class Operator:
    """Types commands at an 80-column terminal in a voter's pod, and counts them."""

    def __init__(self, shop):
        self.shop, self.commands = shop, []

    def type(self, command, answer=""):
        """Return the command's output, with continued commands joined as a shell joins them."""
        self.commands.append(command)
        filled = command.replace("NAME", "On-call").replace("TEXT", "'checked, OPS-12'")
        in_pod = f"{EXEC} -t -- env NO_COLOR=1 COLUMNS=80 sh -c {shlex.quote(filled)}"
        shown = self.shop.run(f"echo {answer} | script --quiet --return --command {shlex.quote(in_pod)} /dev/null")
        print(f"$ {filled}\n{shown}")  # noqa: T201 -- the transcript for a failure
        return re.sub(r" \\\n+ +", " ", shown)


def printed(start, text):
    """Return the first command with this start that has a line of its own or is in backticks."""
    return re.search(rf"(?m)(?:^  |`)(fencepost {start}[^`\n]*)", text)[1]


def follow_the_printed_commands(shop):
    """Decide each run and occurrence by its effects, and return the commands that led to a clean status."""
    operator = Operator(shop)
    unknown = operator.type("fencepost unknown | cat")  # a terminal gets the interactive `recover` instead
    outstanding = operator.type("fencepost runs --outstanding")
    attested = operator.type(printed("attest --restored", unknown), answer="y")
    assert f"attested {JOBS + 2} restored runs" in attested
    operator.type(printed("rerun --restored", attested))
    operator.type(printed("resolve", attested))  # the payout that was running has its effect

    resolve = printed("resolve shop/payout", outstanding)
    first, last = re.search(r"--from (\S+)", resolve)[1], max(re.findall(r"--to (\S+)", outstanding))
    last_paid = max(each for each in recorded(shop, "payout") if each <= last)
    operator.type(re.sub(r"--to \S+", f"--to {last_paid}", resolve))
    backfill = printed("backfill", attested)
    operator.type(f"{backfill} shop/payout --from {last_paid.replace(':00Z', ':01Z')} --to {last}")
    operator.type(f"{backfill} shop/report --from {first} --to {last}")

    wait_for("the queued work", lambda: not shop.read("runs --outstanding") + shop.read("runs --state Pending"), LONG_S)
    # The image also declares schedules that this trial does not apply.
    (problem,) = re.findall(r"(?m)^- (.*)", operator.type("fencepost status"))
    assert "never applied" in problem
    return operator.commands


def check_the_effects(shop):
    """Require one payout and at least one report for every minute, and every job's mail."""
    for times in (recorded(shop, "payout"), sorted(set(recorded(shop, "report")))):
        seconds = [int(datetime.fromisoformat(each).timestamp()) for each in times]
        assert seconds == list(range(seconds[0], seconds[-1] + 1, 60))
        assert len(seconds) >= 4  # running in the backup, done after it, missed, and blocked
    assert set(map(int, recorded(shop, "mail"))) == set(range(JOBS))
