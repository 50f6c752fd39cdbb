"""Prepares a pod's volumes: `voter` and `worker` are the init containers, and an operator runs `load`.

A voter that forgot its votes and log could elect a second leader. So nothing in the chart or its Secret can recreate
an accepted disk: an empty volume either receives a directory from an operator, or gets a new disk ID that cannot vote
until `fencepost voter replace`.
"""

# ruff: noqa: INP001, S603, T201 - a standalone script

import fcntl
import http.client
import os
import re
import shutil
import ssl
import subprocess
import sys
import tarfile
import tempfile
import time
import tomllib
from contextlib import closing
from pathlib import Path
from urllib.parse import urlsplit

CHART = Path("/mnt/chart")
CREDENTIALS = Path("/mnt/credentials")
SECRETS = Path("/mnt/secrets")
CONFIG = Path("/etc/fencepost")
DATA = Path("/var/lib/fencepost")
PROBES_PORT = 7401


def copy_secret(source: Path, target: Path) -> None:
    """Copy a mounted Secret to private files. Mounted files are readable by the group, which Fencepost rejects."""
    target.mkdir(parents=True, exist_ok=True)
    for path in filter(Path.is_file, source.iterdir()):
        shutil.copyfile(path, target / path.name)


def fsync(path: Path) -> None:
    """Flush a file or directory to disk."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def lock_until_exit(mode: int) -> None:
    """Wait for a lock on the pod's configuration directory, and hold it until this process has exited."""
    fcntl.flock(os.open(CONFIG, os.O_RDONLY), mode)


def is_ready(voter_url: str) -> bool:
    """Ask the voter on a URL's host whether it is healthy and has a leader; False if it is unreachable."""
    tls = ssl.create_default_context(cafile=CREDENTIALS / "ca.pem")
    host = urlsplit(voter_url).hostname or ""
    try:
        with closing(http.client.HTTPSConnection(host, PROBES_PORT, timeout=5, context=tls)) as connection:
            connection.request("GET", "/readyz")
            return connection.getresponse().status == http.client.OK
    except OSError, http.client.HTTPException:
        return False


def cluster_has_leader(name: str) -> bool:
    """Probe the peers of voter `name`. A first election needs every voter, so a leader proves that it had a disk."""
    voters = tomllib.loads((CHART / f"{name}.toml").read_text())["voters"]
    return any(is_ready(url) for peer, url in voters.items() if peer != name)


def set_up_voter(name: str) -> None:
    """Install the configuration. On an empty volume, wait for `load`, or prepare a replacement if a leader exists."""
    copy_secret(CREDENTIALS, CONFIG / "credentials")
    for source, target in ((name, "node"), ("operator", "operator"), ("recovery", "recovery")):
        shutil.copyfile(CHART / f"{source}.toml", CONFIG / f"{target}.toml")
    if (DATA / name).exists():
        return
    print(
        f"{name} has no data. For a new or restored cluster, load it (see `fencepost docs operate/kubernetes`). "
        "Otherwise a replacement disk is prepared once the other voters have a leader.",
        flush=True,
    )
    while not (DATA / name).exists():
        if cluster_has_leader(name) and not (DATA / name).exists():
            prepare = ["fencepost", "voter", "prepare", "--config", str(CONFIG / "node.toml")]
            sys.exit(subprocess.call(prepare))
        time.sleep(1)
    fsync(DATA)


def load_voter(name: str) -> None:
    """Durably install the data directory in the tar archive on standard input, or exit with an error and no change."""
    if (DATA / name).exists():
        sys.exit(f"{name} already has data; nothing was changed")
    if cluster_has_leader(name):
        sys.exit(
            f"the cluster is running, so this copy of {name} is stale; delete it and use `fencepost voter replace`"
        )
    with tempfile.TemporaryDirectory(prefix=".load-", dir=DATA) as temporary:
        draft = Path(temporary, name)
        try:
            extract_directory(draft)
            if not all((draft / file).exists() for file in ("raft.db", "raft.mark")):
                sys.exit(f"the archive lacks the data of {name}; create it with: tar -C cluster/data -c {name}")
            lock_until_exit(fcntl.LOCK_SH)  # keeps the setup container alive
            draft.rename(DATA / name)
        except (OSError, tarfile.TarError) as error:
            sys.exit(f"cannot load {name}: {error}; nothing was changed")
    fsync(DATA)
    print(f"loaded {name}; delete your copy, which must never be loaded again")


