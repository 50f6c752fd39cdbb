"""The cluster tutorial is short, and hides no commands in its lines. test_tutorial.py runs them."""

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
