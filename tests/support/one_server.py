"""A Django project under gunicorn, on a Debian host that is set up by "Run an application on one server"."""

import io
import re
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

from tests.support import production
from tests.support.debian_hosts import PYTHON_PREFIX
from tests.support.processes import ROOT
from tests.support.production import commands, example
from tests.support.shop_service import EFFECTS, UNIT, wait_until

PAGE = "jobs/one-server.md"
WITHOUT_PACKAGE = "Without the Debian package"

MANAGE = """
import sys
from django.core.management import execute_from_command_line

execute_from_command_line(sys.argv)
"""
SETTINGS = """
SECRET_KEY = "test"
ALLOWED_HOSTS = ["*"]
ROOT_URLCONF = "shop.web"
INSTALLED_APPS = ["shop", "fencepost.django"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}}
"""
MAIL = f"""
import logging, os, time

RELEASE = "old"

def mail_receipt(order_id):
    with open("{EFFECTS}/mailed", "a") as file:
        file.write(f"{{order_id}}\\n")
    logging.getLogger("shop").warning("the %s release mailed %d.", RELEASE, order_id)
    while os.path.exists(f"{EFFECTS}/hold-{{order_id}}"):
        time.sleep(0.1)
"""
WEB = """
from functools import partial

from django.core.wsgi import get_wsgi_application
from django.db import transaction
from django.http import HttpResponse
from django.urls import path

import fencepost
from shop.jobs import enqueue, get_client
from shop.tasks import send_receipt

def order(request, number):
    try:
        with transaction.atomic():
            transaction.on_commit(partial(enqueue, fencepost.call(send_receipt, number), id=request.GET.get("id")))
            transaction.set_rollback("rollback" in request.GET)
    except (fencepost.NotDone, fencepost.OutcomeUnknown) as error:
        return HttpResponse(type(error).__name__)
    return HttpResponse("ok")

def states(request):
    return HttpResponse(" ".join(sorted({job.state for job in get_client().jobs(namespace="shop")})))

def state(request, job_id):
    return HttpResponse(get_client().job(job_id, namespace="shop").status().state)

urlpatterns = [path("order/<int:number>", order), path("states", states), path("state/<job_id>", state)]
application = get_wsgi_application()
states(None)  # with --preload, each gunicorn worker inherits this client and its open connection
"""
# The socket holds new connections while gunicorn restarts.
WEB_SOCKET = "[Socket]\nListenStream=127.0.0.1:8000\n"
WEB_SERVICE = """
[Service]
Type=notify
User=shop
WorkingDirectory=/srv/shop
EnvironmentFile=/etc/shop.env
ExecStart=/srv/shop/venv/bin/python -m gunicorn --preload --workers 2 shop.web
KillMode=mixed
"""
CHAT = """
from http.server import BaseHTTPRequestHandler
from socketserver import TCPServer

class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        with open("/root/chat", "ab") as file:
            file.write(self.rfile.read(int(self.headers["Content-Length"])))
        self.send_response(200)
        self.end_headers()

TCPServer.allow_reuse_address = True  # the network namespace and its closed connections outlive a reboot
TCPServer(("127.0.0.1", 8001), Handler).serve_forever()
"""
START_TEST_SERVERS = "systemctl start shop-web.socket && systemd-run python3 /root/chat.py"
PREPARE_HOST = f"""
set -e
adduser --system --group --home /srv/shop shop
install -d -m 1777 {EFFECTS}
{START_TEST_SERVERS}
"""
# The host reaches no package index, so its virtual environment borrows the package's libraries.
CREATE_APPLICATION = f"""
set -e
printf DJANGO_SETTINGS_MODULE=shop.settings | install -m 600 /dev/stdin /etc/shop.env
{PYTHON_PREFIX}/bin/python3 -m venv --without-pip /srv/shop/venv
cd /srv/shop/venv
libraries=$(echo lib/python3*/site-packages)
tar --extract --file /root/libraries.tar --directory $libraries
echo /usr/lib/fencepost/$libraries > $libraries/fencepost.pth
chown -R shop /srv/shop
"""
ALLOW_CHAT = """
sed -i '1i networks = ["127.0.0.1/32"]' /etc/fencepost-worker/worker.toml && systemctl restart fencepost-worker
"""


