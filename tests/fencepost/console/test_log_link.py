"""The run page links to an external log system."""

import pytest

from tests.support import incident
from tests.support.console import console


@pytest.mark.parametrize("template", [None, 'https://logs.test/?q="{run_id}"&x'])
async def test_the_link_appears_escaped_and_only_if_configured(template):
    scenario = incident.build_incident()
    voters, run_id = incident.voters(scenario.db), scenario.runs["failed"]
    for voter in voters:
        object.__setattr__(voter.management, "log_url", template)
    async with console(voters) as site:
        await site.sign_in()
        page = await site.get(f"runs/{run_id}")
    assert "act/rerun" in page
    assert ("External logs" in page) == (template is not None)
    assert (f'href="https://logs.test/?q=&#34;{run_id}&#34;&amp;x"' in page) == (template is not None)
