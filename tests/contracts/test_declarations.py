"""Declared commands and routes agree with the parser, the request types and the authorization table."""

from msgspec.structs import fields

from fencepost.cli.commands import parser
from fencepost.cli.declared import COMMANDS
from fencepost.cluster.http.access import NamespaceScope
from fencepost.models.calls import Subject
from fencepost.runner.authorization import MANAGEMENT
from fencepost.runner.management.api.declared import ROUTES

SUBJECTS = {
    Subject.SCHEDULE: (NamespaceScope.NAMED, {"namespace", "name"}),
    Subject.ENDPOINT: (NamespaceScope.NAMED, {"namespace", "name"}),
    Subject.JOB: (NamespaceScope.NAMED, {"namespace", "id"}),
    Subject.RUN: (NamespaceScope.OWN, {"run_id"}),
    Subject.WORKER: (NamespaceScope.CLUSTER_WIDE, {"worker"}),
    Subject.VOTER: (NamespaceScope.CLUSTER_WIDE, {"voter"}),
    None: (NamespaceScope.CLUSTER_WIDE, set()),
}


def test_routes_open_to_scoped_credentials_have_a_subject_with_a_namespace_check():
    for mutation in (route.mutation for route in ROUTES):
        reach, _ = SUBJECTS[mutation.subject]
        assert MANAGEMENT["POST", mutation.path].scope in {reach, NamespaceScope.CLUSTER_WIDE}, mutation.path


def test_subject_sets_the_required_fields_and_options_set_optional_ones():
    for command in COMMANDS:
        body = fields(command.mutation.body)
        _, required = SUBJECTS[command.mutation.subject]
        assert {each.name for each in body if each.required} == required, command.name
        assert {each.field for each in command.options} <= {each.name for each in body} - required, command.name


def test_every_declared_command_is_registered():
    registered = {each.prog for top in parser().commands for each in (top, *top.commands)}
    assert {f"fencepost {command.name}" for command in COMMANDS} <= registered
