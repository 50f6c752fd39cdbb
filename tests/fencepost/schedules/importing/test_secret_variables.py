"""The value of a variable that looks like a secret reaches no imported file, in any format."""

import json
import shlex
import subprocess

import pytest

from fencepost.main import main
from fencepost.schedules.importing.job import Defaults
from fencepost.worker.protocol import SecretName
from tests.support.imported import run_import

VALUE = "hunter2"


def timer(*service):
    lines = "\n".join(service)
    return f"# /etc/systemd/system/a.timer\n[Timer]\nOnCalendar=daily\n# /etc/systemd/system/a.service\n[Service]\n{lines}\n"


def cronjob(*command, env=()):
    container = {"name": "main", "image": "postgres", "command": command}
    container["env"] = [{"name": name, "value": value} for name, value in env]
    template = {"spec": {"restartPolicy": "Never", "containers": [container]}}
    spec = {"schedule": "0 3 * * *", "jobTemplate": {"spec": {"template": template}}}
    return json.dumps({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "a"}, "spec": spec}, indent=1)


def dkron(**config):
    return json.dumps([{"name": "a", "schedule": "@daily", "executor": "shell", "executor_config": config}])


def import_safely(folder, source, **options):
    found = run_import(folder, source, defaults=Defaults(namespace="ops", **options))
    assert VALUE not in found.text
    return found


@pytest.mark.parametrize(
    "source",
    [
        f"PGPASSWORD = '{VALUE}'\n0 3 * * * pg_dump\n",
        timer(f'Environment="PGPASSWORD=a {VALUE}"', "ExecStart=/bin/pg_dump"),
        cronjob("pg_dump", env=[("PGPASSWORD", VALUE)]),
        dkron(command="pg_dump", env=f"PGPASSWORD={VALUE}"),
    ],
    ids=["crontab", "systemd", "kubernetes", "dkron"],
)
def test_a_variable_becomes_a_reference(tmp_path, source):
    found = import_safely(tmp_path, source)
    assert found.only().command.env["PGPASSWORD"] == SecretName("pgpassword")
    assert "write its value into secrets/ops/pgpassword" in found.job_comments()


@pytest.mark.parametrize(
    "name",
    ["MYSQL_PWD", "DB_PASS", "SSHPASS", "GITHUB_TOKEN", "API_KEY", "SECRET_KEY_BASE", "BORG_PASSPHRASE", "db_password"],
)
def test_names_of_secrets(tmp_path, name):
    found = import_safely(tmp_path, f"{name}={VALUE}\n0 3 * * * backup\n")
    assert found.only().command.env == {name: SecretName(name.lower())}


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("PGPASSFILE", "/etc/pgpass"),
        ("RESTIC_PASSWORD_FILE", "/etc/restic"),
        ("AWS_ACCESS_KEY_ID", "AKIA"),
        ("TOKENIZERS_PARALLELISM", "false"),
        ("PWD", "/srv"),
        ("PGPASSWORD", ""),
        ("DATABASE_URL", "postgres://app@db:5432/shop"),
    ],
)
def test_other_variables_keep_their_values(tmp_path, name, value):
    assert import_safely(tmp_path, f"{name}={value}\n0 3 * * * backup\n").only().command.env == {name: value}


@pytest.mark.parametrize("value", [f"postgres://app:{VALUE}@db/shop", f"-e PGPASSWORD={VALUE}"])
def test_a_visible_password_is_a_secret_under_any_name(tmp_path, value):
    assert import_safely(tmp_path, f"DB={value}\n0 3 * * * backup\n").only().command.env == {"DB": SecretName("db")}


def test_jobs_share_a_file_only_if_the_variable_has_one_value(tmp_path):
    source = f"TOKEN={VALUE}\nDB_PASS={VALUE}a\n0 3 * * * one\nDB_PASS={VALUE}b\n0 4 * * * two\n"
    one, two = (each.command.env for each in import_safely(tmp_path, source).schedules.values())
    assert one["TOKEN"] == two["TOKEN"]
    assert one["DB_PASS"] != two["DB_PASS"]


