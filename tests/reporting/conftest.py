"""One node with the sample week, and a table with a value of each type."""
# ruff: noqa: ANN001, ANN002, ANN201, ANN204, ANN205, D102, D103, D107, INP001, S101, S603

import json
import os
import re
import subprocess
from pathlib import Path

import holdfast
import pytest
from bed import BINARY, ROOT, running

KINDS = {
    "text": "Änne's",
    "int": 2**60 + 1,
    "float": 0.1,
    "decimal": "-12345.678",
    "bool": True,
    "time": "2026-10-25T00:30:00.123Z",
    "date": "2026-02-28",
    "bytes": "AP8=",
    "list": ["a", 1],
    "map": {"n": None},
}


class Node:
    """A running node, with the variables that its user would have."""

    def __init__(self, told, folder):
        self.told, self.url, self.folder = told, told["postgres"], folder
        self.api = holdfast.Cluster([[told["api"]]], told["ca"], told["token"], seconds=60)
        names = {f"HOLDFAST_{name.upper()}": told[name] for name in ("api", "ca", "token", "postgres")}
        self.env = os.environ | names | {"HOME": str(folder), "PATH": f"{Path(BINARY).parent}:{os.environ['PATH']}"}
        self.env["PYTHONPATH"] = str(ROOT / "crates/api/python/src")

    def run(self, *command):
        done = subprocess.run(
            command, env=self.env, cwd=self.folder, capture_output=True, text=True, timeout=300, check=False
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def url_with(self, password):
        return re.sub(r":[^:@]*@", f":{password}@", self.url, count=1)

    def account(self, name, *options):
        """Create a reader, and return its URL."""
        secret = self.run("holdfast", "service-accounts", "create", name, "--role", "reader", *options)
        return self.url_with(secret.strip())

    @staticmethod
    def examples(page, language):
        return re.findall(f"```{language}\n(.*?)```", (ROOT / "docs" / page).read_text(), re.DOTALL)


@pytest.fixture(scope="session")
def node(tmp_path_factory):
    folder = tmp_path_factory.mktemp("node")
    with running(BINARY, "dev", "--json", "--samples", "--keep", folder / "cluster", stdout=subprocess.PIPE) as process:
        node = Node(json.loads(process.stdout.readline()), folder)
        node.api.create_table("acme", name="kinds", fields=[{"name": f"a_{kind}", "kind": kind} for kind in KINDS])
        full = {f"a_{kind}": value for kind, value in KINDS.items()}
        node.api.table("acme", "kinds").upsert_many({"full": full, "sparse": {"a_int": 0}})
        yield node
