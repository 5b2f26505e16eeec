# ruff: noqa: INP001, T201
"""The sample company's paging service: prints its port, and appends each notification to the file that it is given."""

import sys
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path


class Pager(BaseHTTPRequestHandler):
    """Accepts the requests of a webhook sink. A real receiver also checks their signatures."""

    def do_POST(self) -> None:
        """Store a notification as one line."""
        with Path(sys.argv[1]).open("ab") as file:
            file.write(self.rfile.read(int(self.headers["Content-Length"])) + b"\n")
        self.send_response(HTTPStatus.NO_CONTENT)
        self.end_headers()


if __name__ == "__main__":
    server = HTTPServer(("127.0.0.1", 0), Pager)
    print(server.server_port, flush=True)
    server.serve_forever()
