"""Lists, reruns and cancellations by filter, against the real state machine."""

import asyncio
import json
import re
from itertools import count

import pytest

from fencepost.cli.output import plain
from fencepost.cli.text.change_text import format_outcome
from fencepost.client import bulk
from fencepost.client.results import Result
from fencepost.client.sync import Client
from fencepost.cluster.errors import NotApplied, NotAppliedReason
from fencepost.cluster.http.auth import Principal
from fencepost.errors import InputError, Uncertain
from fencepost.main import main
from fencepost.models.recovery.attestations import HostAttested
from fencepost.runner.checkpoint.ops.attempt_ops import LoseOp
from fencepost.runner.checkpoint.ops.job_ops import StartJobs
from fencepost.runner.checkpoint.ops.management_ops import ReserveKey
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.jobs import job_rows
from fencepost.runner.checkpoint.tables.runs import selection
from fencepost.runner.ids import format_timestamp, uuid7
from fencepost.runner.management.api.bulk import bulk_routes as routes
from tests.support.management import RECOVERY, TOKENS, decoded
from tests.support.scripted_voter import ScriptedVoter, responds_json, write_operator_config
from tests.support.shop import Shop


@pytest.fixture
def shop(monkeypatch):
    """Pages and batches hold two runs, and a page examines three."""
    monkeypatch.setattr(bulk, "MAX_BATCH", 2)
    monkeypatch.setattr("fencepost.cli.selection.MAX_BATCH", 2)
    monkeypatch.setattr(routes, "MAX_BATCH", 2)
    monkeypatch.setattr(selection, "MAX_EXAMINED", 3)
    return Shop()


def printed_json(output):
    return json.loads(re.sub(r"(?m)^fencepost: .*", "", output))


def test_lists_and_reruns_select_the_same_jobs(shop):
    runs, times = {}, {}
    for name, task, host in [
        *(("shop/a/1", "charge", "web-1"), ("shop/a/2", "mail", "web-2"), ("shop/b 1", "charge", "web-2")),
        *(("crm/a/3", "charge", "web-1"), ("crm/c", "mail", "web-1"), ("shop/d", "ship", "web-1")),
    ]:
        runs[shop.run(shop.submit(name, task), host)] = name.partition("/")[2]
        times[name] = format_timestamp(shop.owner.clock.now_ms - 1)
    shop.run(shop.submit("shop/a/fine"), succeeded=True)
    for filters, expected in {
        "--namespace shop": {"a/1", "a/2", "b 1", "d"},
        "--task charge": {"a/1", "b 1", "a/3"},
        "--prefix a/": {"a/1", "a/2", "a/3"},
        "--prefix 'b '": {"b 1"},
        "--host web-2": {"a/2", "b 1"},
        "--namespace crm --task mail --host web-1": {"c"},
        f"--since {times['shop/b 1']} --until {times['crm/c']}": {"b 1", "a/3", "c"},
        f"--ended-since {times['crm/c']}": {"c", "d"},
        "--namespace none": set(),
    }.items():
        for command in ("jobs --state Failed", "runs --state Failed", "rerun --dry-run"):
            found = [runs[each["run_id"]] for each in printed_json(shop.cli(f"{command} {filters} --json"))]
            assert sorted(found) == sorted(expected), (command, filters)
    assert shop.ids("Pending") == []


def test_only_the_latest_attempts_host_counts(shop):
    run_id = shop.run(shop.submit("shop/a"), "web-1")
    shop.cli(f"rerun {run_id}")
    shop.run(run_id, "web-2")
    assert shop.cli("rerun --host web-1") == "queued 0 reruns"


def test_an_interrupted_rerun_resumes_without_repeating_one(shop, monkeypatch):
    runs = [shop.run(shop.submit(f"shop/{n}")) for n in range(7)]
    change, calls = Client.change, count()

    def lose_the_second_response(client, call, key, because):
        result = change(client, call, key, because)
        if next(calls) == 1:
            raise Uncertain(key, "no response")
        return result

    monkeypatch.setattr(Client, "change", lose_the_second_response)
    with pytest.raises(Uncertain, match="after 2 of 7 runs") as raised:
        shop.cli("rerun --task charge")
    for run_id in runs[:4]:
        shop.run(run_id)
    late = shop.run(shop.submit("shop/late"))
    assert shop.cli(f"rerun --task charge {raised.value.retry_flags()}").endswith("queued 3 reruns")
    assert shop.ids("Pending") == ["4", "5", "6"]
    # Another option changes each request, but not the key of any rerun in it.
    output = shop.cli(f"rerun --task charge --permanent --key {raised.value.key}")
    assert output.endswith("queued 5 reruns, 4 of them in an earlier try with this key")
    assert output.count(" Pending (earlier try)") == 4
    assert (shop.ids("Failed"), late in output) == (["0", "1", "2", "3"], True)


