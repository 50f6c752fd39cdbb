"""The `log_url` template, and `console_url`."""

from types import SimpleNamespace

import pytest

from fencepost.runner.management.forms.log_url import check_console_url, check_log_url, render_log_url


@pytest.mark.parametrize(("ended_at", "to_ms"), [("1970-01-01T03:00:00.001Z", 14_400_001), (None, 23_600_000)])
def test_placeholders_are_filled_and_other_braces_kept(ended_at, to_ms):
    template = 'https://logs.test/?q={"job":"{namespace}/{schedule}/{run_id}","x":{}}&t={from_ms}-{to_ms}'
    run = SimpleNamespace(
        namespace="a", schedule="b&", run_id="r", created_at="1970-01-01T02:00:00Z", ended_at=ended_at
    )
    check_log_url(template)
    assert (
        render_log_url(template, run, 20_000_000)
        == f'https://logs.test/?q={{"job":"a/b%26/r","x":{{}}}}&t=3600000-{to_ms}'
    )


@pytest.mark.parametrize("template", ["", "javascript:x", "https://u:pw@h/", "https://h/\x1b", "https://h/{run}"])
def test_an_invalid_template_is_rejected(template):
    with pytest.raises(ValueError, match=r"expected an http|unknown placeholder \{run\}; use .*\{run_id\}"):
        check_log_url(template)


@pytest.mark.parametrize(
    "url", ["", "console.test", "https://u:pw@h/", "https://h/?a", "https://h/\n", "https://" + "h" * 200]
)
def test_an_invalid_console_url_is_rejected(url):
    check_console_url("http://[::1]:7400/fencepost/")
    with pytest.raises(ValueError, match="expected a URL such as"):
        check_console_url(url)