def extract_directory(target: Path) -> None:
    """Create and sync `target` from the files directly in the same-named directory of the tar on standard input."""
    target.mkdir()
    with tarfile.open(fileobj=sys.stdin.buffer, mode="r|") as archive:
        for member in archive:
            path = Path(member.name)
            if member.isfile() and path.parent == Path(target.name) and (content := archive.extractfile(member)):
                with (target / path.name).open("wb") as file:
                    shutil.copyfileobj(content, file)
                fsync(target / path.name)
    fsync(target)


def worker_config(text: str, ordinal: str, grace_s: int) -> str:
    """Return a worker's configuration. Settings from `worker.extraConfig`, which is part of `text`, take precedence.

    All workers use the credential worker1. The first has its name, and the others are instances of it.
    """
    try:
        given = tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        sys.exit(f"worker.extraConfig is not valid TOML: {error}")
    if ordinal != "1" and "copies" not in given:
        text = f"copies = true\n{text}"
    timing, setting = given.get("timing", {}), f"termination_grace_s = {grace_s}"
    if not isinstance(timing, dict) or "termination_grace_s" in timing:
        return text
    # TOML allows a table to be defined in only one place.
    if table := re.search(r"(?m)^\s*\[\s*timing\s*\].*\n?", text):
        return f"{text[: table.end()]}\n{setting}\n{text[table.end() :]}"
    if inline := re.search(r"(?m)^\s*timing\s*=\s*\{", text):
        return f"{text[: inline.end()]} {setting}{',' if timing else ''}{text[inline.end() :]}"
    return f"timing.{setting}\n{text}"


def set_up_worker(ordinal: str) -> None:
    """Install the configuration and secrets. Keep the worker's renewed certificate unless the Secret's has changed."""
    copy_secret(CREDENTIALS, CONFIG / "credentials")
    for namespace in SECRETS.glob("*"):
        copy_secret(namespace, CONFIG / "secrets" / namespace.name)
    config = worker_config((CHART / "worker.toml").read_text(), ordinal, int(os.environ["GRACE_PERIOD_S"]))
    (CONFIG / "worker.toml").write_text(config)
    (DATA / "worker1").mkdir(exist_ok=True)
    supplied = (CREDENTIALS / "worker1.pem").read_bytes()
    current, original = DATA / "worker1.pem", DATA / "worker1.original.pem"
    if not (current.exists() and original.exists() and original.read_bytes() == supplied):
        for path in (current, original):
            path.write_bytes(supplied)
            fsync(path)
    current.chmod(0o600)  # mounting the volume with fsGroup can add group permissions
    fsync(DATA)


def main() -> None:
    """Run the command named by the only argument, for the pod in $POD_NAME."""
    os.umask(0o077)
    ordinal = os.environ["POD_NAME"].rpartition("-")[2]
    match sys.argv[1:], ordinal:
        case ["voter"], "1" | "2" | "3":
            set_up_voter(f"node{ordinal}")
            lock_until_exit(fcntl.LOCK_EX)  # this container's exit would kill a `load` that has yet to report success
        case ["load"], "1" | "2" | "3":
            load_voter(f"node{ordinal}")
        case ["worker"], _:
            set_up_worker(ordinal)
        case ["voter" | "load"], _:
            sys.exit("the chart runs three voters; scale this StatefulSet back")
        case _:
            sys.exit("usage: volumes.py voter|worker|load")


if __name__ == "__main__":
    main()