def test_each_safeguard_of_a_single_rerun_applies(shop):
    shop.run(shop.submit("shop/failed"))
    shop.run(shop.submit("shop/declined"), permanent=True)
    shop.run(shop.submit("shop/paid"), succeeded=True)
    lost = shop.submit("shop/lost")
    shop.live.commit(LoseOp(lost, shop.start(lost), "worker_out_of_contact"))
    command = "rerun --namespace shop --state Failed --state Succeeded"
    preview, output = shop.cli(f"{command} --dry-run"), shop.cli(command)
    for text in (preview, output):
        assert "is or may be complete" in text
        assert "pass --permanent" in text
    assert (preview.endswith("would rerun 1 run"), shop.ids("Pending")) == (True, ["failed"])
    (result,) = decoded(shop.post("/v1/rerun/batch", {"run_ids": [lost], "succeeded": True, "force": True}))["results"]
    assert result["refusal"]["code"] == "uncertain"
    shop.cli(f"{command} --succeeded --permanent")
    assert (shop.ids("Pending"), shop.ids("Unknown")) == (["declined", "failed", "paid"], ["lost"])


def test_a_restore_needs_force_and_invalidates_the_key(shop):
    run_id, key = shop.run(shop.submit("shop/a")), uuid7(shop.owner.clock.now_ms, shop.random)
    shop.owner.db.execute("UPDATE head SET restored_ms = now_ms + 1")
    shop.live.machine.clear_caches()
    shop.owner.clock.now_ms += 2
    assert (
        decoded(shop.post("/v1/rerun/batch", {"run_ids": [run_id]}))["results"][0]["refusal"]["code"] == "may_have_run"
    )
    with pytest.raises(Uncertain) as raised:
        shop.cli(f"rerun --task charge --key {key}")
    assert raised.value.is_final
    shop.post("/v1/rerun/batch", {"run_ids": [run_id], "force": True})
    assert shop.ids("Pending") == ["a"]


def test_a_host_attestation_prints_commands_that_resolve_and_rerun_exactly_its_runs(shop):
    shop.run(shop.submit("shop/failed"))
    rows = []
    for name in ("earlier", "a", "b", "c"):
        run_id = shop.submit(f"shop/{name}")
        shop.live.commit(LoseOp(run_id, shop.start(run_id), "worker_out_of_contact"))
        rows.append(
            {"run_id": run_id, "attempt": 1, "row_revision": queries.attempts(shop.owner.db, run_id)[0].revision}
        )
    statement = dict.fromkeys(("attester", "statement", "evidence"), "checked") | {"host": "web-1"}
    for attempts in (rows[:1], rows[1:]):
        shop.owner.clock.now_ms += 3_600_000
        reply = shop.post("/v1/attest/host", statement | {"attempts": attempts}, principal=RECOVERY)
    printed = plain(format_outcome(Result(decoded(reply), HostAttested)))
    resolve_a, _, _ = re.findall(r"fencepost resolve .*", printed)
    *_, rerun_the_rest = re.findall(r"fencepost rerun .*", printed)
    shop.cli(resolve_a.replace("--because TEXT", "--because checked"))
    shop.cli(rerun_the_rest)
    assert (shop.ids("Pending"), shop.ids("Quiesced")) == (["b", "c"], ["a", "earlier"])


def test_scheduled_jobs_are_cancelled_before_pending_and_active_ones(shop):
    for n in range(5):
        shop.submit(f"shop/import-{n}", delay_ms=60_000)
    shop.submit("shop/import-other", "mail", delay_ms=60_000)
    pending, active = shop.submit("shop/import-pending"), shop.submit("shop/import-active")
    shop.start(active)
    command = "cancel --prefix import- --task charge"
    assert re.search(
        r"shop/import-4.*would cancel 5 runs$", shop.cli(f"{command} --state Scheduled --dry-run"), re.DOTALL
    )
    changed = [
        each.get("job") or each["run_id"] for each in json.loads(shop.cli(f"{command} --json").partition("\n")[2])
    ]
    assert changed == [*(f"shop/import-{n}" for n in range(5)), pending, active]
    assert (shop.ids("Scheduled"), shop.ids("Cancelling")) == (["import-other"], ["import-active"])


def test_a_scheduled_job_that_starts_before_its_turn_is_not_stopped(shop):
    shop.submit("shop/a", delay_ms=5)
    submit = shop.live.submit

    async def start_it_first(op):
        if isinstance(op, ReserveKey):
            return await submit(op)
        shop.owner.clock.now_ms += 5
        job = job_rows.by_name(shop.owner.db, "shop", "job:a")
        shop.live.commit(StartJobs((job.spec.schedule_id,)))
        shop.start(job.run_id(queries.head(shop.owner.db).cluster_id))
        return await submit(op)

    shop.live.submit = start_it_first
    assert shop.cli("cancel --namespace shop --pending").endswith("nothing was cancelled: the only match was left")
    assert shop.ids("Active") == ["a"]


