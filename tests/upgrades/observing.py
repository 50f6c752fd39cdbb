"""Runs the commands of a build and lists the fields of their results, for the snapshots of its surface."""

from contextlib import chdir

from tests.support.processes import ROOT


def run_command(cluster, words):
    if cluster.build != ROOT:
        return cluster.call(*words, program=cluster.build)
    # Starting an interpreter for each command would take most of the scenario's time.
    with chdir(cluster.folder):
        return cluster.cli(*words)


def fields(value, path):
    yield path.rstrip()
    if path.endswith((".fact", ".reports")):  # their optional fields depend on timing; the OpenAPI files declare them
        return
    if isinstance(value, list):
        for each in value:
            yield from fields(each, f"{path}[]")
    elif isinstance(value, dict):
        for name, each in value.items():
            yield from fields(each, f"{path}.{name}")
