"""Declared commands and routes agree with the parser, the request types and the authorization table."""

from functools import partial

from msgspec.structs import fields

from fencepost.cluster.http.access import NamespaceScope
from fencepost.commands import parser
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
    handlers = {each.prog: each.get_default("do") for top in parser().commands for each in (top, *top.commands)}
    declared = {
        name: do.args[0].args for name, do in handlers.items() if isinstance(getattr(do, "args", [None])[0], partial)
    }
    assert {"fencepost disable", "fencepost voter replace"} <= declared.keys()
    for name, (mutation, options, _) in declared.items():
        body = fields(mutation.body)
        _, required = SUBJECTS[mutation.subject]
        assert {each.name for each in body if each.required} == required, name
        assert {each.field for each in options} <= {each.name for each in body} - required, name
