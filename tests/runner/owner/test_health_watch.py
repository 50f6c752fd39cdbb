"""The owner notifies about lasting cluster problems and about their resolution."""

from fencepost.runner.checkpoint.ops.schedule_ops import ClusterTrouble
from fencepost.runner.owner.health_watch import MIN_DURATION_S, HealthWatch, find_problems
from tests.support import rows

AWAY = ("voter_away", "node3")


def test_a_brief_problem_is_not_notified() -> None:
    watch = HealthWatch()
    assert list(watch.update([AWAY], [], 10.0)) == []
    assert list(watch.update([], [], 10.0 + MIN_DURATION_S)) == []
    assert list(watch.update([AWAY], [], 20.0 + MIN_DURATION_S)) == [], "it counts anew"


def test_a_lasting_problem_is_notified_once_and_its_resolution_at_once() -> None:
    watch = HealthWatch()
    list(watch.update([AWAY], [], 10.0))
    assert list(watch.update([AWAY], [], 10.0 + MIN_DURATION_S)) == [ClusterTrouble(*AWAY, is_over=False)]  # type: ignore[arg-type]
    assert list(watch.update([AWAY], [AWAY], 20.0 + MIN_DURATION_S)) == []
    assert list(watch.update([], [AWAY], 30.0 + MIN_DURATION_S)) == [ClusterTrouble(*AWAY, is_over=True)]  # type: ignore[arg-type]


def test_a_new_owner_does_not_repeat_a_notified_problem() -> None:
    assert list(HealthWatch().update([AWAY], [AWAY], 0.0)) == []


def test_a_pool_needs_a_connected_undrained_worker() -> None:
    def found(*contacts: object, drained: tuple[str, ...] = ()) -> list[tuple[str, str]]:
        off = dict.fromkeys(drained, 0)
        return list(find_problems((), ["reports"], contacts, off, served_s=100.0, contact_s=30.0))  # type: ignore[arg-type]

    alone = [("no_worker", "reports")]
    w1 = rows.contact("w1", served_s=90.0)
    assert found(w1) == []
    assert found() == alone
    assert found(rows.contact("w1", served_s=60.0)) == alone
    assert found(w1, drained=("w1",)) == alone
    assert found(rows.contact("w1", served_s=90.0, slots=0)) == alone, "it runs nothing and takes nothing: a full disk"
    assert found(rows.contact("w1", served_s=90.0, pools=frozenset({"other"}))) == alone
