"""The Python examples of a manual page, as files."""

import re
from datetime import UTC, datetime

from tests.support.processes import ROOT


def at_local_noon(source):
    """Move Python schedules that are due at 06:00 to a zone where it is noon, so that neither they nor midnight come.

    Unlike an interval of a year, that leaves an occurrence in the current day, which `trigger` needs under `once`.
    """
    daily = 'cron="0 6 * * *"'
    assert daily in source
    hours_behind_utc = datetime.now(UTC).hour - 12
    return source.replace(daily, f'{daily}, timezone="Etc/GMT{hours_behind_utc:+}"')


def with_trigger(source, trigger):
    """Give a daily Python schedule another trigger, and remove its `once`."""
    changed, count = re.subn(r'cron="0 6 \* \* \*", once=\{.*?\}', trigger, source)
    assert count == 1
    return changed


def write_python_examples(page, folder):
    """Append each Python block that starts with `# NAME` to that file in `folder`."""
    for name, text in re.findall(r"(?s)```python\n# (\S+)\n(.*?)```", (ROOT / page).read_text()):
        with (folder / name).open("a") as file:
            file.write(text)
