"""A job that was cancelled before it launched does not swallow its replacement."""

import pytest

import fencepost

JOB = {"namespace": "shop", "id": "renewal-7"}


@pytest.fixture
def client():
    with fencepost.testing.Client() as client:
        yield client


@pytest.mark.parametrize("delay", [0, 600])
def test_its_id_is_refused_except_to_its_own_key(client, delay):
    key = fencepost.new_key()
    client.submit("renew", delay=delay, key=key, **JOB).cancel()
    with pytest.raises(fencepost.Conflict) as refusal:
        client.submit("renew", **JOB)
    assert refusal.value.code == "job_cancelled"
    assert client.submit("renew", delay=delay, key=key, **JOB).created


def test_a_batch_submits_its_other_jobs(client):
    client.submit("renew", **JOB).cancel()
    with pytest.raises(fencepost.BatchError) as batch:
        client.submit_many({each: fencepost.NewJob("renew") for each in ("renewal-7", "renewal-8")}, namespace="shop")
    assert {job_id: error.code for job_id, error in batch.value.errors.items()} == {"renewal-7": "job_cancelled"}
    assert batch.value.jobs["renewal-8"].created


def test_a_resolved_job_is_returned(client):
    run_id = client.submit("renew", **JOB).cancel().run_id
    client.resolve(run_id, "not_needed", because="the customer has left")
    assert client.submit("renew", **JOB).state == "Cancelled"


def test_a_job_that_has_launched_is_returned(client):
    @fencepost.task("renew", retry={"attempts": 2, "backoff": 600})
    def renew():
        raise fencepost.RetryLater(600)

    job = client.submit("renew", **JOB)
    client.advance()
    job.cancel()
    assert client.submit("renew", **JOB).state == "Cancelled"
