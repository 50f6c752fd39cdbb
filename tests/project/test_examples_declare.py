"""An example that moves money declares `once`, and one that is retried says whether a repeat is harmless."""

import ast
import re
import tomllib

from tests.support.processes import ROOT

PAGES = [ROOT / "README.md", *ROOT.glob("examples/*/README.md"), *(ROOT / "docs").rglob("*.md")]
MONEY = re.compile(r"pay|charge|refund|invoice|ledger")


def sources(language, *files):
    """Yield the name and text of these files, and of the manual's code blocks in a language."""
    for file in files:
        yield file.name, file.read_text()
    for page in PAGES:
        for block in re.findall(rf"(?ms)^```{language}\n(.*?)^```$", page.read_text()):
            yield page.name, block


def tasks():
    for page, text in sources("python", *(ROOT / "examples").rglob("*.py")):
        for decorator in re.findall(r"(?ms)^@(fencepost\.task\(.*?)^(?:@|def |async def )", text):
            call = ast.parse(decorator, mode="eval").body
            yield page, call.args[0].value, {each.arg for each in call.keywords}


def schedules():
    for page, text in sources("toml", ROOT / "deploy/demo/schedules.toml"):
        for schedule in tomllib.loads(text)["schedule"] if "[[schedule]]" in text else ():
            if "webhook" not in schedule:
                yield page, schedule["name"], {*schedule, *schedule.get("call", ())}


def declared_schedules():
    """Yield the page, name and keys of the schedules that the README and the guides declare."""
    guides = [ROOT / "README.md", ROOT / "docs/README.md", *ROOT.glob("docs/start/*.md"), *ROOT.glob("docs/jobs/*.md")]
    for page in [*guides, ROOT / "examples/billing/billing/tasks.py"]:
        for source in re.findall(r"(?m)^fencepost\.schedule\((?:.+\)|(?:\n .*)+\n\))$", page.read_text()):
            call = ast.parse(source, mode="eval").body
            yield page.name, " ".join(map(ast.unparse, call.args)), {each.arg for each in call.keywords}
    yield from (each for each in schedules() if each[0] in {page.name for page in guides})


def test_scheduled_payments_declare_once():
    payments = [each for each in declared_schedules() if MONEY.search(each[1])]
    assert {"README.md", "production.md", "once.md", "tasks.py"} <= {page for page, _, _ in payments}
    assert [(page, name) for page, name, keys in payments if "once" not in keys] == []


def test_examples_declare_idempotent():
    examples = [*tasks(), *schedules()]
    risky = [each for each in examples if each[2] & {"retry", "retry_on"}]
    assert {"retries-and-timeouts.md", "tasks.py"} <= {page for page, _, _ in risky}
    assert [(page, name) for page, name, keys in risky if "idempotent" not in keys] == []
