"""Prints tables and queries with the answers of a PostgreSQL that it starts: main.py FIRST_SEED SEEDS.

Each line is the JSON of one seed.
"""

# ruff: noqa: ANN001, ANN201, D103, INP001, PLR2004, S311, S608, T201
import json
import random
import sys
from datetime import datetime, timedelta

from postgres import server
from queries import TABLES, Query, side

QUERIES_OF_SEED = 100
REPORTS_OF_SEED = 5
ROWS = {"calls": 14, "notes": 7, "empty": 0}
ZONES = ["UTC", "Europe/Berlin", "Europe/Berlin", "America/New_York", "Africa/Cairo", "Australia/Lord_Howe"]
# Changes of the clock in these zones.
CHANGES = ["2026-10-25T01:00Z", "2026-10-25T01:00Z", "2026-03-29T01:00Z", "2026-11-01T06:00Z", "2026-04-23T22:00Z"]
MINUTES = [0, -30, 30, -180, -60, -1470, -1410, 10110, 617.0205, -44640]
INSTANTS = [datetime.fromisoformat(one) + timedelta(minutes=minutes) for one in CHANGES for minutes in MINUTES]
# The type of the field, that in PostgreSQL, and the values.
KINDS = {
    "text": (
        "text",
        "text",
        ["a1", "a2", "sales", "help"] * 4 + ["", "Änne's", " a b ", "50%", "Straße é", "12", "a\nb"],
    ),
    "int": ("int", "bigint", [0, 1, 1, 2, 3, 7, 60, 60, 125, -5, 3600]),
    "num": ("decimal", "numeric", ["0", "0.1", "0.2", "0.35", "1", "2.5", "-2.5", "12345.67", "0.005", "60"]),
    "float": ("float", "float8", [0.0, 0.5, 1.0, 2.5, -1.25, 60.0, 3.5]),
    "instant": ("time", "timestamptz", [one.isoformat(timespec="milliseconds") for one in INSTANTS]),
    "date": ("date", "date", ["2026-10-25", "2026-10-24", "2026-03-29", "2026-04-24", "2026-01-31", "2027-01-01"]),
    "bool": ("bool", "bool", [True, False]),
    "tags": ("list", "jsonb", [[], ["vip"], ["sales", "vip", "vip"], [1, 2.5, None], [["vip"], {"b": 1, "aa": 2}]]),
    "map": (
        "map",
        "jsonb",
        [{}, {"lang": "de", "n": 3}, {"lang": "fr", "vip": None}, {"deep": {"a": [1, 2]}, "n": -1}],
    ),
    "bytes": ("bytes", "bytea", ["", "YQ==", "AP8="]),
}


def literal(kind, value):
    if value is None:
        return "NULL"
    text = "$x$" + (value if isinstance(value, str) else json.dumps(value)) + "$x$"
    return f"decode({text}, 'base64')" if kind == "bytes" else text


def run_seed(seed, psql):
    draw, tables, script, cases = random.Random(seed), {}, [], []
    for name, columns in TABLES.items():
        kinds = list(columns.values())
        rows = [
            [f"a{number}"] + [None if draw.random() < 0.15 else draw.choice(KINDS[kind][2]) for kind in kinds[1:]]
            for number in range(ROWS[name])
        ]
        tables[name] = {"columns": [[column, KINDS[kind][0]] for column, kind in columns.items()], "rows": rows}
        script.append(f"CREATE TEMP TABLE {name} ({', '.join(f'{c} {KINDS[k][1]}' for c, k in columns.items())})")
        script.append(f"ALTER TABLE {name} ADD PRIMARY KEY (key)")
        script += [f"INSERT INTO {name} VALUES ({', '.join(map(literal, kinds, row))})" for row in rows]
    for at in range(QUERIES_OF_SEED + REPORTS_OF_SEED):
        query, zone = Query(draw), draw.choice(ZONES)
        text, is_ordered = query.statement() if at < QUERIES_OF_SEED else query.report(seed * REPORTS_OF_SEED + at)
        while query.parameters and f"«${len(query.parameters)}¦" not in text:
            query.parameters.pop()
        cases.append({"sql": side(text, 0), "parameters": query.parameters, "zone": zone, "is_ordered": is_ordered})
        script.append(f"SELECT answer($q${side(text, 1)}$q$, '{zone}')")
    answers = map(json.loads, psql(";\n".join(script)).splitlines())
    return {"seed": seed, "tables": tables, "cases": [a | b for a, b in zip(cases, answers, strict=True)]}


with server() as client:
    for number in range(int(sys.argv[1]), int(sys.argv[1]) + int(sys.argv[2])):
        print(json.dumps(run_seed(number, client)), flush=True)