def test_a_resumed_cancellation_leaves_jobs_that_were_submitted_since(shop):
    for n in range(3):
        shop.submit(f"shop/import-{n}", delay_ms=60_000)
    (flags,) = re.findall(r"repeat it with (.*)", shop.cli("cancel --prefix import-"))
    shop.submit("shop/import-corrected", delay_ms=60_000)
    assert shop.cli(f"cancel --prefix import- {flags}") == "cancelled 0 runs"


def test_a_batch_that_is_applied_in_part_is_not_reported_as_not_done(shop):
    run_ids = [shop.run(shop.submit(f"shop/{n}")) for n in range(2)]
    submit, calls = shop.live.submit, count()

    async def lose_ownership(op):
        if not isinstance(op, ReserveKey) and next(calls):
            raise NotApplied(NotAppliedReason.NOT_LEADER)
        return await submit(op)

    shop.live.submit = lose_ownership
    assert decoded(shop.post("/v1/rerun/batch", {"run_ids": run_ids}))["certainty"] == "unknown"
    assert decoded(shop.post("/v1/rerun/batch", {"run_ids": run_ids}))["certainty"] == "not_done"


def test_a_credential_reaches_only_its_namespaces_and_targets(shop, monkeypatch):
    app = Principal("app", "operator", namespaces=frozenset({"shop"}), targets=("task:charge",))
    monkeypatch.setitem(TOKENS, app, b"app-token-00000000")
    own, other_task = shop.run(shop.submit("shop/a")), shop.run(shop.submit("shop/b", "mail"))
    foreign = shop.run(shop.submit("crm/a"))
    shop.submit("crm/later", delay_ms=60_000)
    listed = decoded(asyncio.run(shop.owner.ask("GET", "/v1/matches", principal=app, action="rerun")))["matches"]
    assert {each["run"]["run_id"]: bool(each["refusal"]) for each in listed} == {own: False, other_task: True}
    results = decoded(shop.post("/v1/rerun/batch", {"run_ids": [own, other_task, foreign]}, principal=app))["results"]
    assert [each["refusal"] and each["refusal"]["code"] for each in results] == [None, "out_of_scope", "no_such_run"]
    shop.post("/v1/cancel/batch", {"jobs": [{"namespace": "crm", "id": "later"}]}, principal=app)
    assert (shop.ids("Pending"), shop.ids("Scheduled")) == (["a"], ["later"])


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("rerun", "RUN or a filter is required"),
        ("cancel --pending", "RUN or a filter is required"),
        ("rerun accb96c4 --task charge", "--task is not allowed with RUN"),
        ("rerun --task charge --wait", "apply to one run"),
        ("rerun --task charge --despite-evidence why", "apply to one run"),
        ("rerun --state Unknown", "Unknown"),
        ("rerun --since soon", "not a valid timestamp"),
        ("cancel --task charge --pending --state Active", "excludes"),
    ],
)
def test_invalid_arguments_are_refused(shop, line, message):
    with pytest.raises(InputError, match=message):
        shop.cli(line)


@pytest.mark.parametrize("filters", ["--prefix ''", "--namespace shop --task ''", "--task charge --as-of 7"])
def test_an_empty_or_malformed_filter_cancels_nothing(shop, filters):
    shop.submit("shop/a")
    assert re.search("is empty|as_of is", shop.cli(f"cancel {filters}"))
    assert shop.ids("Pending") == ["a"]


@pytest.mark.parametrize(("refusal", "exit_code"), [("permanent", 0), ("not_ended", 0), ("may_have_run", 1)])
def test_the_exit_code_reports_work_that_a_safeguard_left(tmp_path, capsys, refusal, exit_code):
    shop = Shop()
    shop.run(shop.submit("shop/a"))
    page = decoded(asyncio.run(shop.owner.ask("GET", "/v1/matches", action="rerun")))
    results = {"results": [{"run_id": "r1", "refusal": {"code": refusal, "message": "the reason"}}]}
    with ScriptedVoter(responds_json(200, page), responds_json(200, results)) as voter:
        assert main(["rerun", "--task", "charge", "--config", write_operator_config(tmp_path, voter.url)]) == exit_code
    assert "left run r1: the reason" in capsys.readouterr().err


def test_notifications_are_cancelled_only_by_naming_their_rule(shop):
    rule = {"namespace": "shop", "name": "page", "on": ["failed"], "command": {"argv": ["true"]}}
    assert shop.post("/v1/apply", {"notify": [rule]}).status == 200
    shop.run(shop.submit("shop/a"))
    assert shop.cli("cancel --namespace shop") == "cancelled 0 runs"
    assert shop.cli("cancel --schedule shop/page").endswith("cancelled 1 run")
