"""`fencepost join` while a voter hangs, and the addresses that it shares with `init`."""

from pathlib import Path
from secrets import token_hex

import pytest

from fencepost.client.sync import RetryPolicy
from fencepost.commands.init import host_argument
from fencepost.commands.join import redeem_invitation
from fencepost.config.invitation import Invitation
from fencepost.main import main
from fencepost.models.access.credentials import Joined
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


@pytest.mark.parametrize(
    "host", ["0.0.0.0", "::", "0::0", "224.0.0.1", "10.0.0.256", "10.0.5", "010.0.0.5", "a..b", "a-.b", "a" * 64]
)
def test_an_address_that_no_host_can_reach_is_refused(tmp_path, capsys, host):
    assert main(["init", str(tmp_path / "new"), "--voters", "1", "--host", f"node1={host}"]) == 2
    assert main(["voter", "invite", "node2", "--host", host]) == 2
    assert capsys.readouterr().err.count("argument --host") == 2
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("host", ["10.0.0.5", "fd00::5", "db-1", "3com.example", "1.voters.example"])
def test_an_ordinary_address_is_accepted(host):
    assert host_argument(f"node1={host}") == ("node1", host)
