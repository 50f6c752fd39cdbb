"""Unrendered templates do not become active schedules."""

import pytest

from tests.support.imported import run_import

TEMPLATES = {
    "variable": "0 1 * * * /bin/dump {{ database }}",
    "filter": "0 1 * * * /bin/dump {{db.name | default('a')}}",
    "environment": "TARGET={{ hosts[0] }}\n0 1 * * * /bin/dump",
    "erb": "0 1 * * * /bin/dump <%= @database %>",
    "branches": "{% if test %}\n0 1 * * * /bin/a\n{% else %}\n0 2 * * * /bin/a\n{% endif %}",
    "unit": "[Timer]\nOnCalendar=daily\n[Service]\nUser={{ owner }}\nExecStart=/bin/a",
    "helm": "kind: CronJob\nmetadata: {name: a}\nspec:\n  schedule: '@daily'\n"
    "  jobTemplate: {spec: {template: {spec: {containers: [{command: [a, '{{ .Values.target }}']}]}}}}",
}


@pytest.mark.parametrize("name", TEMPLATES)
def test_a_template_is_commented_out(tmp_path, name):
    found = run_import(tmp_path, TEMPLATES[name])
    assert not found.schedules
    assert "import the rendered file" in found.job_comments()


@pytest.mark.parametrize(
    "argument", ["{{.Names}}", "{{ json .State }}", "{{range .items}}{{.metadata.name}}{{end}}", "{a,b} {}"]
)
def test_a_template_that_the_command_itself_reads_is_kept(tmp_path, argument):
    assert argument in run_import(tmp_path, f"0 1 * * * /bin/a '{argument}'").only().command.argv[2]
