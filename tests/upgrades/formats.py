"""Describe the formats that voters share as JSON data. Runs under the current build and under any release."""

import sqlite3
from contextlib import closing

import msgspec
from msgspec import inspect

from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.tables import schema


def describe_formats():
    return {
        "version": ops.VERSION,
        "features": {feature.name: feature.since for feature in Feature},
        "structs": describe_structs(ops.Command),
        "sql": describe_sql(schema.STATEMENTS),
    }


def recorded_name(struct):
    """Return the name under which the releases' fixtures list a struct. Only its tag is stored, so it can be renamed."""
    return {"OnEvents": "OnNews"}.get(struct.__name__, struct.__name__)


def describe_structs(root):
    """Return every struct reachable from a type, with its tag and the default and accepted values of each field."""
    structs = {}

    def accepted(form):
        """Return one string per alternative: a union member, a literal, or a type with its constraints."""
        match form:
            case inspect.StructType():
                name = recorded_name(form.cls)
                if name not in structs:
                    structs[name] = {"tag": form.tag}
                    structs[name]["fields"] = {
                        field.encode_name: {
                            "default": _default(form.cls, field),
                            "accepts": sorted(accepted(field.type)),
                        }
                        for field in form.fields
                    }
                return [name]
            case inspect.UnionType():
                return [each for member in form.types for each in accepted(member)]
            case inspect.LiteralType():
                return [repr(value) for value in form.values]
            case inspect.EnumType():
                return [repr(member.value) for member in form.cls]
            case inspect.Metadata():
                return accepted(form.type)
        options = msgspec.structs.asdict(form)
        inner = [*options.pop("item_types", ()), *(each for each in options.values() if isinstance(each, inspect.Type))]
        limits = ",".join(f"{key}={value}" for key, value in options.items() if isinstance(value, int | float | str))
        outer = f"{type(form).__name__}({limits})"
        return [f"{outer}[{n}] {each}" for n, item in enumerate(inner) for each in accepted(item)] or [outer]

    accepted(inspect.type_info(root))
    return structs


def _default(struct, field):
    (declared,) = (each for each in msgspec.structs.fields(struct) if each.name == field.name)
    if declared.required:
        return "required"
    value = declared.default_factory() if declared.default is msgspec.NODEFAULT else declared.default
    return "UNSET" if value is msgspec.UNSET else msgspec.json.encode(value).decode()


def describe_sql(statements):
    """Return each table's columns as [name, type, not null, default, key rank], and the SQL of indexes and triggers."""
    columns = 'SELECT name, type, "notnull", dflt_value, pk FROM pragma_table_info(?) ORDER BY cid'
    with closing(sqlite3.connect(":memory:")) as db:
        for statement in statements:
            db.execute(statement)
        found = db.execute("SELECT name, type, tbl_name, sql FROM sqlite_schema ORDER BY name").fetchall()
        return {
            name: {"columns": [list(row) for row in db.execute(columns, (name,))]}
            if kind == "table"
            else {"on": table, "sql": sql or "UNIQUE constraint"}
            for name, kind, table, sql in found
        }
