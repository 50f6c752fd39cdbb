"""The cluster tutorial is short, and hides no commands in its lines."""

import re
from pathlib import Path

PAGE = (Path(__file__).parents[2] / "docs" / "operate" / "high-availability-cluster.md").read_text()
PLAIN = r"[\w ./:=-]+"


def test_the_tutorial_takes_at_most_twelve_commands_from_package_to_first_job():
    lines = "".join(re.findall(r"(?ms)^```(?:console|sh)\n(.*?)^```$", PAGE.partition("\n## 5. ")[0])).splitlines()
    assert lines[0].startswith("$ apt-get install")
    assert any(line.startswith("$ fencepost trigger") for line in lines)
    assert len(lines) <= 12
    for line in lines:  # no list, loop or substitution; the only pipe carries an invitation
        assert re.fullmatch(rf"\$ (fencepost voter invite \w+ \| )?{PLAIN}", line), line
