"""An imported schedule is named after the program that does the work, not after its wrapper."""

import pytest

from fencepost.runner.program_name import descriptive_name, program_name


@pytest.mark.parametrize(
    ("line", "name"),
    [
        ("/usr/local/bin/backup.sh --all >> /var/log/backup.log 2>&1", "backup.sh"),
        ("nice -n 10 ionice -c2 -n 7 rsync -a /a /b", "rsync"),
        ("[ -d /var/log/app ] && /usr/sbin/logrotate /etc/app.conf", "logrotate"),
        ("test -x /usr/sbin/anacron || ( cd / && run-parts --report /etc/cron.daily )", "run-parts"),
        ("[ $(df --output=pcent / | tail -1 | tr -dc 0-9) -gt 90 ] && alert-disk", "alert-disk"),
        ("if [ ! -d /run/systemd/system ]; then /usr/lib/php/sessionclean; fi", "sessionclean"),
        ("cd /srv/my\\ app 2>&1 && RAILS_ENV=production bin/rake billing:close", "rake"),
        ("LANG=C sudo -u www-data /usr/bin/php8.2 -d memory_limit=-1 /srv/shop/artisan schedule:run", "artisan"),
        ("flock -n /run/lock/sync -c 'cd /srv && ./sync --quiet'", "sync"),
        ("timeout -k 5 1h python3.11 -m reports.daily", "reports.daily"),
        ("/bin/bash -lc 'source ~/.env; exec $HOME/bin/report'", "report"),
        ("echo hello", "echo"),
        ("say 'no end", "say"),
        ("X=1", None),
    ],
)
def test_a_schedule_is_named_after_the_program_not_its_wrapper(line: str, name: str | None) -> None:
    assert program_name(line) == name


@pytest.mark.parametrize(
    ("line", "name"),
    [
        ("cd /srv && venv/bin/python manage.py clearsessions -v0", "manage.py-clearsessions"),
        ("bash -lc 'cd /srv && bundle exec rake billing:close'", "bundle-billing:close"),
        ("date | mail -s alive root", "mail"),
        ("date > /tmp/alive", "date"),
        ("upload hunter2", "upload"),
        ("wp --password hunter2 cron", "wp"),
        ("./manage.py > log", "manage.py"),
    ],
)
def test_a_descriptive_name_has_the_subcommand_but_no_other_argument(line, name):
    assert descriptive_name(line) == name
