"""A wallboard with caller search, live calls and a daily report, which goes on when a region is lost.

It shows the table `acme/call_log` of `holdfast dev`. Set HOLDFAST_API, HOLDFAST_CA and HOLDFAST_TOKEN, and run
`python3 wallboard.py PORT`; 0 picks a free port. It has no login of its own, so it serves only this machine.
"""

# ruff: noqa: INP001, T201
import json
import re
import sys
import threading
import time
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, urlsplit

import holdfast

TENANT, TABLE, ZONE = "acme", "call_log", "UTC"
EARLIER_DAYS = 6
CURRENT = 'state IN ("ringing", "answered")'
REPORT = """SELECT CAST(at AS DATE) AS day, queue, count(*) AS calls,
round(coalesce(sum(seconds), 0) / 60.0, 1) AS minutes
FROM call_log WHERE at >= current_date - $1 GROUP BY day, queue ORDER BY day DESC, queue"""
PAGE = """<!doctype html><html lang="en"><meta charset="utf-8"><title>Wallboard</title>
<style>body { font-family: sans-serif } th, td { padding: 0 1em; text-align: left } p { color: #b00 }</style>
<h2>Callers</h2><input id="q" aria-label="Name or phone number" placeholder="Name or phone number">
<p></p><table id="search"></table>
<h2>Live calls</h2><p></p><table id="live"></table>
<h2>Minutes by day and queue</h2><p></p><table id="report"></table>
<script>
const CALL = ["at", "caller", "phones", "queue", "agent", "state"], asked = {};
const text = (name, value) => (value == null ? "" : name === "at" ? new Date(value).toLocaleString() : value);
async function show(id, columns, query = "") {
  const table = document.getElementById(id), note = table.previousElementSibling, mine = (asked[id] = {});
  const body = await fetch(`/${id}${query}`).then((got) => got.json()).catch((error) => ({ error: `${error}` }));
  if (asked[id] !== mine) return; // a later request has overtaken this one
  note.textContent = body.error ?? "";
  if (body.error) return;
  table.replaceChildren();
  for (const cells of [columns, ...body.map((row) => columns.map((name) => text(name, row[name])))]) {
    const line = table.insertRow();
    for (const cell of cells) line.insertCell().textContent = cell; // never as HTML
  }
}
const every = (ms, work) => work().finally(() => setTimeout(every, ms, ms, work));
document.getElementById("q").oninput = (event) => show("search", CALL, `?q=${encodeURIComponent(event.target.value)}`);
every(1000, () => show("live", CALL));
every(30000, () => show("report", ["day", "queue", "calls", "minutes"]));
</script>"""

Row = dict[str, object]
cluster = holdfast.connect()


class Live:
    """The calls that are under way, kept by the change feed."""

    calls: list[Row] | None = None  # None while they are not known

    def follow(self) -> None:
        """Read the calls and follow their changes, for ever."""
        own = cluster.copy()
        table = own.table(TENANT, TABLE)
        while True:
            try:
                position = table.position()
                known: dict[str, Row] = {call.key: {**call.fields, "key": call.key} for call in table.find(CURRENT)}
                self.calls = list(known.values())
                for change in table.follow(position, CURRENT, live=True):
                    if change.matches and change.record:
                        known[change.key] = {**change.record.fields, "key": change.key}
                    else:
                        known.pop(change.key, None)
                    self.calls = list(known.values())
            except (holdfast.HoldfastError, holdfast.UnavailableError) as error:
                print(f"reading the live calls again: {error}", file=sys.stderr)
                self.calls = None
                own.seen = None  # go on without changes that were lost with a region
                time.sleep(1)


def search(typed: str) -> list[Row]:
    """Find the latest calls by the beginnings of the caller's names, or of a phone number with its country code."""
    if re.fullmatch(r"[-+()/. 0-9]*[0-9][-+()/. 0-9]*", typed):
        digits = re.sub(r"\D", "", typed).removeprefix("00")
        wanted = f'phones:"+{digits}*"'
    elif any(letter.isalnum() for letter in typed):
        wanted = f"words(caller):{holdfast.literal(typed)}"
    else:
        return []
    with cluster.copy() as own:
        found = own.table(TENANT, TABLE).find(wanted, order="at desc", limit=20)
        return [{**call.fields, "key": call.key} for call in found]


class Handler(BaseHTTPRequestHandler):
    """Serves the page, and its three parts as JSON."""

    def do_GET(self) -> None:
        """Respond to a request."""
        url = urlsplit(self.path)
        try:
            if self.headers.get("Host", "").partition(":")[0] not in {"127.0.0.1", "localhost"}:
                self.send(HTTPStatus.FORBIDDEN, {"error": "the wallboard serves only this machine"})
            elif url.path == "/":
                self.send(HTTPStatus.OK, PAGE)
            elif url.path == "/search":
                self.send(HTTPStatus.OK, search(parse_qs(url.query).get("q", [""])[0]))
            elif url.path == "/report":
                with cluster.copy() as own:
                    self.send(HTTPStatus.OK, own.sql(TENANT, REPORT, [EARLIER_DAYS], time_zone=ZONE))
            elif url.path != "/live":
                self.send(HTTPStatus.NOT_FOUND, {"error": "no such page"})
            elif (calls := live.calls) is None:
                self.send(HTTPStatus.SERVICE_UNAVAILABLE, {"error": "the live calls are being read"})
            else:
                self.send(HTTPStatus.OK, calls)
        except (holdfast.HoldfastError, holdfast.UnavailableError) as error:
            self.send(HTTPStatus.BAD_GATEWAY, {"error": str(error)})

    def send(self, status: HTTPStatus, content: object) -> None:
        """Send a text as HTML, and anything else as JSON."""
        kind, body = ("text/html", content) if isinstance(content, str) else ("application/json", json.dumps(content))
        self.send_response(status)
        self.send_header("Content-Type", f"{kind}; charset=utf-8")
        self.end_headers()
        self.wfile.write(body.encode())

    def log_request(self, code: int | str = "-", size: int | str = "-") -> None:
        """Keep the names that people search for out of the log."""


live = Live()
if __name__ == "__main__":
    server = ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1]) if sys.argv[1:] else 0), Handler)
    threading.Thread(target=live.follow, daemon=True).start()
    print(f"http://127.0.0.1:{server.server_port}", flush=True)
    server.serve_forever()
