"""Real clients with their defaults, and the examples of the manual."""
# ruff: noqa: ANN001, ANN002, ANN201, ANN202, D103, INP001, ISC004, S101, S608

import asyncio
import base64
import json
import sys
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from pathlib import Path

import asyncpg
import pandas as pd
import psycopg
import pytest
import sqlalchemy
from bed import running, until

HERE = Path(__file__).parent
MOMENT = datetime(2026, 10, 25, 0, 30, 0, 123_000, UTC)
SCALARS = ("Änne's", 2**60 + 1, 0.1, Decimal("-12345.678"), True, MOMENT, date(2026, 2, 28), b"\0\xff")
NAMES = [f"a_{kind}" for kind in ("text", "int", "float", "decimal", "bool", "time", "date", "bytes")]


def test_documented_report_example_draws_chart(node):
    shown = node.run("bash", "-ec", node.examples("operate/reports.md", "sh")[0])
    rows = [[cell.strip() for cell in line.split("|")] for line in shown.splitlines()]
    assert ["public", "call_log", "table", "dev-recorder"] in rows
    assert ["at", "timestamp with time zone", "", "", ""] in rows
    hours = [row for row in rows if row[0].isdigit()]
    assert [row[0] for row in hours] == [f"{hour:02}" for hour in range(24)]
    assert sum(len(row[2]) for row in hours) == node.api.table("acme", "call_log").count() > 0
    node.run(sys.executable, "-c", node.examples("operate/reports.md", "python")[0])
    assert (node.folder / "by-hour.png").read_bytes().startswith(b"\x89PNG")


@pytest.mark.parametrize("command", [r"\d", r"\d+ kinds", r"\dt+", r"\di", r"\dn", r"\l", r"\du", r"\dv", r"\conninfo"])
def test_psql_describe_commands_succeed(node, command):
    node.run("psql", "-X", "-v", "ON_ERROR_STOP=1", node.url, "-c", command)


@pytest.mark.parametrize("is_binary", [False, True])
def test_psycopg_reads_and_sends_each_type(node, is_binary):
    place = "%b" if is_binary else "%s"
    with psycopg.connect(node.url) as connection:
        cursor = connection.cursor(binary=is_binary)
        rows = cursor.execute("SELECT * FROM kinds ORDER BY key").fetchall()
        assert rows == [("full", *SCALARS, ["a", 1], {"n": None}), ("sparse", None, 0, *[None] * 8)]
        query = "SELECT key FROM kinds WHERE " + " AND ".join(f"{name} = {place}" for name in NAMES)
        # The sixth run prepares the statement.
        for _ in range(7):
            assert cursor.execute(query, SCALARS).fetchall() == [("full",)]
        query = f"SELECT array_agg(a_int ORDER BY key), {place} * 2, max(a_time)::timestamp FROM kinds"
        query += f" WHERE key = ANY ({place})"
        found = cursor.execute(query, [timedelta(hours=1), ["full", "sparse"]]).fetchone()
        assert found == ([2**60 + 1, 0], timedelta(hours=2), MOMENT.replace(tzinfo=None))


def test_asyncpg_infers_parameter_types(node):
    async def read():
        connection = await asyncpg.connect(node.url)
        where = " AND ".join(f"{name} = ${at}" for at, name in enumerate(NAMES, 1))
        row = await connection.fetchrow(f"SELECT {', '.join(NAMES)} FROM kinds WHERE {where} LIMIT $9", *SCALARS, 1)
        await connection.close()
        return tuple(row)

    assert asyncio.run(read()) == SCALARS


def test_sqlalchemy_reflects_and_pandas_reads(node):
    engine, tables = sqlalchemy.create_engine(node.url), sqlalchemy.MetaData()
    tables.reflect(engine)
    kinds = tables.tables["kinds"]
    types = "TEXT,TEXT,BIGINT,DOUBLE PRECISION,NUMERIC,BOOLEAN,TIMESTAMP,DATE,BYTEA,JSONB,JSONB"
    assert ",".join(str(column.type) for column in kinds.columns) == types
    assert kinds.primary_key.columns.keys() == ["key"]
    assert list(pd.read_sql(sqlalchemy.select(kinds).where(kinds.c.a_time >= MOMENT), engine)["key"]) == ["full"]
    assert len(pd.read_sql("call_log", engine)) == node.api.table("acme", "call_log").count()
    engine.dispose()