def worker_unit(program):
    """Return the worker's unit, with the guide's replacement lines that start this program."""
    blocks = re.findall(rf"(?s)```ini\n# {UNIT}\n(.*?)```", (ROOT / "docs" / PAGE).read_text())
    (replacements,) = [block for block in blocks if program in block]
    unit = example(production.PAGE, UNIT)
    for line in replacements.splitlines():
        unit, count = re.subn(rf"(?m)^{line.partition('=')[0]}=.*$", line, unit)
        assert count == 1, line
    return unit


def libraries():
    """Return a tar file of the application's libraries."""
    archive = io.BytesIO()
    with tempfile.TemporaryDirectory() as folder, tarfile.open(fileobj=archive, mode="w") as tar:
        pip = [sys.executable, "-m", "pip", "install", "--quiet", "--no-compile"]
        pins = Path(__file__).parents[1] / "host.txt"
        subprocess.run([*pip, "--target", folder, "--constraint", pins, "django", "gunicorn"], check=True)
        for path in Path(folder).iterdir():
            tar.add(path, path.name)
    return archive.getvalue()


def prepare_host(host, project, worker_program):
    """Create what the guide assumes and the files of its first two steps, with a framework's `project` files."""
    from_guide = {name: example(PAGE, name) for name in ("shop/tasks.py", "shop/jobs.py")}
    project = from_guide | {"shop/mail.py": MAIL} | project
    units = dict.fromkeys((UNIT, "shop-worker-2.service"), worker_unit(worker_program))
    units |= {"shop-web.socket": WEB_SOCKET, "shop-web.service": WEB_SERVICE}
    units |= {name: example(PAGE, name) for name in ("shop-backup.service", "shop-backup.timer")}
    alerts = example(production.HOSTS, "alerts.toml")
    home = {"alerts.toml": alerts, "slack-url": "http://127.0.0.1:8001/hook\n", "chat.py": CHAT}
    for folder, files in {"/srv/shop": project, "/etc/systemd/system": units, "/root": home}.items():
        for name, text in files.items():
            host.put("upload", text.encode())
            host.run(f"install -D -m 644 upload {folder}/{name}")
    host.run(PREPARE_HOST)


def prepare_django(host, package):
    prepare_host(host, {"manage.py": MANAGE, "shop/settings.py": SETTINGS, "shop/web.py": WEB}, "manage.py")
    host.put(package.name, package.read_bytes())
    host.put("libraries.tar", libraries())
    host.run(CREATE_APPLICATION)


def follow(host, heading):
    """Run a section's commands. Each gets a new shell, with the variables that the earlier ones exported."""
    exports = ""
    for line in commands(PAGE, heading):
        if line.startswith("export "):
            exports += f"{line}; "
        # Unlike Slack, the test's chat server is on loopback, which only the worker of `fencepost up` allows by default.
        if "notify test" in line and heading != WITHOUT_PACKAGE:
            host.run(ALLOW_CHAT)
        host.run(f"set -o pipefail; {exports}{line}")


def request(host, path):
    """Return the body of the application's response."""
    script = rf"exec 3<>/dev/tcp/127.0.0.1/8000; printf 'GET /{path} HTTP/1.0\r\n\r\n' >&3; cat <&3"
    return host.run(script).stdout.partition("\n\n")[2]


def start_held_order(host, number):
    """Submit the job `held-NUMBER`, and wait until it runs. It finishes once its file `hold-NUMBER` is removed."""
    host.run(f"touch {EFFECTS}/hold-{number}")
    assert request(host, f"order/{number}?id=held-{number}") == "ok"
    wait_until(host, f"grep -qsx {number} {EFFECTS}/mailed")
