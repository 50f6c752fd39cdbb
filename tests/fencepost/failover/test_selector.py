"""A request to `a` waits in virtual time, while each address answers probes as scripted."""

from itertools import cycle

import pytest

from fencepost.failover.probe import NO_VIEW, OwnerView, read_view
from fencepost.failover.selector import VoterSelector

TICK_S = 0.125


def answers(voter, owner, term=1, *, after_s=0.0):
    return lambda _: (after_s, OwnerView(voter, owner, term))


def elects(voter, owner, at_s):
    return lambda now_s: (0.0, OwnerView(voter, "a", 1) if now_s < at_s else OwnerView(voter, owner, 2))


def hangs(_):
    return float("inf"), None


def lacks_the_probe(_):
    return 0.0, NO_VIEW


def balances(*voters):
    turns = cycle(voters)

    def answer(now_s):
        voter = next(turns)
        return voter(now_s)

    return answer


class Wait:
    """Ends when the selector abandons the request, or after a minute."""

    def __init__(self, *voters, requests=1):
        addresses = dict(zip("abc", voters, strict=False))
        self.now_s, self.sent = 0.0, []
        self.selector = selector = VoterSelector(addresses, lambda: self.now_s)
        while self.now_s < 60 and not selector.reason_to_abandon("a", 0.0):
            for _ in range(requests):
                self.sent += [(probe, *addresses[probe.url](self.now_s)) for probe in selector.start_probes()]
            for probe, delay_s, view in self.sent:
                if probe.view is None and self.now_s >= probe.sent_s + delay_s:
                    selector.record_answer(probe, view)
            self.now_s += TICK_S


@pytest.mark.parametrize(
    ("voters", "within_s", "then"),
    [
        pytest.param((hangs, answers("b", "c"), answers("c", "c")), 0.5, "c", id="hung follower"),
        pytest.param((hangs, elects("b", "c", 1), elects("c", "c", 1)), 1.25, "c", id="hung owner"),
        pytest.param((answers("a", "a"), answers("b", "b", 2)), 0.25, "b", id="deposed owner"),
        pytest.param((hangs, answers("b", "a")), 3, "b", id="only its peers reach the owner"),
        pytest.param((hangs, lacks_the_probe), 3, "b", id="older voters"),
        pytest.param((balances(answers("b", "c"), answers("c", "c"), hangs),), 0.5, "a", id="load balancer"),
    ],
)
def test_a_request_is_abandoned_on_evidence(voters, within_s, then):
    wait = Wait(*voters)
    wait.selector.record_failure("a")
    assert within_s - 0.25 <= wait.now_s <= within_s
    assert next(wait.selector.candidates()) == then


@pytest.mark.parametrize(
    "voters",
    [
        pytest.param((answers("a", "a"), answers("b", "a")), id="slow request"),
        pytest.param((answers("a", "b"), answers("b", "b")), id="slow relayed request"),
        pytest.param((answers("a", "a", after_s=2), answers("b", "a")), id="overloaded owner"),
        pytest.param((answers("a", "b", after_s=2.25), answers("b", "b", after_s=2)), id="overloaded caller"),
        pytest.param((answers("a", "a", 2), hangs, answers("c", "b", 1)), id="other voters hang or lag"),
        pytest.param((answers("a", "a"), answers("b", None, 9)), id="a candidate without votes"),
        pytest.param((lacks_the_probe, answers("b", "b")), id="older voter"),
        pytest.param((hangs, hangs, hangs), id="no voter responds"),
    ],
)
def test_slowness_alone_abandons_nothing(voters):
    assert Wait(*voters).now_s == 60


def test_waiting_requests_share_probes_which_become_rarer():
    wait = Wait(answers("a", "a"), answers("b", "a"), requests=20)
    assert len([probe for probe, *_ in wait.sent if probe.url == "a" and probe.sent_s >= 30]) == 15


def test_a_later_request_is_not_abandoned_on_earlier_probes():
    wait = Wait(hangs, answers("b", "b"))
    assert wait.selector.reason_to_abandon("a", wait.now_s) is None


def test_a_cancelled_probe_is_no_evidence():
    now = [0.0]
    selector = VoterSelector("ab", lambda: now[0])
    of_a, of_b = selector.start_probes()
    selector.record_answer(of_b, OwnerView("b", "b", 1))
    selector.record_cancelled(of_a)
    now[0] = 3.5
    assert selector.reason_to_abandon("a", 0.0) is None


@pytest.mark.parametrize(("status", "view"), [(404, NO_VIEW), (502, None), (200, None)])
def test_a_response_without_a_view_names_no_owner(status, view):
    assert read_view(status, b"<html>") == view
