"""Flask and FastAPI projects for the route of "Run an application on one server" that installs with pip."""

import re
import subprocess
import sys
import tarfile
import tomllib

from tests.support.debian_hosts import PYTHON_PREFIX
from tests.support.one_server import prepare_host
from tests.support.processes import ROOT

IMPORTS = """
import fencepost
from shop.jobs import enqueue, get_client
from shop.tasks import send_receipt
"""
FLASK = f"""{IMPORTS}
from flask import Flask, request

application = Flask(__name__)

@application.get("/order/<int:number>")
def order(number):
    try:
        enqueue(fencepost.call(send_receipt, number), id=request.args.get("id"))
    except (fencepost.NotDone, fencepost.OutcomeUnknown) as error:
        return type(error).__name__
    return "ok"
"""
FASTAPI = f"""{IMPORTS}
import asyncio

from fastapi import FastAPI
from fastapi.responses import PlainTextResponse

application = FastAPI(default_response_class=PlainTextResponse)

@application.get("/order/{{number}}")
async def order(number: int, id: str | None = None):
    try:
        await asyncio.to_thread(enqueue, fencepost.call(send_receipt, number), id=id)
    except (fencepost.NotDone, fencepost.OutcomeUnknown) as error:
        return type(error).__name__
    return "ok"
"""
STATES_ROUTE = """
@application.get("/states")
def states():
    return " ".join(sorted({job.state for job in get_client().jobs(namespace="shop")}))
"""
PROJECTS = {
    "flask": {"shop/web.py": FLASK + STATES_ROUTE},
    "fastapi": {
        "shop/web.py": FASTAPI + STATES_ROUTE,
        "gunicorn.conf.py": 'worker_class = "uvicorn.workers.UvicornWorker"',
    },
}
WEB_SERVERS = ("gunicorn", "uvicorn")
# The host reaches no package index, so pip gets a directory of wheels in its place.
CREATE_APPLICATION = r"""
set -e
tar --extract --file downloads.tar
printf '[global]\nno-index = true\nfind-links = /root/wheels\n' > /etc/pip.conf
printf SHOP_NAME=test | install -m 600 /dev/stdin /etc/shop.env
{prefix}/bin/python3 -m venv /srv/shop/venv
/srv/shop/venv/bin/pip install --no-compile ./fencepost {packages}
chown -R shop /srv/shop
"""


def pack_downloads(folder):
    """Return a tar file with this checkout as `fencepost`, and the pinned wheels that the host needs as `wheels`."""
    texts = [(ROOT / name).read_text() for name in ("tests/host.txt", "requirements.lock")]
    pins = re.findall(r"(?m)^[\w.-]+==[^\\\n]+", "".join(texts))  # with their markers, and without hashes
    (folder / "pins.txt").write_text("\n".join(pins))
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    needed = [*project["build-system"]["requires"], *project["project"]["dependencies"], *PROJECTS, *WEB_SERVERS]
    pip = [sys.executable, "-m", "pip", "--quiet"]
    subprocess.run([*pip, "wheel", "--constraint=pins.txt", "--wheel-dir=wheels", *needed], cwd=folder, check=True)

    list_files = ["git", "ls-files", "--cached", "--others", "--exclude-standard"]
    files = subprocess.check_output(list_files, cwd=ROOT, text=True).splitlines()
    archive = folder / "downloads.tar"
    with tarfile.open(archive, "w") as tar:
        tar.add(folder / "wheels", "wheels")
        for name in files:
            tar.add(ROOT / name, f"fencepost/{name}")
    return archive


def prepare_project(host, framework, downloads):
    """Follow the guide's first two steps, with a checkout in place of the package."""
    prepare_host(host, PROJECTS[framework], "fencepost worker")
    host.put("downloads.tar", downloads.read_bytes())
    host.run(CREATE_APPLICATION.format(prefix=PYTHON_PREFIX, packages=" ".join((framework, *WEB_SERVERS))))
