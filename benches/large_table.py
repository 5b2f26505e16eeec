#!/usr/bin/env python3
"""Fills a table with many records, then times pages over its index, counts and writes.

Asks the node that HOLDFAST_API, HOLDFAST_CA and HOLDFAST_TOKEN name, as the tenant acme: `large_table.py TABLE ROWS`
creates the table and imports the rows with the program `holdfast`; without ROWS the table is there already.
"""

from __future__ import annotations

import http.client
import json
import os
import random
import resource
import ssl
import subprocess
import sys
import tempfile
import time
from http import HTTPStatus
from urllib.parse import urlencode, urlsplit

CITIES = 2000
REQUESTS = 1000


class Node:
    """A connection to a node."""

    def __init__(self) -> None:
        """Connect."""
        place = urlsplit(os.environ["HOLDFAST_API"])
        trust = ssl.create_default_context(cafile=os.environ["HOLDFAST_CA"])
        self.connection = http.client.HTTPSConnection(place.hostname or "", place.port, context=trust)
        self.headers = {"authorization": f"Bearer {os.environ['HOLDFAST_TOKEN']}", "content-type": "application/json"}

    def ask(self, method: str, path: str, body: object = None) -> tuple[dict[str, object], float]:
        """Return the answer and the time that it took, in milliseconds."""
        began = time.perf_counter()
        self.connection.request(method, path, None if body is None else json.dumps(body), self.headers)
        answer = self.connection.getresponse()
        text = answer.read()
        took = (time.perf_counter() - began) * 1000
        if answer.status >= HTTPStatus.BAD_REQUEST:
            sys.exit(f"{method} {path}: {text.decode()}")
        return json.loads(text), took


def fill(node: Node, table: str, rows: int) -> None:
    """Create the table with an index, and import the records."""
    fields = [{"name": name, "kind": "text"} for name in ("name", "city")]
    new = {"name": table, "fields": fields, "indexes": [["city", "name"]]}
    node.ask("POST", "/v1/tenants/acme/tables", new)
    with tempfile.NamedTemporaryFile("w", suffix=".csv") as file:
        file.write("id,name,city\n")
        for row in range(rows):
            file.write(f"p-{row:08},Name {random.randrange(10**6)},City-{random.randrange(CITIES):04}\n")
        file.flush()
        subprocess.run(
            ["holdfast", "records", "import", file.name, "--table", f"acme/{table}", "--key", "id"], check=True
        )
    print(f"imported with {resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss // 1024} MiB of memory")


def told(what: str, times: list[float]) -> None:
    """Print the percentiles of some times."""
    times.sort()
    p50, p99 = times[len(times) // 2], times[len(times) * 99 // 100]
    print(f"{what}: p50 {p50:.1f} ms, p99 {p99:.1f} ms")


def main() -> None:
    """Measure."""
    table = sys.argv[1]
    path = f"/v1/tenants/acme/tables/{table}"
    if len(sys.argv) > len(["program", "table"]):
        fill(Node(), table, int(sys.argv[2]))
    node = Node()
    # The pages are many times the node's own cache. The first time they come from the disk, unless the system has them.
    for turn in ("the first time", "again"):
        times = []
        for city in random.sample(range(CITIES), CITIES):
            query = urlencode({"filter": f'city = "City-{city:04}"', "limit": 100})
            times.append(node.ask("GET", f"{path}/records?{query}")[1])
        told(f"a page of 100 by city, {turn}", times)
    counted, took = node.ask("GET", f"{path}/count")
    print(f"{counted['count']} records, counted in {took:.0f} ms")
    times = []
    for number in range(REQUESTS):
        fields = {"name": "new", "city": f"City-{number:04}"}
        times.append(node.ask("PUT", f"{path}/records/{time.time_ns()}", {"fields": fields})[1])
    told("a new record", times)


if __name__ == "__main__":
    main()
