"""`fencepost join` while a voter hangs."""

from pathlib import Path
from secrets import token_hex

from fencepost.client.sync import RetryPolicy
from fencepost.commands.join import redeem_invitation
from fencepost.config.invitation import Invitation
from fencepost.models.credentials import Joined
from tests.support.scripted_voter import KEY, ScriptedVoter, hangs_up, responds


def test_a_host_joins_although_the_first_voter_takes_requests_and_does_not_answer(tmp_path: Path) -> None:
    with ScriptedVoter(*[hangs_up] * 3) as hangs, ScriptedVoter(responds(Joined, {})) as well:
        urls = [hangs.url, well.url]
        invitation = Invitation(
            name="vera", role="viewer", secret="s" * 64, admission_urls=urls, management_urls=urls, pools=None, ca=None
        )
        patience = RetryPolicy(mono_s=lambda: 0.0, sleep=lambda _: None)
        assert redeem_invitation(tmp_path / "hers", invitation, patience, lambda: KEY, token_hex).startswith(
            "joined as vera"
        )
    assert [len(voter.requests) for voter in (hangs, well)] == [1, 1]