@pytest.mark.parametrize(
    "command",
    [
        f"PGPASSWORD={VALUE} printenv PGPASSWORD",
        f"cd / && PGPASSWORD='a {VALUE}' printenv PGPASSWORD",
        f'export PGPASSWORD="a; {VALUE}"; printenv PGPASSWORD',
        f"env PGPASSWORD=a\\ {VALUE} printenv PGPASSWORD",
    ],
)
def test_a_command_that_assigns_a_secret_reads_it_from_the_environment_after_review(tmp_path, command):
    target = import_safely(tmp_path, f"0 3 * * * {command}\n").draft()["command"]
    assert target["env"] == {"PGPASSWORD": {"secret": "pgpassword"}}
    assert subprocess.run(target["argv"], env={"PGPASSWORD": "new"}, capture_output=True, check=True).stdout == b"new\n"


def test_a_computed_secret_stays(tmp_path):
    command = 'PGPASSWORD="$(cat /etc/db)" API_KEY=`cat /etc/key` pg_dump'
    assert import_safely(tmp_path, f"0 3 * * * {command}\n").only().command.argv[-1] == command


@pytest.mark.parametrize("pods", [False, True])
@pytest.mark.parametrize(
    "command", [("env", f"PGPASSWORD=a {VALUE}", "pg_dump"), ("sh", "-c", f"DB=postgres://app:{VALUE}@db pg_dump")]
)
def test_a_container_that_assigns_a_secret_is_commented_out(tmp_path, command, pods):
    assert "pg_dump" in str(import_safely(tmp_path, cronjob(*command), pods=pods).draft())


def test_an_invalid_line_is_quoted_without_its_secret(tmp_path):
    found = import_safely(tmp_path, f"export PGPASSWORD={VALUE}\n0 3 * * * pg_dump\n")
    assert "line 1: export PGPASSWORD=" in found.job_comments()


def test_a_unit_expands_its_secret_when_it_runs(tmp_path):
    source = timer(f"Environment=TOKEN={VALUE}", "ExecStart=/bin/echo --token=${TOKEN} $TOKEN")
    argv = import_safely(tmp_path, source).only().command.argv
    assert subprocess.run(argv, env={"TOKEN": "new"}, capture_output=True, check=True).stdout == b"--token=new new\n"


def test_a_cronjob_does_not_expand_its_secret_into_other_values(tmp_path):
    source = cronjob("mysql", "-p$(DB_PASS)", env=[("DB_PASS", VALUE), ("LOGIN", "app:$(DB_PASS)")])
    assert import_safely(tmp_path, source).draft()["command"]["argv"] == ["mysql", "-p$(DB_PASS)"]


def test_a_pod_reads_a_kubernetes_secret(tmp_path):
    source = cronjob("pg_dump", env=[("PGPASSWORD", VALUE), ("DB", "postgres://app:$(PGPASSWORD)@db")])
    (container,) = import_safely(tmp_path, source, pods=True).only().pod.spec["containers"]
    assert container["env"] == [
        {"name": "PGPASSWORD", "valueFrom": {"secretKeyRef": {"name": "a", "key": "main.PGPASSWORD"}}},
        {"name": "DB", "value": "postgres://app:$(PGPASSWORD)@db"},
    ]


def test_the_command_lists_the_files_to_create(tmp_path, capsys):
    (tmp_path / "jobs").write_text(f"PGPASSWORD={VALUE}\n0 3 * * * pg_dump\n")
    assert main(["import", str(tmp_path / "jobs")]) == 0
    printed = capsys.readouterr()
    assert VALUE not in printed.out + printed.err
    assert "create these files on each worker: secrets/cron/pgpassword" in printed.err


