"""What docs/how-to/tls.md has people type makes what our processes take."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from fencepost.admin import init
from fencepost.config.files import load_node, load_worker
from fencepost.tls.authority import Authority, certificates_in, new_request
from fencepost.tls.contexts import Contexts
from tests.rigs.certificates import now_ms
from tests.rigs.configuration import layout, numbers

PAGE = (Path(__file__).parents[3] / "docs" / "how-to" / "tls.md").read_text()


def blocks(kind: str) -> list[str]:
    return re.findall(rf"```{kind}\n(.*?)```", PAGE, re.DOTALL)


@pytest.mark.skipif(shutil.which("openssl") is None, reason="no openssl here: apt-get install openssl")
def test_a_plain_cluster_gets_tls_by_hand(tmp_path: Path) -> None:
    folder = tmp_path / "c"
    init.create(folder, layout(), numbers())
    for block in blocks("sh"):
        subprocess.run(["sh", "-eu", "-c", block], cwd=folder, check=True, capture_output=True)
    _, of_node, of_worker = blocks("toml")
    node, worker = folder / "node1.toml", folder / "worker.toml"
    node.write_text(
        node.read_text().replace("http:", "https:").replace("[[principal]]", f"{of_node}\n[[principal]]", 1)
    )
    worker.write_text(worker.read_text().replace("http:", "https:") + of_worker)
    tls, own = load_node(node).tls, load_worker(worker).tls
    assert tls is not None
    assert own is not None
    assert own.certificate is not None
    pem = own.certificate.read_bytes()
    assert [(each.name, each.role) for each in certificates_in(pem)] == [("worker1", "worker")]
    Contexts(own.ca).present(pem, b"")
    key, request = new_request()
    Contexts(tls.ca).present(
        Authority(tls.ca, tls.key).issue(request, name="node1", role="voter", now_ms=now_ms()), key
    )
