"""During an upgrade, the owner proposes commands of the old cluster version and refuses newer operations."""

from types import SimpleNamespace
from typing import Final

import msgspec
import pytest
from msgspec import UNSET, Struct, UnsetType

from fencepost.cluster.errors import NotApplied, NotAppliedReason
from fencepost.runner import schedule_spec
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.ops import versions
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Trigger
from tests.support.clock import simulate
from tests.support.rows import spec
from tests.support.runner import operation, running, tick, voter

LATER: Final = ops.VERSION + 1


class Later(Struct, frozen=True):
    name: str
    nice: int | UnsetType = UNSET


@pytest.fixture(autouse=True)
def _is_later(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make this the next version, which brought manual runs, named instants and a field."""
    since = dict.fromkeys((Trigger, schedule_spec.At, (Later, "nice")), SimpleNamespace(since=LATER))
    monkeypatch.setattr(ops, "VERSION", LATER)
    monkeypatch.setattr(versions, "SINCE", since)


def test_an_owner_proposes_under_the_clusters_version_until_that_is_raised() -> None:
    async def scenario() -> None:
        one = voter()
        one.node.cluster_version = ops.VERSION - 1
        async with running(one):
            await one.apply(tick())
            assert {command.version for command in one.log.commands} == {ops.VERSION - 1}
            one.node.cluster_version = ops.VERSION
            await one.apply(tick("other"), key="k2")
            assert one.log.commands[-1].version == ops.VERSION, "in the same epoch"

    simulate(scenario)


def test_operations_of_a_newer_version_are_rejected_until_the_upgrade() -> None:
    async def scenario() -> None:
        one = voter()
        one.node.cluster_version = ops.VERSION - 1
        async with running(one):
            await one.apply(tick(every_s=3_600))
            trigger = Trigger(operation("t1"), "demo", "tick")
            with pytest.raises(NotApplied, match="being upgraded") as refused:
                await one.runner.submit(trigger)
            assert refused.value.why is NotAppliedReason.NOT_YET
            one.node.cluster_version = ops.VERSION
            assert (await one.runner.submit(trigger)).kind == "done"

    simulate(scenario)


def test_required_version_finds_nested_new_types() -> None:
    known, later = tick(), spec("later", schedule_spec.AnyOf((schedule_spec.Every(1), schedule_spec.At((1,)))))
    assert versions.required_version(Apply(operation("a1"), (), (known,))) == ops.LOWEST_RUNNING_VERSION
    assert versions.required_version(Apply(operation("a2"), (), (known, later))) == LATER


def test_a_new_field_raises_the_required_version_only_when_set() -> None:
    assert versions.required_version(Later("a")) == ops.LOWEST_RUNNING_VERSION
    assert versions.required_version((Later("a"), Later("a", nice=0))) == LATER
    assert msgspec.json.encode(Later("a")) == b'{"name":"a"}', "and leaves no trace where it is not"
