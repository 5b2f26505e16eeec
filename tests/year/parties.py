"""The programs outside the cluster. Each gets its credentials and `ca.pem` on the first day, and is never touched."""
# ruff: noqa: ANN001, ANN002, ANN201, ANN202, ANN204, D102, D103, D107, INP001, S101, S603, S607

import json
import os
import shutil
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import boto3
import clock
from botocore.config import Config
from stage import run

HERE = Path(__file__).parent
SOUNDS = HERE.parents[1] / "crates/company/sounds"
SYSLOG_PORTS = {"platform": 6514, "acme": 6515, "birch": 6516}
CLEAN_SCAN = {"version": "2.1.0", "runs": [{"tool": {"driver": {"name": "sample-scanner"}}, "results": []}]}


def send_syslog(tenant, lines):
    with socket.create_connection(("127.0.0.1", SYSLOG_PORTS[tenant]), timeout=30) as connection:
        connection.sendall("".join(f"{line}\n" for line in lines).encode())


def recording(call):
    return f"calls/{call['start_s']}-{call['agent']}.wav" if call["agent"] else None


class Party:
    """A program with a service account."""

    def __init__(self, provider, tenant, group, purpose="support"):
        cluster, name = provider.cluster, f"{tenant}-{group}"
        self.tenant, self.api, self.secret = tenant, cluster.apis["eu"], provider.service(tenant, group, purpose)
        self.ca = shutil.copy(cluster.ca, cluster.folder / f"{name}-ca.pem")
        self.body = cluster.folder / f"{name}-body.json"
        self.variables = {"HOLDFAST_API": self.api, "HOLDFAST_CA": str(self.ca), "HOLDFAST_TOKEN": self.secret}
        self.holdfast = lambda *words: run(cluster.program, *words, env=self.variables)

    def curl(self, method, path, body=None):
        options = ["--silent", "--show-error", "--fail-with-body", "--noproxy", "*", "--cacert", self.ca]
        options += ["--header", f"authorization: Bearer {self.secret}", "--request", method]
        if body is not None:
            self.body.write_text(json.dumps(body))
            options += ["--json", f"@{self.body}"]
        return json.loads(run("curl", *options, self.api + path) or "null")


class Import(Party):
    """The nightly import, with curl."""

    def deliver(self, callers):
        put = {"op": "patch", "table": "callers", "create": True}
        puts = [put | {"key": one["key"], "set": {"name": one["name"], "phones": one["phones"]}} for one in callers]
        self.curl("POST", f"/v1/tenants/{self.tenant}/transactions", {"operations": puts})


class Directory(Party):
    """A directory that reports joiners and leavers by SCIM."""

    def join(self, name):
        self.curl("POST", "/scim/v2/Users", {"userName": f"{name}@{self.tenant}.example", "displayName": name})

    def leave(self, name):
        query = f"filter=userName%20eq%20%22{name}@{self.tenant}.example%22"
        (user,) = self.curl("GET", f"/scim/v2/Users?{query}")["Resources"]
        change = {"Operations": [{"op": "replace", "value": {"active": False}}]}
        self.curl("PATCH", f"/scim/v2/Users/{user['id']}", change)


class Recorder(Party):
    """A recorder with boto3, which does not retry."""

    def __init__(self, *account):
        super().__init__(*account)
        key = json.loads(self.holdfast("s3-credentials", "--json"))
        self.s3 = boto3.client(
            "s3",
            endpoint_url=key["endpoint"],
            aws_access_key_id=key["access_key_id"],
            aws_secret_access_key=key["secret_access_key"],
            region_name="eu",
            verify=str(self.ca),
            config=Config(s3={"addressing_style": "path"}, retries={"total_max_attempts": 1}, proxies={}),
        )

    def upload(self, calls):
        def put(call):
            sound, more = (SOUNDS / f"{call['queue']}.wav").read_bytes(), {"subject": call["caller"]["key"]}
            self.s3.put_object(Bucket="recordings", Key=recording(call), Body=sound, Metadata=more)

        with ThreadPoolExecutor(4) as threads:
            list(threads.map(put, filter(recording, calls)))
        # A day's connections do not last for a month.
        self.s3.close()

    def plays(self, call):
        body = self.s3.get_object(Bucket="recordings", Key=recording(call))["Body"].read()
        self.s3.close()
        return body == (SOUNDS / f"{call['queue']}.wav").read_bytes()

    def names(self):
        pages = self.s3.get_paginator("list_objects_v2").paginate(Bucket="recordings")
        names = {one["Key"] for page in pages for one in page.get("Contents", [])}
        self.s3.close()
        return names


class Router(Party):
    """The TypeScript client, in one process for the whole run."""

    def __init__(self, *account):
        super().__init__(*account)
        variables = os.environ | self.variables | {"NODE_EXTRA_CA_CERTS": str(self.ca)}
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        self.process = subprocess.Popen(["node", HERE / "router.mjs", self.tenant], env=variables, **pipes)

    def play(self, happenings, at_once=8):
        named = [one | {"recording": recording(one)} if one["act"] == "call" else one for one in happenings]
        for first in range(0, len(named), at_once):
            print(json.dumps(named[first : first + at_once]), file=self.process.stdin, flush=True)
            failures = json.loads(self.process.stdout.readline())
            assert not failures, f"the router of {self.tenant}: {failures}"

    def count(self):
        return self.curl("GET", f"/v1/tenants/{self.tenant}/tables/call_log/count")["count"]


class Inventory(Party):
    """The management of devices, and at the provider also the scanner, the sensors and the badge readers."""

    def __init__(self, provider, tenant):
        is_provider = tenant == "sample"
        super().__init__(provider, tenant, "security" if is_provider else "inventory", "security")
        self.files, self.servers = provider.files, provider.cluster.configs if is_provider else []
        laptops = range(101, 109) if is_provider else range(201, 208)
        self.devices, self.hardened = (
            provider.cluster.folder / f"{tenant}-{kind}.csv" for kind in ["device", "server"]
        )
        rows = "".join(f"laptop-{number},yes,yes,yes\n" for number in laptops)
        self.devices.write_text(f"id,encryption,malware-protection,patches\n{rows}")
        self.hardened.write_text(
            "id,hardening,malware-protection\n" + "".join(f"{one},yes,yes\n" for one in self.servers)
        )
        self.scan = provider.cluster.folder / "scan.sarif"
        self.scan.write_text(json.dumps(CLEAN_SCAN))

    def report(self):
        options = ["--dated", clock.date(0), "--sample"]
        self.holdfast("registers", "import", "device", self.devices, *options)
        for server in self.servers:
            self.holdfast("registers", "import", "vulnerability", self.scan, "--server", server, *options)
        if self.servers:
            self.holdfast("registers", "import", "server", self.hardened, *options)
            # Nobody visits the halls.
            events = map(json.loads, (self.files / "events.ndjson").read_text().splitlines())
            alive = [{key: one[key] for key in one.keys() - {"badge", "direction", "outcome"}} for one in events]
            self.curl("POST", "/v1/events?source=sample-sites", alive)
