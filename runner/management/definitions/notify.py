"""One rule of notices, from a body to its definition in the op; the same checks wherever it was written."""

from fencepost.models.requests import NotifyBody
from fencepost.runner.management.definitions.policies import BadPolicy
from fencepost.runner.management.definitions.schedule import check_command
from fencepost.runner.schedule_spec import CLUSTER_NEWS, OnNews, Retry, ScheduleSpec
from fencepost.worker.protocol import Target, WebhookTarget


def rule_of(body: NotifyBody, schedule_id: str = "") -> ScheduleSpec:
    """Return a rule's definition: a schedule whose trigger is news.

    Raises:
        BadPolicy: a kind of news stands twice, or parts of it do not go together.
    """
    of_cluster = body.namespace is None
    if of_cluster is not CLUSTER_NEWS.issuperset(body.on) or (not of_cluster and not CLUSTER_NEWS.isdisjoint(body.on)):
        named = " and ".join(sorted(CLUSTER_NEWS))
        raise BadPolicy(("on",), f"{named} are of the cluster: write them, and no other, in a rule without a namespace")
    if (body.endpoint is None) is (body.command is None) or (of_cluster and body.endpoint is None):
        raise BadPolicy((), "write exactly one of endpoint and command; a rule without a namespace has an endpoint")
    if body.endpoint is not None and of_cluster is not ("/" in body.endpoint):
        raise BadPolicy(("endpoint",), "with a namespace write its name alone, without one NAMESPACE/NAME")
    if of_cluster and body.schedules != "*":
        raise BadPolicy(("schedules",), "it goes with a namespace; leave it out")
    if len(set(body.on)) < len(body.on):
        raise BadPolicy(("on",), "a kind stands twice; remove one")
    if body.command is not None:
        check_command(body.command)
    tells: Target = body.command or WebhookTarget((body.endpoint or "").rpartition("/")[2], "")
    return ScheduleSpec(
        namespace=body.home,
        name=body.name,
        schedule_id=schedule_id,
        trigger=OnNews(tuple(sorted(body.on)), body.schedules, body.body),
        timezone="UTC",
        overlap="allow",
        pool=body.pool,
        on_unknown="hold" if body.command is None else "release",
        retry=Retry(attempts=None if body.command is None else 1),
        target=tells,
    )
