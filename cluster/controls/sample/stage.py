# ruff: noqa: INP001, S603
"""A new cluster on this machine, and people who log in to it and run `holdfast`."""

import base64
import json
import os
import re
import secrets
import shutil
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass
from pathlib import Path
from typing import Any

REGIONS = ("eu", "us")
Word = str | Path


class SampleError(Exception):
    """A command or request has failed."""


def eventually(attempt: Callable[[], object], seconds: float = 30) -> None:
    """Repeat an attempt until it succeeds, or raise its last error."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            attempt()
        except SampleError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.25)
        else:
            return


def run(*words: Word, env: dict[str, str] | None = None) -> str:
    """Run a program without the caller's settings for Holdfast, and return its output."""
    own = {name: value for name, value in os.environ.items() if not name.startswith("HOLDFAST_")}
    done = subprocess.run(
        words, env=own | (env or {}), stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
    )
    if done.returncode != 0:
        message = f"{' '.join(map(str, words))}\n{done.stdout}{done.stderr}"
        raise SampleError(message.strip())
    return done.stdout


class Cluster:
    """A safe cluster for development with one node in each region, and the paging service beside it."""

    def __init__(self, program: Path, folder: Path, admin: str, *backups: Word, is_kept: bool) -> None:
        """Write the cluster's files into a folder that is empty or missing. `backups` are options of `init`."""
        self.program, self.folder, self.is_kept = program, folder, is_kept
        # Backups and root keys count only on another file system than the data. Memory stands in for those disks.
        self.vault = Path(tempfile.mkdtemp(prefix="holdfast-sample-", dir="/dev/shm"))
        safe: list[Word] = ["--safe", "--root-keys", self.vault / "keys", *(backups or ["--backup-to", self.vault])]
        shape = ["--regions", ",".join(REGIONS), "--nodes", "1", "--base-port", "0", "--environment", "development"]
        self.made = json.loads(
            run(program, "init", folder, "--name", "sample", "--admin", admin, *safe, "--json", *shape)
        )
        self.apis = {node["region"]: f"https://{node['api']}" for node in self.made["nodes"]}
        self.configs = {node["node"]: folder / "nodes" / node["node"] / "node.toml" for node in self.made["nodes"]}
        # A probe uploads a recording, which by default needs a tenth of the disk to be free.
        for config in self.configs.values():
            config.write_text(config.read_text().replace("[s3]\n", "[recordings]\nreserve_mib = 64\n\n[s3]\n", 1))
        self.ca = folder / "ca.pem"
        tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=self.ca))
        self.opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), tls)
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        (folder / "logs").mkdir()

    def spawn(self, name: str, *words: Word) -> subprocess.Popen[bytes]:
        """Start a process, which ends with this script unless the cluster is kept."""
        tie = [] if self.is_kept else ["setpriv", "--pdeathsig", "KILL"]
        with (self.folder / "logs" / f"{name}.log").open("ab") as log:
            output = subprocess.PIPE if name == "pager" else log
            self.processes[name] = subprocess.Popen(
                [*tie, *words], stdin=subprocess.DEVNULL, stdout=output, stderr=log, start_new_session=True
            )
        return self.processes[name]

    def start(self, *options: Word) -> None:
        """Start all nodes, and wait until they are ready."""
        for node, config in self.configs.items():
            self.spawn(node, self.program, "start", "--config", config, *options)
        self.wait_until_ready()

    def wait_until_ready(self) -> None:
        """Wait until all nodes are ready."""

        def check() -> None:
            for node in self.made["nodes"]:
                if self.processes[node["node"]].poll() is not None:
                    sys.exit(f"the node {node['node']} has ended: see its log in {self.folder / 'logs'}")
                self.send(urllib.request.Request(f"http://{node['metrics']}/readyz"))

        eventually(check, 60)

    def start_pager(self) -> str:
        """Start the paging service, and return its URL."""
        pager = self.spawn("pager", sys.executable, Path(__file__).with_name("pager.py"), self.folder / "pages.ndjson")
        return f"http://127.0.0.1:{int(next(iter(pager.stdout or [])))}/"

    def remove(self) -> None:
        """Kill all processes, and remove the backups. The folder stays."""
        for process in self.processes.values():
            process.kill()
            process.wait()
        shutil.rmtree(self.vault)

    def send(self, request: urllib.request.Request) -> bytes:
        """Return the body of a successful response."""
        try:
            with self.opener.open(request, timeout=30) as response:
                return bytes(response.read())
        except OSError as error:
            detail = error.read().decode() if isinstance(error, urllib.error.HTTPError) else ""
            message = f"{request.get_method()} {request.full_url}: {error} {detail}"
            raise SampleError(message) from error


