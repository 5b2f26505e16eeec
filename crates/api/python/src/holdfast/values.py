"""Values of Python as the API takes them, in bodies, filters and paths."""

from __future__ import annotations

import json
from base64 import b64encode
from collections.abc import Mapping
from datetime import date
from decimal import Decimal
from urllib.parse import quote

Value = str | int | float | bool | date | Decimal | None
Filter = Mapping[str, Value] | str | None
"""A text such as `city = "Basel" AND name = "An*"`, or the exact values of some fields."""


def plain(value: object) -> str:
    """Return a date, a time, an exact number or bytes as text, for JSON."""
    if isinstance(value, date):
        return value.isoformat()
    if isinstance(value, Decimal):
        return format(value, "f")
    if isinstance(value, bytes):
        return b64encode(value).decode()
    message = f"a field cannot hold a {type(value).__name__}"
    raise TypeError(message)


def literal(value: Value, *, prefix: bool = False) -> str:
    """Return a value as it stands in a filter. With `prefix`, it matches the texts that begin with it."""
    if not isinstance(value, str):
        return json.dumps(value, default=plain)
    if prefix:
        return json.dumps(f"{value}*")
    # A star at the end would stand for anything.
    return json.dumps(f"{value[:-1]}\\*" if value.endswith("*") else value)


def where(conditions: Mapping[str, Value]) -> str:
    """Return the filter for fields that have exactly these values."""
    return " AND ".join(f"{name} = {literal(value)}" for name, value in conditions.items())


def filter_text(conditions: Filter) -> str | None:
    """Return a filter as text, or `None` if it has no condition."""
    chosen = conditions if isinstance(conditions, str) or conditions is None else where(conditions)
    return chosen or None


def segment(text: str) -> str:
    """Return a name or key as it stands in a path."""
    return quote(text, safe="")
