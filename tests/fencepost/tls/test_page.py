"""The commands in docs/operate/tls.md produce files that voters and workers accept."""

import re
import shutil
import ssl
import subprocess
from pathlib import Path

import pytest

from fencepost.config.files import load_node, load_worker
from fencepost.provisioning import init
from fencepost.tls.authority import Authority, new_key_and_csr, parse_certificates
from fencepost.tls.contexts import TlsContexts
from tests.support.certificates import complete_handshake, now_ms
from tests.support.configuration import layout, secret_generator

PAGE = (Path(__file__).parents[3] / "docs" / "operate" / "tls.md").read_text()


def blocks(kind: str) -> list[str]:
    return re.findall(rf"```{kind}\n(.*?)```", PAGE, re.DOTALL)


@pytest.mark.skipif(shutil.which("openssl") is None, reason="no openssl here: apt-get install openssl")
def test_the_manual_tls_setup_works_on_a_plain_cluster(tmp_path: Path) -> None:
    folder = tmp_path / "c"
    init.create(folder, layout(), secret_generator())
    for block in blocks("sh")[:2]:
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
    assert [(each.name, each.role) for each in parse_certificates(pem)] == [("worker1", "worker")]
    TlsContexts(own.ca).load_certificate(pem, b"")
    key, request = new_key_and_csr()
    TlsContexts(tls.ca).load_certificate(
        Authority(tls.ca, tls.key).issue(request, name="node1", role="voter", now_ms=now_ms()), key
    )


@pytest.mark.skipif(shutil.which("openssl") is None, reason="no openssl here: apt-get install openssl")
@pytest.mark.parametrize("first_ca", ["init", "openssl"])
def test_hosts_one_step_apart_connect_throughout_a_ca_rotation(tmp_path, first_ca):
    create_ca, issue, trust_both, install_key, remove_old = blocks("sh")
    files = tmp_path / "credentials"
    files.mkdir()

    def run(script):
        subprocess.run(["sh", "-euc", script], cwd=tmp_path, check=True)

    def restart():
        ca, (key, request) = (files / "ca.pem").read_bytes(), new_key_and_csr()
        authority, voter, worker = Authority(ca, (files / "ca.key").read_bytes()), TlsContexts(ca), TlsContexts(ca)
        voter.load_certificate(authority.issue(request, name="node1", role="voter", now_ms=now_ms()), key)
        worker.load_certificate((files / "worker1.pem").read_bytes(), b"")
        for context in (worker.client, voter.for_workers):
            context.verify_flags |= ssl.VERIFY_X509_STRICT  # as in a default context
        return worker.client, voter.for_workers

    if first_ca == "init":
        init.write_certificates(tmp_path, "a-cluster", ["worker1"], now_ms())
    else:
        run(create_ca + issue)
    run(f"mkdir -p new/credentials; cd new\n{create_ca}")
    original = before = restart()
    for step in (trust_both, install_key, issue, remove_old):
        run(step)
        after = restart()
        for worker, voter in (after, (before[0], after[1]), (after[0], before[1])):
            complete_handshake(worker, voter, "node1")
        before = after
    with pytest.raises(ssl.SSLCertVerificationError):
        complete_handshake(after[0], original[1], "node1")