@dataclass
class Person:
    """An account with its credentials and its session."""

    cluster: Cluster
    login: str
    password: str
    totp: str = ""
    token: str = ""
    commands: int = 0

    def __call__(self, *words: Word, region: str = REGIONS[0], **variables: str) -> str:
        """Run `holdfast` as this person, and return its output."""
        cluster = self.cluster
        self.commands += 1
        env = {"HOLDFAST_API": cluster.apis[region], "HOLDFAST_CA": str(cluster.ca), "HOLDFAST_TOKEN": self.token}
        return run(cluster.program, *words, env=env | variables)

    def json(self, *words: Word, region: str = REGIONS[0]) -> Any:  # noqa: ANN401
        """Run `holdfast --json` as this person, and return the response."""
        return json.loads(self(*words, "--json", region=region))

    def sign(self) -> int:
        """Sign everything in the inbox, and return the number of signatures."""
        return int(self.json("inbox", "--sign", "--yes")["signed"])

    def waiting_for(self, approver: "Person", *words: Word) -> str:
        """Run a command that waits until a second person has approved it, and return its output."""
        with ThreadPoolExecutor() as pool:
            command = pool.submit(self, *words, "--wait-for-approval")
            while not wait([command], timeout=0.5).done:
                approver.sign()
            return command.result()

    def with_approval(self, approver: "Person", *words: Word) -> str:
        """Run a command that must open a proposal, have that approved, repeat the command, and return its output."""
        try:
            self(*words)
        except SampleError as error:
            proposal = re.search(r"proposals approve (\d+)", str(error))
            if proposal is None:
                raise
            approver("proposals", "approve", proposal[1], "--yes")
            return self(*words)
        message = f"{' '.join(map(str, words))}: ran without a second person"
        raise SampleError(message)

    def request(self, method: str, path: str, body: dict[str, Any] | bytes | None = None) -> Any:  # noqa: ANN401
        """Send an object as JSON or bytes as NDJSON to the API, and return the response."""
        is_lines = isinstance(body, bytes)
        headers = {"Content-Type": "application/x-ndjson" if is_lines else "application/json"}
        headers["Prefer"] = "return=representation"
        if self.token:
            headers["Authorization"] = f"Bearer {self.token}"
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        url = self.cluster.apis[REGIONS[0]] + path
        return json.loads(self.cluster.send(urllib.request.Request(url, data, headers, method=method)))  # noqa: S310

    def first_login(self) -> None:
        """Replace the first password, and enrol a second factor unless the account came with one."""
        self.log_in(self.code() if self.totp else None)
        change = {"current": self.password, "new": f"{secrets.token_urlsafe(18)}-Aa1"}
        self.token = self.request("PUT", "/v1/me/password", change)["session"]["token"]
        self.password = change["new"]
        if not self.totp:
            self.totp = base64.b32encode(secrets.token_bytes(20)).decode()
            code = self.code()
            self.request("PUT", "/v1/me/second-factor", {"current": self.password, "secret": self.totp, "code": code})
            self.log_in(code)

    def log_in(self, code: str | None) -> None:
        """Begin a session."""
        self.token = ""
        credentials = {"login": self.login, "password": self.password, "totp": code}
        self.token = self.request("POST", "/v1/sessions", credentials)["token"]

    def code(self) -> str:
        """Return the current one-time code."""
        return run(self.cluster.program, "totp", self.totp).strip()
