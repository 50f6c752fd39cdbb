"""A command-line client whose voters are functions."""

from fencepost.client.sync import Client, RetryPolicy
from fencepost.failover.selector import VoterSelector

NO_RETRY = RetryPolicy(mono_s=lambda: 0.0, sleep=lambda _: None, total_s=0.0)


def client_of(voters, retry=NO_RETRY, **options):
    """Return a client for `voters`, which maps names to functions of a method, target, body and headers."""

    def send(request):
        return voters[request.voter](request.method, request.target, request.body, request.headers)

    return Client(VoterSelector(voters, retry.mono_s), send, retry, **options)
