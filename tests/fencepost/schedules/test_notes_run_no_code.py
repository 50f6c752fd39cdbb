"""Composing the notes of `apply --tasks`, `dev` and `up` runs none of the application's code."""

import msgspec

import fencepost
from fencepost.models.definitions import ApplyBody
from fencepost.process.source_notes import source_notes

evaluations = []


def amount_type():
    evaluations.append("amount")
    return int


def test_the_note_on_an_argument_evaluates_no_annotation(monkeypatch):
    monkeypatch.setattr("fencepost.worker.task._tasks", {})

    @fencepost.task("pay")
    def pay(amount: "amount_type()"): ...

    call = {"task": "pay", "args": {"amount": 1, "required": True}}
    schedule = {"namespace": "shop", "name": "pay", "cron": "@daily", "call": call}
    evaluations.clear()
    (note,) = source_notes(msgspec.convert({"schedules": [schedule]}, ApplyBody), has_modules=True)
    assert "required is under args" in note
    assert evaluations == []
