"""`fencepost delete` names the outstanding work that survives it."""

from fencepost.main import main
from fencepost.models.schedules import ScheduleDeleted
from tests.support.live_management import NAME, TICK
from tests.support.management import decoded
from tests.support.scripted_voter import ScriptedVoter, responds, responds_json, write_operator_config
from tests.support.shop import Shop


def test_only_a_schedule_with_outstanding_work_gets_the_warning():
    shop = Shop()
    required = TICK | {"required": True}
    assert shop.post("/v1/apply", {"schedules": [required, required | {"name": "healthy"}]}).status == 200
    run_id = shop.run(decoded(shop.post("/v1/trigger", NAME))["run_id"])
    assert "resolve it" not in shop.cli("delete demo/healthy")
    _, command = shop.cli("delete demo/tick").split("otherwise resolve it; to list it: ")
    assert run_id in shop.cli(command)


def test_a_voter_that_rejects_the_lookup_leaves_the_deletion_done(tmp_path, capsys):
    rejection = responds_json(400, {"detail": "Unknown parameter outstanding.", "certainty": "not_done"})
    with ScriptedVoter(responds(ScheduleDeleted, {"open_runs": 0}), rejection) as voter:
        assert main(["delete", "demo/tick", "--config", write_operator_config(tmp_path, voter.url)]) == 0
    assert (len(voter.requests), capsys.readouterr().err) == (2, "")
