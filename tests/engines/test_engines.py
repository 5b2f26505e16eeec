"""DuckDB and Spark, set up as the manual says, return the same rows as a search."""
# ruff: noqa: ANN001, ANN201, ANN202, D103, INP001, PLC0415, S101, S311

import json
import random
import re
import time

import pytest
from bed import ROOT, node, until

PAGE = (ROOT / "docs/operate/analyses.md").read_text()
# Engines guess the value in a folder's name.
TENANTS = ["acme", "null"]
EVENTS = 3_000
USERS = ["ann", "Bob", "zoë", "o'neil", "李", 'a "b", c', None]
QUERIES = [
    "SELECT tenant, count(*), count(user_name), count(DISTINCT src_address) FROM events GROUP BY tenant",
    "SELECT class_uid, activity_id, severity_id, status, host, count(*) FROM events GROUP BY 1, 2, 3, 4, 5",
    "SELECT extract(day FROM time), extract(hour FROM time), count(*) FROM events GROUP BY 1, 2",
    "SELECT user_name, message, extract(minute FROM time) FROM events ORDER BY time, message LIMIT 50",
    "SELECT count(*) FROM events WHERE user_name = 'zoë' AND src_address = '203.0.113.7'",
    "SELECT count(*) FROM events WHERE time < received - INTERVAL '1' DAY",
    "SELECT {field}, sum(length(message)) FROM events GROUP BY 1",
]


def blocks(heading, language):
    section = PAGE.split(f"# {heading}\n")[1].split("\n## ")[0]
    return re.findall(rf"```{language}\n(.*?)```", section, re.DOTALL)


def field_in(engine):
    return re.search(rf"\| {engine} \| `(.*)` \|", PAGE)[1]


def write_events(path, seed):
    draw, now_ms = random.Random(seed), int(time.time() * 1_000)
    with path.open("w") as log:
        for number in range(EVENTS):
            hours = 60 if number % 100 == 0 else 20
            event = {
                "time": now_ms - draw.randrange(hours * 3_600_000),
                "product": "shop",
                "class_uid": 3002,
                "activity_id": draw.choice([1, 2]),
                "severity_id": draw.randrange(1, 5),
                "status_id": draw.choice([1, 2]),
                "user": {"name": draw.choice(USERS)},
                "src_endpoint": {"ip": f"203.0.113.{draw.randrange(20)}"},
                "device": {"hostname": draw.choice(["web-1", "WEB-2"])},
                "process": {"name": draw.choice(["sshd", "C:\\cmd.exe", None])},
                "message": f"{seed} {number:04} ünï\tcode",
            }
            log.write(json.dumps(event) + "\n")


@pytest.fixture(scope="module")
def lake(tmp_path_factory):
    """Yield the folder with the sink's files, and a function that searches the same events."""
    folder = tmp_path_factory.mktemp("engines")
    with node(folder, "admin") as ask:
        for tenant in TENANTS[1:]:
            ask(f"tenants create {tenant}")
    topology = blocks("Analyses with DuckDB and Spark", "toml")[0].replace('["events"]', json.dumps(TENANTS))
    topology += f"roll_seconds = 1\nroll_events = 1000\n[sinks.detector]\ninputs = {json.dumps(TENANTS)}\n"
    for tenant in TENANTS:
        write_events(folder / f"{tenant}.log", tenant)
        topology += f"[sources.{tenant}]\ntype = 'file'\nformat = 'ndjson'\ntenant = '{tenant}'\n"
        topology += f"paths = ['{folder}/{tenant}.log']\n"
    (folder / "pipeline.toml").write_text(topology)
    with (folder / "cluster/nodes/eu-1/node.toml").open("a") as settings:
        settings.write(f'\n[detection]\npipeline = "{folder}/pipeline.toml"\n')

    with node(folder, "soc") as ask:

        def search(query):
            # The archive has the audit log too.
            own = query.replace("FROM events", "FROM (SELECT * FROM events WHERE product = 'shop') AS events")
            return ask("events search --tenant * --since 7d --limit 10000 --sql", own)

        def written():
            return sum(int(path.name.split("-")[-2]) for path in folder.glob("lake/*/*/*/*.parquet"))

        total = EVENTS * len(TENANTS)
        assert until(lambda: written() == total and values(search("SELECT count(*) FROM events")) == [[total]], 90)
        assert any(folder.glob("lake/*/*/*/stray-*"))
        yield folder, search


def values(response):
    return [[row.get(name) for name in response["columns"]] for row in response["rows"]]


def comparable(rows):
    """Return rows in one order, and numbers in one type."""
    return sorted(repr([one if one is None or isinstance(one, str) else float(one) for one in row]) for row in rows)


def compare(engine, execute, search):
    for statement in blocks(engine, "sql")[0].split(";")[:-1]:
        execute(statement)
    for query in blocks("Queries", "sql") + QUERIES:
        expected = values(search(query.format(field=field_in("Holdfast"))))
        assert expected not in ([], [[0]]), query
        assert comparable(execute(query.format(field=field_in(engine)))) == comparable(expected), query
    assert comparable(execute("SELECT count(DISTINCT uid) FROM events")) == comparable([[EVENTS * len(TENANTS)]])


def test_duckdb_agrees_with_search(lake, monkeypatch):
    import duckdb

    monkeypatch.chdir(lake[0])
    connection = duckdb.connect()
    compare("DuckDB", lambda query: connection.execute(query).fetchall(), lake[1])


def test_spark_agrees_with_search(lake, monkeypatch):
    from pyspark.sql import SparkSession

    monkeypatch.chdir(lake[0])
    with SparkSession.builder.master("local[1]").config("spark.ui.enabled", "false").getOrCreate() as spark:
        compare("Spark", lambda query: spark.sql(query).collect(), lake[1])
