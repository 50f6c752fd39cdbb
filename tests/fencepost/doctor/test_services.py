"""`doctor` checks that the packaged services start at boot and get their files."""

from pathlib import Path

from fencepost.doctor.checks import evaluate
from fencepost.doctor.facts import ServiceFacts
from fencepost.process.voter.systemd import Unit, loaded_credentials

CONSOLE = Path("/etc/fencepost/console.toml")


def findings(*tls_files, is_started=True, is_enabled=True):
    unit = Unit("fencepost-console", is_started, is_enabled, frozenset({"console.toml", "console.pem"}))
    return [(each.verdict, each.says) for each in evaluate([ServiceFacts(CONSOLE, unit, tls_files)])]


def test_a_running_service_must_be_enabled():
    assert findings() == [("good", "fencepost-console starts at boot")]
    assert findings(is_enabled=False) == [
        ("wrong", "fencepost-console will not start after a reboot: run `systemctl enable fencepost-console`")
    ]


def test_an_unused_service_is_not_checked():
    assert findings("site.key", is_started=False, is_enabled=False) == []


def test_the_console_must_be_passed_its_tls_files():
    assert findings("./console.pem", "/etc/ssl/site.key") == findings()
    _, (verdict, advice) = findings("console.pem", "site.key")
    assert verdict == "wrong"
    assert advice.endswith("add LoadCredential=site.key:/etc/fencepost/site.key under [Service]")
    assert "move it to /etc/fencepost" in findings("credentials/console.pem")[-1][1]


def test_a_drop_in_adds_or_resets_credentials():
    unit = "[Service]\n# LoadCredential=no:/no\nLoadCredential=console.toml:/etc/fencepost/console.toml\n"
    assert loaded_credentials(f"{unit}LoadCredentialEncrypted = key:/k\n") == {"console.toml", "key"}
    assert loaded_credentials(f"{unit}LoadCredential=\nLoadCredential=key\n") == {"key"}
