import pytest

from fencepost.cluster.errors import FailStop
from fencepost.cluster.raft.state_digests import MAX_INDICES, DigestComparison, has_diverged

A, B, C = b"a", b"b", b"c"
NAMES = ("node1", "node2", "node3", "node4", "node5")


def odd_ones(claimed: str, voters: int, leader: str | None) -> set[str]:
    """Return who stops when the voters, in order, claimed these letters; a dot has said nothing."""
    claims = {name: letter.encode() for name, letter in zip(NAMES, claimed, strict=False) if letter != "."}
    return {name for name in NAMES[:voters] if has_diverged(claims, name, voters=voters, leader=leader)}


@pytest.mark.parametrize(
    ("claimed", "leader", "stop"),
    [
        ("aaa", "node1", set()),
        ("aab", "node3", {"node3"}),  # the minority, though it leads
        ("baa", "node2", {"node1"}),
        ("aa.", "node1", set()),
        ("ab.", "node1", set()),  # the third will decide
        (".ab", None, set()),
        ("abc", "node2", {"node1", "node3"}),  # nobody will: the leader's word
        ("abc", None, set()),
        ("ab", "node1", {"node2"}),
        ("ab", "node2", {"node1"}),
        ("a.", "node2", set()),
        ("aabb.", "node1", set()),
        ("aabbc", "node3", {"node1", "node2", "node5"}),
        ("aaabc", "node4", {"node4", "node5"}),
        ("aaa.b", "node1", {"node5"}),
        ("aab..", "node3", set()),
        ("abc..", "node1", set()),  # two more could make three of any of them
        ("abcd.", "node1", {"node2", "node3", "node4"}),
    ],
)
def test_the_minority_digest_decides_which_voters_stop(claimed: str, leader: str | None, stop: set[str]) -> None:
    assert odd_ones(claimed, len(claimed), leader) == stop


def test_a_possible_majority_is_never_stopped() -> None:
    for code in range(4**5):
        claimed = "".join(".abc"[code // 4**place % 4] for place in range(5))
        for leader in (None, *NAMES):
            stopped = odd_ones(claimed, 5, leader)
            for letter in "abc":
                could_be = {name for name, digest in zip(NAMES, claimed, strict=True) if digest in {letter, "."}}
                if len(could_be) >= 3:
                    agreed = {name for name, digest in zip(NAMES, claimed, strict=True) if digest == letter}
                    assert not agreed & stopped, f"{claimed}, leader {leader}: {agreed} may be the majority"


def test_digests_are_compared_at_equal_indices_and_the_error_names_the_index() -> None:
    digests = DigestComparison("node1", NAMES[:3])
    digests.compare("node1", [(256, A), (300, B)], "node1")
    digests.compare("node2", [(256, A), (299, C)], "node1")
    digests.compare("node3", [(300, C)], "node1")
    assert "node3 at entry 300" in str(digests.dispute)
    with pytest.raises(FailStop, match=r"node2, node3 at entry 300.*checkpoint\.db"):
        digests.compare("node2", [(300, C)], "node1")


def test_a_dispute_ends_when_the_majority_agrees_with_this_voter() -> None:
    digests = DigestComparison("node1", NAMES[:3])
    digests.compare("node1", [(300, A)], None)
    digests.compare("node2", [(300, B)], None)
    assert "node3" in str(digests.dispute)
    digests.compare("node3", [(300, A)], None)
    assert digests.dispute is None


def test_digests_from_a_closed_link_are_discarded() -> None:
    digests = DigestComparison("node1", NAMES[:3])
    digests.compare("node2", [(300, B)], None)
    digests.compare("node3", [(300, B)], None)
    digests.drop_digests("node2")
    digests.compare("node1", [(300, A)], None)
    assert "node3" in str(digests.dispute)


def test_stored_digests_are_bounded() -> None:
    digests = DigestComparison("node1", NAMES[:3])
    for index in range(1, 3 * MAX_INDICES):
        digests.compare("node2", [(index, A)], None)
    assert len(digests._digests) == MAX_INDICES
    digests.compare("node1", [(1, B)], None)
    assert digests.dispute is None
