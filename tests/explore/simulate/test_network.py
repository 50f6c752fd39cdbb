"""The simulated network has the failure modes of TCP and no others."""

import asyncio
from random import Random

from tests.explore.simulate.loop import Lifetime, Loop
from tests.explore.simulate.network import Host, Linked, LinkEnd, Network


class Listener(Linked):
    """A voter that notes what it is sent."""

    def __init__(self) -> None:
        self.links: list[LinkEnd] = []
        self.frames: list[bytes] = []

    def connected(self, link: LinkEnd) -> None:
        self.links.append(link)

    def received(self, _: LinkEnd, frame: bytes) -> None:
        self.frames.append(frame)


def test_frames_of_a_link_arrive_in_the_order_in_which_they_were_sent() -> None:
    loop = Loop()
    network, frames = Network(loop, Random(1)), [b"%d" % n for n in range(50)]
    one, two = Listener(), Listener()
    for name, node in (("node1", one), ("node2", two)):
        network.hosts[name] = Host(name, Lifetime(name), node=node)
    network.keep_linked()
    loop.run_until_complete(asyncio.sleep(0.1))
    for frame in frames:
        one.links[0].send(frame)
    loop.run_until_complete(asyncio.sleep(0.1))
    loop.close()
    assert two.frames == frames