@pytest.mark.parametrize(
    "line",
    [
        f"/bin/mysqldump -u root -p{VALUE} shop",
        f"/bin/mysqldump -u root -p'{VALUE}' shop > /backup/shop.sql",
        f"/bin/mongodump --password={VALUE}",
        f"/bin/report --slack-token={VALUE} && true",
        f"/bin/pg_dump postgres://app:{VALUE}@db/shop",
    ],
)
@pytest.mark.parametrize(
    "source",
    [
        lambda line: f"0 3 * * * {line}\n",
        lambda line: timer(f"ExecStart={line}"),
        lambda line: cronjob(*line.split()),
        lambda line: dkron(command=line, shell="true"),
    ],
    ids=["crontab", "systemd", "kubernetes", "dkron"],
)
def test_a_secret_in_an_argument_is_left_out_and_its_job_needs_review(tmp_path, source, line):
    assert "the command contained the value of" in import_safely(tmp_path, source(line)).text


@pytest.mark.parametrize(
    "line",
    ["ssh -p2222 host backup", "restic --password-file=/etc/restic backup", "list --sort-key=name", "mysql -p shop"],
)
def test_other_arguments_are_copied(tmp_path, line):
    assert line in " ".join(import_safely(tmp_path, f"0 3 * * * {line}\n").only().command.argv)


IN_ARGUMENTS = [
    "curl -u admin:{} https://example.com",
    "curl 'https://example.com?a&b' -fsSu 'admin:a {}'",
    'curl --proxy-user "admin:{}" https://example.com',
    'ssh example.com "curl -u \\"admin:{}\\" localhost"',
    "curl --oauth2-bearer {} https://example.com",
    "curl --key a.key --pass 'a {}' https://example.com",
    "curl --proxy-tlspassword {} https://example.com",
    "curl --cert /etc/a.p12:{} https://example.com",
    "curl -sE a.p12:{} https://example.com",
    "curl -uadmin:{} https://example.com",
    "curl -u admin:'{} b' https://example.com",
    "curl -u {}: https://example.com",
    'curl --header "Authorization: Bearer {}" https://example.com',
    "wget --header='authorization: SSWS {}' https://example.com",
    "curl -H X-Api-Key:{} https://example.com",
    "curl -H 'PRIVATE-TOKEN: {}' https://example.com",
    "sshpass -p {} ssh -p 22 example.com",
    "sshpass -p'a; {}' ssh example.com",
    "redis-cli -h example.com -a {} save",
    "redis-cli --pass 'a {}' -h example.com save",
]


@pytest.mark.parametrize("command", IN_ARGUMENTS)
@pytest.mark.parametrize("source", ["crontab", "systemd", "kubernetes", "pods"])
def test_a_secret_in_the_arguments_of_a_known_program_is_left_out(tmp_path, source, command):
    line = command.format(VALUE)
    texts = {"crontab": f"0 3 * * * {line}\n", "systemd": timer(f"ExecStart=/bin/{shlex.join(shlex.split(line))}")}
    found = import_safely(tmp_path, texts.get(source) or cronjob(*shlex.split(line)), pods=source == "pods")
    assert "example.com" in str(found.draft())


@pytest.mark.parametrize(
    "command",
    [
        "curl -u admin https://example.com:8443/a",
        'curl -u "admin:$(cat /etc/a)" -H "Authorization: Bearer $(cat /etc/b)" https://example.com',
        'curl -XDELETE https://example.com --cert /etc/a.pem --oauth2-bearer "$(cat /etc/a)"',
        "curl https://example.com && docker run -u 1000:1000 a",
        "sshpass -f /etc/a ssh -p 22 example.com",
        "/bin/redis-cli save && rsync -a /a /b",
    ],
)
def test_arguments_that_hold_no_secret_stay(tmp_path, command):
    assert import_safely(tmp_path, f"0 3 * * * {command}\n").only().command.argv[-1].endswith(command)
