"""Parameters from a schedule file and the CLI to a real command."""

import pytest

from tests.rigs.processes import running_cluster

pytestmark = pytest.mark.processes

EXPORT = """
[[schedule]]
namespace = "test"
name = "export"
manual = true
params.path = {}
params.days = { default = 7 }
command.shell = 'echo "$PARAM_PATH $PARAM_DAYS" | tee -a effects.log'
"""


def test_a_command_receives_parameters_literally_and_again_on_rerun(tmp_path):
    text = 'a=b"; $(echo expanded) `echo expanded`'
    with running_cluster(tmp_path, voters=1) as cluster:
        cluster.apply(EXPORT)
        assert cluster.call("trigger", "test/export", "--param", f"path={text}", "--wait").returncode == 0
        assert cluster.call("trigger", "test/export", "--param", "path=\udcff").returncode == 2
        (run,) = cluster.runs()
        cluster.apply(EXPORT.replace("7", "8"))
        assert cluster.call("rerun", run["run_id"], "--succeeded", "--wait").returncode == 0
    assert (tmp_path / "effects.log").read_text() == f"{text} 7\n" * 2
