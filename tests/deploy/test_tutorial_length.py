"""The tutorials are short, and hide no commands in their lines. test_tutorial.py and test_guides_on_a_node.py run them."""

import re

from tests.support.processes import ROOT
from tests.support.production import HOSTS, PAGE, commands

PLAIN = r"[\w ./:=-]+"
INVITATION = rf"fencepost (voter invite|worker add) {PLAIN} \| {PLAIN}"
ON_EACH_HOST = rf"for host in {PLAIN}; do ssh \$host {PLAIN} < slack-url; done"


def test_ten_commands_lead_from_the_package_to_a_tested_alert_and_an_applications_schedule():
    tutorial = (ROOT / "docs" / HOSTS).read_text().partition("\n## 2. ")[2].partition("\n## Optional")[0]
    lines = re.findall(r"(?m)^\$ (.*)$", tutorial) + commands(PAGE, "1. Issue the secrets")
    for heading in ("2. Run a worker", "3. Apply the schedules at each release"):
        lines += [each for each in commands(PAGE, heading) if "manage.py" not in each]  # the alternative for Django
    assert "fencepost notify test ops/alerts --wait" in lines
    assert len(lines) <= 10
    for line in lines:
        assert re.fullmatch(f"{PLAIN}|{INVITATION}|{ON_EACH_HOST}", line), line


def test_twelve_commands_lead_from_the_images_to_a_tested_alert_and_an_applications_run_on_kubernetes():
    page = "operate/kubernetes.md"
    lines = [line for each in ("Install", "Send alerts", "Deploy an application") for line in commands(page, each)]
    assert lines[0].startswith("fencepost init")
    assert lines[-1].endswith("fencepost trigger shop/invoices --wait")
    assert len(lines) <= 12
    stores_a_secret = rf"{PLAIN}('{INVITATION}')? \| kubectl apply -f -"
    for line in lines:
        assert re.fullmatch(f"{PLAIN}( < alerts.toml)?|{stores_a_secret}", line), line