def test_jdbc_reads_rows_and_metadata(node):
    assert node.run("java", "-cp", "/usr/share/java/postgresql.jar", HERE / "Jdbc.java").splitlines() == [
        "public.kinds",
        "key text, a_text text, a_int int8, a_float float8, a_decimal numeric, a_bool bool, a_time timestamptz, "
        "a_date date, a_bytes bytea, a_list jsonb, a_map jsonb",
        "key",
        "1152921504606846977 -12345.678 2026-10-25T00:30:00.123Z",
        "2500",
        "25006",
    ]


def test_node_postgres_binds_parameters(node):
    script = """
        const client = new (require("pg").Client)(process.env.HOLDFAST_POSTGRES);
        const query = "SELECT a_int, a_time, a_list FROM kinds WHERE a_time = $1 AND key = ANY ($2) AND a_bool = $3";
        client.connect()
          .then(() => client.query(query, [new Date("2026-10-25T00:30:00.123Z"), ["full", "x"], true]))
          .then(({ rows }) => console.log(JSON.stringify(rows)))
          .finally(() => client.end());
    """
    row = {"a_int": str(2**60 + 1), "a_time": "2026-10-25T00:30:00.123Z", "a_list": ["a", 1]}
    assert json.loads(node.run("node", "-e", script)) == [row]


def test_grafana_and_metabase_queries_succeed(node):
    with psycopg.connect(node.account("acme-boards", "--table", "acme/kinds:a_int,a_time")) as connection:
        for case in (HERE / "dashboards.sql").read_text().split(";\n")[:-1]:
            query, _, expected = case.rpartition("\n-- ")
            assert json.loads(json.dumps(connection.execute(query).fetchall(), default=str)) == json.loads(expected), (
                query
            )


def test_documented_example_imports_asterisk_records(node):
    command = next(one for one in node.examples("reference/data-model.md", "sh") if "Master.csv" in one)
    row = '"","030123","200","sales","""Ann, B"" <030123>","PJSIP/a-1","PJSIP/b-2","Dial","PJSIP/b,20",'
    row += '"2001-01-04 10:00:0{0}","","2001-01-04 10:01:00",60,5{0},"ANSWERED","DOCUMENTATION","17990.{0}",""\n'
    for count in (2, 3):
        (node.folder / "Master.csv").write_text("".join(map(row.format, range(count))))
        node.run("bash", "-ec", command)
    calls = node.api.table("acme", "call_log")
    found = list(calls.find('at < "2002-01-01T00:00:00Z"', order="at"))
    assert [(one.fields["caller"], one.fields["seconds"]) for one in found] == [("030123", 50 + at) for at in range(3)]
    calls.delete_many(one.key for one in found)


def test_documented_feed_example_processes_each_recording(node):
    node.api.create_table("acme", name="transcripts", fields=[{"name": "text", "kind": "text"}])
    path, transcripts = "/v1/tenants/acme/buckets/recordings", node.api.table("acme", "transcripts")
    service = sys.executable, "-c", node.examples("reference/feed.md", "python")[0]

    def upload(name):
        body = {"name": name, "content": base64.b64encode(b"RIFF").decode()}
        return node.api.request("POST", f"{path}/recordings", body=body).body["id"]

    def has(*names):
        texts = [f"{name} has 4 bytes" for name in names]
        return until(lambda: sorted(one.fields["text"] for one in transcripts.find()) == texts, 60)

    with running(*service, env=node.env, cwd=node.folder):
        assert until((node.folder / "position").exists)
        first = upload("a.wav")
        assert has("a.wav")
    upload("b.wav")
    node.api.request("DELETE", f"{path}/recording", query={"name": "a.wav", "version": first})
    with running(*service, env=node.env, cwd=node.folder):
        assert has("b.wav")
