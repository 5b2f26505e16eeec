"""Apache Superset lists the tables and computes a chart, through the API that its pages use."""
# ruff: noqa: ANN001, ANN201, ANN202, D103, INP001, S101

import http.cookiejar
import json
import os
import socket
import urllib.error
import urllib.request

from bed import running, until

SUPERSET = os.environ["SUPERSET_PROGRAMS"] + "/superset"
PORT = 8088


def test_superset_lists_tables_and_loads_chart_data(node):
    node.env |= {"SUPERSET_SECRET_KEY": os.urandom(32).hex(), "SUPERSET_HOME": str(node.folder / "superset")}
    node.run(SUPERSET, "db", "upgrade")
    person = "--username=ann", "--firstname=A", "--lastname=B", "--email=ann@example.com", "--password=secret"
    node.run(SUPERSET, "fab", "create-admin", *person)
    node.run(SUPERSET, "init")
    browser = urllib.request.build_opener(urllib.request.HTTPCookieProcessor(http.cookiejar.CookieJar()))
    headers = {}

    def ask(path, body=None):
        request = urllib.request.Request(f"http://127.0.0.1:{PORT}/api/v1/{path}", headers=headers)
        if body:
            request.data = json.dumps(body).encode()
            request.add_header("content-type", "application/json")
        try:
            return json.load(browser.open(request, timeout=120))
        except urllib.error.HTTPError as error:
            raise AssertionError(error.read()) from error

    def listens():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", PORT)) == 0

    with running(SUPERSET, "run", "-p", str(PORT), env=node.env):
        assert until(listens, 120)
        session = ask("security/login", {"username": "ann", "password": "secret", "provider": "db"})
        headers["authorization"] = f"Bearer {session['access_token']}"
        headers["x-csrftoken"] = ask("security/csrf_token/")["result"]
        database = ask("database/", {"database_name": "Holdfast", "sqlalchemy_uri": node.url})["id"]
        tables = ask(f"database/{database}/tables/?q=(schema_name:public)")["result"]
        assert {"call_log", "kinds"} <= {table["value"] for table in tables}
        described = ask(f"database/{database}/table_metadata/?name=call_log&schema=public")
        assert "seconds" in [column["name"] for column in described["columns"]]
        dataset = ask("dataset/", {"database": database, "schema": "public", "table_name": "call_log"})["id"]
        hour = {"timeGrain": "PT1H", "columnType": "BASE_AXIS", "sqlExpression": "at", "label": "at"}
        query = {
            "columns": [hour | {"expressionType": "SQL"}, "queue"],
            "metrics": ["count"],
            "filters": [{"col": "at", "op": "TEMPORAL_RANGE", "val": "2020-01-01 : 2100-01-01"}],
            "series_columns": ["queue"],
            "series_limit": 20,
            "row_limit": 10_000,
        }
        context = {"datasource": {"id": dataset, "type": "table"}, "queries": [query]}
        saved = {"slice_name": "Calls by hour", "viz_type": "echarts_timeseries_bar", "datasource_type": "table"}
        chart = ask("chart/", saved | {"datasource_id": dataset, "query_context": json.dumps(context)})["id"]
        points = ask(f"chart/{chart}/data/")["result"][0]["data"]
    assert all(point["at"] % 3_600_000 == 0 for point in points)
    assert sum(point["count"] for point in points) == node.api.table("acme", "call_log").count() > 0
