"""Records the invitations and learned addresses that replacing a voter leaves behind. Part of `record.py`."""

from fencepost.config.files import load_node
from fencepost.config.voter_addresses import FILE_NAME as ADDRESSES
from tests.processes.access.test_voter_invitations import Host, init, join, wait_until_all_vote
from tests.support.processes import wait_for

NEW_ADDRESS = "127.0.0.9"


def record_replacement(folder):
    """Replace node3 at a new address, and invite node2 again. Return the URLs and data files of node1's host."""
    first, second, third, replacement = (Host(folder / f"host{n}", f"node{min(n, 3)}") for n in (1, 2, 3, 4))
    try:
        init(first, "--local-worker", "worker1")
        first.boot()
        join(second, first)
        join(third, first)
        wait_until_all_vote(first)
        wait_for("the worker", lambda: first.json("status")["workers"])
        lose(third, first)
        join(replacement, first, "--host", NEW_ADDRESS)
        wait_until_all_vote(first)

        def has_learned():
            return sum(NEW_ADDRESS in path.read_text() for path in first.folder.rglob(ADDRESSES)) == 2

        wait_for("the voter and the worker to learn the address", has_learned)
        lose(second, first)
        first.run("voter", "invite", "node2")
    finally:
        for host in (first, second, third, replacement):
            host.kill(*host.processes)
    config = load_node(first.dir / "node1.toml")
    paths = [*first.folder.rglob(ADDRESSES), config.data_dir / "invitations.json"]
    return {
        "voters": config.voters,
        "admission_urls": config.admission_urls,
        "files": {f"{path.parent.name}/{path.name}": path.read_text() for path in paths},
    }


def lose(host, survivor):
    (name,) = host.voters
    host.kill(*host.processes)
    wait_for("the loss to be seen", lambda: survivor.suffrage().get(name, "voter") != "voter")
    wait_for("another owner", lambda: survivor.owner() not in {None, name})
