from itertools import pairwise
from statistics import mean, stdev

import pytest

from bench.support.clients import Submission


def all_calls(submission):
    return [call for client in range(submission.clients) for call in submission.calls_of(client)]


@pytest.mark.parametrize(("per_call", "calls"), [(None, 4), (1, 100), (3, 36), (20, 8)])
def test_the_clients_submit_each_job_once_without_a_pause(per_call, calls):
    planned = all_calls(Submission(100, clients=4, per_call=per_call, first=7))
    assert sorted(order for _, orders in planned for order in orders) == list(range(7, 107))
    assert [at_s for at_s, _ in planned] == [0] * calls


def test_random_arrivals_have_the_gaps_of_a_poisson_process():
    times_s = sorted(at_s for at_s, _ in all_calls(Submission(4_000, clients=32, per_call=1, jobs_per_s=200)))
    gaps_s = [later - earlier for earlier, later in pairwise(times_s)]
    assert (mean(gaps_s), stdev(gaps_s)) == pytest.approx((0.005, 0.005), rel=0.05)
