"""The port refuses what the API refuses, and keeps its limits."""
# ruff: noqa: ANN001, ANN201, ANN202, D103, INP001, PLR2004, S101

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import asyncpg
import holdfast
import psycopg
import pytest
from bed import until

ENDLESS = "SELECT count(*) FROM generate_series(1, 900000) a, generate_series(1, 900000) b WHERE (a + b) % 7 = 9"


def state(connection, query):
    with pytest.raises(psycopg.Error) as raised:
        connection.execute(query)
    return raised.value.sqlstate


@pytest.fixture
def connection(node):
    with psycopg.connect(node.url, autocommit=True) as connection:
        yield connection


def test_connection_requires_tls_password_and_own_tenant(node):
    for url, more, message in [
        (node.url, {"sslmode": "disable"}, "needs TLS"),
        (node.url_with("wrong"), {}, "FATAL"),
        (node.url, {"dbname": "birch"}, '"birch" does not exist'),
        (node.url, {"dbname": "absent"}, '"absent" does not exist'),
    ]:
        with pytest.raises(psycopg.OperationalError, match=message):
            psycopg.connect(url, **more)
    with psycopg.connect(node.url_with(node.told["token"])) as connection:
        assert connection.execute("SELECT current_user").fetchone() == ("dev",)


def test_internal_sql_route_returns_404_to_clients(node):
    session = {"parameter_types": [], "settings": {}, "user": "", "database": "", "is_described_only": False}
    body = {"sql": "SELECT 1", "parameters": [], "time_zone": "UTC", "timeout_ms": 1000, "session": session}
    with pytest.raises(holdfast.HoldfastError) as raised:
        node.api.request("POST", "/v1/tenants/acme/sql/port", body=body, headers={"holdfast-internal": "1"})
    assert raised.value.status == 404


def test_account_reads_only_granted_fields_until_revoked(node):
    with psycopg.connect(node.account("acme-few", "--table", "acme/kinds:a_int"), autocommit=True) as connection:
        columns = connection.execute("SELECT table_name, column_name FROM information_schema.columns ORDER BY 2")
        assert columns.fetchall() == [("kinds", "a_int"), ("kinds", "key")]
        assert connection.execute("SELECT * FROM kinds WHERE key = 'full'").fetchall() == [("full", 2**60 + 1)]
        assert state(connection, "SELECT a_text FROM kinds") == state(connection, "SELECT absent FROM kinds") == "42703"
        assert state(connection, "SELECT * FROM call_log") in {"42501", "42P01"}
        entries = node.api.request("GET", "/v1/audit/entries", query={"actor": "acme-few", "action": "record.query"})
        assert ["a_int"] in [entry["event"].get("fields") for entry in entries.body["entries"]]
        node.run("holdfast", "service-accounts", "rotate", "acme-few", "--revoke")
        assert state(connection, "SELECT 1").startswith("28")
        assert connection.closed


def test_cursor_stops_after_erasure_or_revocation(node):
    node.api.create_table("acme", name="parts", fields=[{"name": "n", "kind": "int"}])
    node.api.table("acme", "parts").upsert_many({key: {"n": 1} for key in "abcd"})
    url = node.account("acme-parts", "--table", "acme/parts")

    async def fetch_around(change):
        connection = await asyncpg.connect(url)
        await connection.execute("BEGIN")
        cursor = await connection.cursor("SELECT key FROM parts ORDER BY key")
        assert [(await cursor.fetchrow())["key"] for _ in range(2)] == ["a", "b"]
        change()
        with pytest.raises(asyncpg.SerializationError):
            await cursor.fetchrow()
        await connection.close()

    erasure = {"records": {"parts": ["c"]}}
    asyncio.run(fetch_around(lambda: node.api.request("POST", "/v1/tenants/acme/erasures", body=erasure)))
    change = "service-accounts change acme-parts --role reader --table acme/kinds"
    asyncio.run(fetch_around(lambda: node.run("holdfast", *change.split())))


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("DELETE FROM kinds", "25006"),
        ("CREATE TEMP TABLE t (a int)", "25006"),
        ("BEGIN ISOLATION LEVEL REPEATABLE READ", "0A000"),
        ("SELEC 1", "42601"),
        ("SELECT 1 +", "42601"),
        ("SELECT * FROM absent", "42P01"),
        ("SELECT absent(1)", "42883"),
        ("SELECT 1 / a_int FROM kinds", "22012"),
        ("SELECT a_text, count(*) FROM kinds", "42803"),
        ("SELECT 'x'::int", "22P02"),
        ("SELECT * FROM generate_series(1, 1001) a, generate_series(1, 1000) b", "54000"),
    ],
)
def test_error_has_sqlstate_and_leaves_connection_usable(connection, query, expected):
    assert state(connection, query) == expected
    assert connection.execute("SELECT 1").fetchone() == (1,)


def test_large_result_is_not_truncated(connection):
    rows = connection.execute("SELECT n, rpad('', 100, 'x') FROM generate_series(1, 200000) n ORDER BY n").fetchall()
    assert [row[0] for row in rows] == list(range(1, 200_001))


def test_concurrent_dashboard_queries_all_succeed(node):
    def panel(number):
        with psycopg.connect(node.url) as connection:
            return connection.execute("SELECT count(*) + %s FROM kinds", [number]).fetchone()[0]

    with ThreadPoolExecutor(24) as threads:
        assert list(threads.map(panel, range(24))) == list(range(2, 26))


def test_query_stops_on_cancel_or_timeout(connection):
    ended = threading.Event()
    with ThreadPoolExecutor() as threads:
        cancelling = threads.submit(until, lambda: ended.is_set() or connection.cancel_safe())
        with pytest.raises(psycopg.errors.QueryCanceled, match="user request"):
            connection.execute(ENDLESS)
        ended.set()
        assert cancelling.result()
    connection.execute("SET statement_timeout = 300")
    assert state(connection, ENDLESS) == "57014"


def test_transaction_sees_later_writes_and_aborts_on_error(node, connection):
    table, query = node.api.table("acme", "contacts"), "SELECT count(*) FROM contacts WHERE key = 'later'"
    connection.execute("BEGIN")
    assert connection.execute(query).fetchone() == (0,)
    table.create("later", {"name": "Lea"})
    assert connection.execute(query).fetchone() == (1,)
    assert [state(connection, "SELECT 1 / 0"), state(connection, query)] == ["22012", "25P02"]
    connection.execute("ROLLBACK")
    connection.execute("SET TIME ZONE 'Europe/Berlin'")
    assert connection.execute("SELECT max(a_time)::text FROM kinds").fetchone() == ("2026-10-25 02:30:00.123+02",)
