"""`docs/reference/configuration.md` has a generated table for every configuration struct."""

from pathlib import Path

import msgspec

from fencepost.config import client_file, console_file, files
from fencepost.worker.engine.pods.settings import AllowRule
from fencepost.worker.protocol.slots import MAX_SLOTS
from tests.project.configuration_reference import FORMS

PAGE = (Path(__file__).parents[3] / "docs" / "reference" / "configuration.md").read_text()


def test_every_configuration_struct_has_a_table() -> None:
    named = {**vars(files), **vars(client_file), **vars(console_file)}
    forms = {each for name, each in named.items() if name.endswith("Form") and issubclass(each, msgspec.Struct)}
    assert forms | {AllowRule} == set(FORMS.values())


def test_the_page_states_the_limit_on_slots() -> None:
    assert f"Concurrent attempts, 1 to {MAX_SLOTS:,}" in PAGE
