"""A job that reads a variable of its old scheduler's environment is commented out, in every format."""

import json
import re
import subprocess

import pytest

from fencepost.schedules.importing.inherited_variables import review_variables
from fencepost.schedules.importing.job import Review
from tests.support.imported import run_import

READS = [
    '[ "$V" = true ] && echo billed || echo "$V"',
    'echo "$V/tmp"',
    "echo ${V}x",
    "echo ${V:-default}",
    "echo ${#V}",
    "echo $((V + 1))",
    '''echo "it's $V, isn't it"''',
    'echo "$(echo "$V")"',
    "echo `echo $V`",
    "V=$V printenv V",
    "V=${V}1; echo $V",
    "V=1 echo $V",
    "echo V=1; echo $V",
    "echo $V; V=1",
    "echo a#$V",
    "sh -c 'echo $V'",
    'env A=1 /bin/sh -ec "echo \\$V"',
    "V=1 sh -c 'true'; echo $V",
    "# it's a comment\necho $V",
    "cat <<END\nit's $V\nEND",
    "cat <<'END'\nit's\nEND\necho $V",
]
DOES_NOT_READ = [
    "echo '$V' \\$V \"\\$V\"",
    "echo a # $V",
    "V=1; echo $V",
    'export A=1 V="a b"; echo "$V"',
    "V=$(echo a b) && echo ${V%b}",
    "if true; then V=1; fi; echo $V",
    "for V in a b; do echo $V; done",
    "echo a | while IFS= read -r V; do echo $V; done",
    '''echo "$(echo a | awk '{V=1; print $V}')"''',
    "V=1 sh -c 'echo $V'",
    "echo sh -c '$V'",
    "echo $1 $? $# $HOME $PWD $((1 + 0x1f)) $FENCEPOST_RUN_ID",
    ": $$V",
    "cat <<'END'\n$V\nEND",
]


@pytest.mark.parametrize("script", READS + DOES_NOT_READ)
def test_a_script_is_flagged_exactly_if_the_variable_changes_what_a_shell_prints(script):
    def output(env):
        return subprocess.run(["/bin/sh", "-c", script], env=env, capture_output=True, check=True).stdout

    review = Review()
    review_variables(["/bin/sh", "-c", script], (), "anything", review)
    is_read = output({"V": "77", "PATH": "/usr/bin:/bin"}) != output({"PATH": "/usr/bin:/bin"})
    assert is_read == (script in READS)
    assert re.findall(r"\$\w+", "".join(review.blockers)) == ["$V"] * is_read


@pytest.mark.parametrize("script", ["ssh db sh -c 'echo $V'", "docker exec db sh -c 'echo $V'"])
def test_a_script_for_another_host_or_container_has_its_own_variables(script):
    review = Review()
    review_variables(["/bin/sh", "-c", script], (), "anything", review)
    assert review == Review()


def dkron(script, value):
    config = {"shell": "true", "command": script, "env": value and f"URL={value}"}
    return json.dumps([{"name": "a", "schedule": "@daily", "executor": "shell", "executor_config": config}])


def cronjob(script, value):
    container = {"image": "i", "command": ["sh", "-ec"], "args": [script]}
    container["env"] = [{"name": "URL", "value": value}] if value else []
    spec = {"schedule": "0 1 * * *", "jobTemplate": {"spec": {"template": {"spec": {"containers": [container]}}}}}
    return json.dumps({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "a"}, "spec": spec})


def units(script, value):
    service = f"[Service]\nType=oneshot\nEnvironment={value and 'URL=' + value}\nExecStart=/bin/sh -c '{script}'\n"
    return f"# /etc/systemd/system/a.timer\n[Timer]\nOnCalendar=daily\n# /etc/systemd/system/a.service\n{service}"


def table(times):
    return lambda script, value: f"{value and 'URL=' + value}\n{times} {script}\n"


SOURCES = {
    "supercronic": table("*/5 * * * * * *"),
    "crontab": table("0 1 * * *"),
    "anacrontab": table("1 5 dump"),
    "dkron": dkron,
    "kubernetes": cronjob,
    "systemd": units,
}


@pytest.mark.parametrize("form", SOURCES)
def test_a_job_is_commented_out_with_the_fix_unless_its_source_assigns_the_variable(tmp_path, form):
    script = '/usr/bin/pg_dump "$URL" | gzip > /backups/db.gz'
    imported = run_import(tmp_path, SOURCES[form](script, ""), form=form)
    assert not imported.schedules
    assert re.search(r"Needs review: the command reads \$URL, .*; set each in command.env", imported.job_comments())
    assert run_import(tmp_path, SOURCES[form](script, "db"), form=form).only().command.env["URL"] == "db"


def test_only_under_cron_is_a_sourced_file_taken_to_set_the_variable(tmp_path):
    line = "0 1 * * * . /app/env; /app/dump $URL"
    imported = run_import(tmp_path, line)
    assert imported.schedules
    assert "unless a file that it sources sets that" in imported.job_comments()
    assert not run_import(tmp_path, line, form="supercronic").schedules


def test_a_cron_setting_that_is_not_passed_on_counts_as_unassigned(tmp_path):
    assert "reads $MAILTO" in run_import(tmp_path, "MAILTO=a@example.org\n0 1 * * * mail $MAILTO").job_comments()


def test_a_containers_hostname_is_missing_unless_the_shell_sets_it(tmp_path):
    line = "0 1 * * * echo $HOSTNAME"
    assert not run_import(tmp_path, line, form="supercronic").schedules
    assert run_import(tmp_path, f"SHELL=/bin/bash\n{line}", form="supercronic").schedules


def test_a_reference_to_a_services_address_is_commented_out(tmp_path):
    imported = run_import(tmp_path, cronjob("ping $(DB_SERVICE_HOST)", ""))
    assert "$(DB_SERVICE_HOST) from a Service" in imported.job_comments()
    assert not imported.schedules
