#!/usr/bin/env python3
"""Writes `schema.py`, the types of requests and answers, from the document of the API.

With `--check` it only says whether the file is up to date.
"""

from __future__ import annotations

import json
import keyword
import sys
import textwrap
from pathlib import Path
from typing import Any

HERE = Path(__file__).parent
DOCUMENT = HERE.parent / "openapi.json"
OUTPUT = HERE / "src" / "holdfast" / "schema.py"
WIDTH = 120
HEAD = '''"""The types of requests and answers, for type checkers and editors. `generate.py` writes them."""

from __future__ import annotations

from typing import Any, Literal, NotRequired, TypeAlias, TypedDict
'''
PLAIN = {"string": "str", "integer": "int", "number": "float", "boolean": "bool", "null": "None"}

Schema = dict[str, Any]


def name_of(reference: Schema) -> str:
    """Return the name of the schema that is referred to."""
    return str(reference["$ref"]).rsplit("/", 1)[-1]


def kind(schema: Schema) -> str:
    """Return the type of a value."""
    if "$ref" in schema:
        return name_of(schema)
    if "enum" in schema:
        return f"Literal[{', '.join(json.dumps(value) for value in schema['enum'])}]"
    choices = schema.get("oneOf") or schema.get("anyOf")
    if choices:
        return " | ".join(sorted(dict.fromkeys(kind(choice) for choice in choices), key=lambda one: one == "None"))
    names = schema.get("type", "any")
    return " | ".join(one_kind(name, schema) for name in (names if isinstance(names, list) else [names]))


def one_kind(name: str, schema: Schema) -> str:
    """Return the type of a value whose schema has this type."""
    if name == "array":
        return f"list[{kind(schema.get('items') or {})}]"
    if name == "object":
        values = schema.get("additionalProperties")
        return f"dict[str, {kind(values) if isinstance(values, dict) else 'Any'}]"
    return PLAIN.get(name, "Any")


def text(description: str, indent: str) -> str:
    """Return a description as a docstring."""
    # Only the first paragraph: the rest is for the document.
    words = " ".join(description.split("\n\n", 1)[0].split()).replace("\\", "\\\\") or "See the API document."
    if not words.endswith((".", "!", "?")):
        words += "."
    lines = textwrap.wrap(words, WIDTH - len(indent) - 6)
    end = '"""' if len(lines) == 1 else f'\n{indent}"""'
    return f'{indent}"""' + f"\n{indent}".join(lines) + end


def one_a_line(literal: str, indent: str) -> str:
    """Return an enumeration with a line for each value."""
    values = json.loads(literal.removeprefix("Literal"))
    return "Literal[\n" + "".join(f"{indent}    {json.dumps(one)},\n" for one in values) + f"{indent}]"


def member(name: str, schema: Schema, *, is_required: bool) -> str:
    """Return a member of an object with its description."""
    value = kind(schema) if is_required else f"NotRequired[{kind(schema)}]"
    if len(f"    {name}: {value}") > WIDTH and value.startswith("Literal["):
        value = one_a_line(value, "    ")
    described = f"\n{text(schema['description'], '    ')}" if schema.get("description") else ""
    return f"    {name}: {value}{described}"


def record(name: str, schema: Schema) -> str:
    """Return a class for an object."""
    parts = schema.get("allOf", [schema])
    bases = ", ".join(name_of(part) for part in parts if "$ref" in part) or "TypedDict"
    members = {
        one: (of, one in part.get("required", [])) for part in parts for one, of in part.get("properties", {}).items()
    }
    # A class cannot have members that are called like words of the language, but it can inherit them.
    words = {one: members.pop(one) for one in list(members) if keyword.iskeyword(one)}
    before = ""
    if words:
        types = [
            f'"{one}": {kind(of) if is_there else f"NotRequired[{kind(of)}]"}' for one, (of, is_there) in words.items()
        ]
        before = f'_{name} = TypedDict("_{name}", {{{", ".join(types)}}})\n\n\n'
        bases = f"_{name}" if bases == "TypedDict" else f"{bases}, _{name}"
    body = "".join(
        ("\n\n" if place == 0 else "\n") + member(one, of, is_required=is_there)
        for place, (one, (of, is_there)) in enumerate(members.items())
    )
    return f"{before}class {name}({bases}):\n{text(schema.get('description', ''), '    ')}{body}\n"


def module(schemas: dict[str, Schema]) -> str:
    """Return the module: aliases without references, classes after those that they extend, then the other aliases."""
    is_record = {name: "allOf" in schema or "properties" in schema for name, schema in schemas.items()}
    classes: dict[str, str] = {}

    def add(name: str) -> None:
        for part in schemas[name].get("allOf", []):
            if "$ref" in part:
                add(name_of(part))
        classes.setdefault(name, record(name, schemas[name]))

    for name in sorted(schemas):
        if is_record[name]:
            add(name)
    aliases = {name: kind(schemas[name]) for name in sorted(schemas) if not is_record[name]}
    plain = [alias(name, value) for name, value in aliases.items() if not refers(value, schemas)]
    others = [f"{name}: TypeAlias = {value}\n" for name, value in aliases.items() if refers(value, schemas)]
    return HEAD + "\n" + "".join(plain) + "".join(f"\n\n{one}" for one in classes.values()) + "\n\n" + "".join(others)


def alias(name: str, value: str) -> str:
    """Return the definition of an alias. An enumeration that is too long for a line has a line for each value."""
    if len(f"{name}: TypeAlias = {value}") > WIDTH and value.startswith("Literal["):
        value = one_a_line(value, "")
    return f"{name}: TypeAlias = {value}\n"


def refers(value: str, schemas: dict[str, Schema]) -> bool:
    """Return whether a type names one of the schemas."""
    return not value.startswith("Literal") and any(name in schemas for name in value.replace("[", " ").split())


def main() -> int:
    """Write the file, or check it."""
    schemas = json.loads(DOCUMENT.read_text())["components"]["schemas"]
    new = module(schemas)
    if "--check" not in sys.argv:
        OUTPUT.write_text(new)
        return 0
    if OUTPUT.read_text() == new:
        return 0
    sys.stderr.write(f"{OUTPUT} is out of date: run {Path(__file__).name}\n")
    return 1


if __name__ == "__main__":
    sys.exit(main())
