"""`validate` and `dev` find the defaults of an unscheduled task that a voter would refuse."""

import sys

import pytest

import fencepost
from fencepost.commands.validate import load_sources
from fencepost.errors import InputError
from fencepost.main import main
from fencepost.process.dev.schedule_follower import ScheduleFollower

JOB = {"namespace": "shop", "id": "a"}
VALIDATE = ["validate", "--tasks", "mailer"]


@pytest.fixture
def write_task(tmp_path, monkeypatch):
    def write_task(**settings):
        text = (
            f"import fencepost\n@fencepost.task('mail', idempotent=True, aliases='old', **{settings})\ndef mail(): ..."
        )
        (tmp_path / "mailer.py").write_text(text)

    monkeypatch.setattr("fencepost.worker.task._tasks", {})
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.chdir(tmp_path)
    yield write_task
    sys.modules.pop("mailer", None)


@pytest.mark.parametrize(
    ("settings", "key"),
    [
        ({"required": True, "required_within": "1h30"}, "required_within"),
        ({"required": True, "required_within": 0.5}, "required_within"),
        ({"retry": {"backoff": "10m", "max": "5m"}}, "retry.backoff"),
        ({"retry": {"backoff": "8d"}}, "retry.backoff"),
        ({"retry": {"factor": 101}}, "retry.factor"),
        ({"timeout": "30d"}, "timeout"),
    ],
)
def test_validate_notes_the_reason_for_which_a_submission_is_refused(write_task, capsys, settings, key):
    write_task(**settings)
    assert main(VALIDATE) == 0
    (note,) = capsys.readouterr().err.splitlines()
    subject, reason = note.split(f"are refused: {key}: ")
    assert "note: task mail " in subject
    with pytest.raises(fencepost.Refused) as refused:
        fencepost.testing.Client().submit("mail", **JOB)
    assert reason in str(refused.value)


@pytest.mark.processes
def test_dev_prints_the_note(write_task, tmp_path):
    write_task(timeout="1h30")
    lines = []
    ScheduleFollower(None, tmp_path / "followed", None, lines.append, lambda: 0, modules=["mailer"]).apply_if_changed()
    assert lines[-1].startswith("note: task mail has an invalid setting")


@pytest.mark.parametrize(("override", "max_ms"), [({}, 600_000), ({"backoff": 1}, 300_000), ({"max": "1h"}, 3_600_000)])
def test_an_omitted_max_is_at_least_the_backoff(write_task, capsys, override, max_ms):
    write_task(retry={"attempts": 4, "backoff": "10m"})
    assert (main(VALIDATE), capsys.readouterr().err) == (0, "")
    client = fencepost.testing.Client()
    job = client.submit("mail", retry=override, **JOB).wait()
    assert client.get_run(job.run_id).retry.max_ms == max_ms
    fencepost.schedule("shop/mail", "mail", every=60, retry=override)
    assert load_sources([], ["mailer"]).schedules[0].retry.max_ms == max_ms


def test_tasks_without_a_schedule_are_valid_but_nothing_to_apply(write_task, tmp_path):
    write_task()
    assert main(VALIDATE) == 0
    with pytest.raises(InputError, match="no schedules are declared"):
        load_sources([], ["mailer"])
    (tmp_path / "empty.toml").touch()
    assert main([*VALIDATE, "empty.toml"]) == 2


@pytest.mark.usefixtures("write_task")
def test_a_module_with_neither_tasks_nor_schedules_is_invalid(tmp_path, capsys):
    (tmp_path / "mailer.py").touch()
    assert main(VALIDATE) == 2
    assert "no tasks or schedules" in capsys.readouterr().err


def test_a_client_logs_the_note_if_its_schedule_overrides_the_invalid_default(write_task, capsys, caplog):
    write_task(timeout="30d")
    assert main(VALIDATE) == 0
    printed = capsys.readouterr().err
    fencepost.testing.Client().put_schedule("shop/mail", task="mail", every=60, run_timeout=60)
    (note,) = caplog.messages
    assert note in printed
