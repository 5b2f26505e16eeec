"""`holdfast dev` behind the proxies of `deploy/proxies`, in the namespaces that `run` makes."""
# ruff: noqa: ANN001, ANN002, ANN003, ANN201, ANN204, D102, D103, D107, INP001, S101, S311, S603

import contextlib
import datetime as dt
import http.client
import json
import os
import random
import ssl
import subprocess
import time
from pathlib import Path
from unittest import mock
from urllib.parse import urlsplit

import boto3
from botocore.config import Config

ROOT = Path(__file__).parents[2]
BINARY = os.environ["HOLDFAST_BINARY"]
MIB = 1 << 20
NODE = "https://127.0.0.1:7403"
ROUTES = {
    "direct": "https://s3.localhost:7403",
    "nginx": "https://s3.example.com:8443",
    "haproxy": "https://s3.example.com",
}
ALLOWED, FOREIGN = "https://app.example.com:9443", "https://other.example.com:9443"
# The proxies reach the one node under two addresses, and take it for two.
UPSTREAMS = ["127.0.0.11", "127.0.0.12"]
AWKWARD = "2027/+41 44 ä&b=c%2F#?'(1);@,~.wav"

# What Debian's main files set. In nginx, the server of the API has the same port, and is the default.
NGINX = """daemon off; master_process off; pid nginx.pid; error_log nginx.log; events {}
http {
    gzip on; access_log nginx.log; client_body_temp_path spool; proxy_temp_path spool;
    server { listen 8443 ssl http2; ssl_certificate s3.pem; ssl_certificate_key s3.key; return 404; }
    include s3-nginx.conf;
}"""
HAPROXY = """global
    log stdout format raw local0
defaults
    log global
    mode http
    option httplog
"""


def sound(size):
    return random.Random(size).randbytes(size)


def sh(command, *arguments):
    """Run commands in a shell, and return their output."""
    line = ["bash", "-euxo", "pipefail", "-c", command, "sh", *arguments]
    done = subprocess.run(line, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True, timeout=180, check=False)
    assert done.returncode == 0, done.stdout
    return done.stdout


def replaced(text, changes):
    for old, new in changes.items():
        text = text.replace(old, str(new))
    return text


def client(endpoint, style="auto", **keys):
    """Return a client that hides no failure by repeating a request."""
    config = Config(s3={"addressing_style": style}, retries={"total_max_attempts": 1})
    return boto3.client("s3", endpoint_url=endpoint, config=config, **keys)


def minutes_ago(minutes):
    """Make boto3 sign at an earlier time."""
    then, patches = dt.datetime.now(dt.UTC) - dt.timedelta(minutes=minutes), contextlib.ExitStack()
    for module in ["auth", "signers"]:
        patches.enter_context(mock.patch(f"botocore.{module}.get_current_datetime", return_value=then))
    return patches


def begin(method, url, body=None, headers=None, source="127.0.0.1"):
    """Send a request, and return its connection."""
    host, trust = urlsplit(url).netloc, ssl.create_default_context(cafile=os.environ["AWS_CA_BUNDLE"])
    connection = http.client.HTTPSConnection(host, context=trust, timeout=60, source_address=(source, 0))
    connection.request(method, url.partition(host)[2], body, headers or {})
    return connection


def ask(*request, **more):
    with contextlib.closing(begin(*request, **more)) as connection:
        response = connection.getresponse()
        return response.status, response.read()


def holdfast(arguments):
    return json.loads(sh(f'"$1" {arguments} --json', BINARY))


class Bed:
    """The node and the proxies. Sets the variables that `holdfast dev` prints."""

    def __init__(self, folder):
        assert os.getpid() == 1, "only tests/s3/run gives the tests their own network and /etc/hosts"
        self.folder, self.proxies = folder, []
        os.chdir(folder)
        sh(f"""ip link set lo up
            echo 127.0.0.1 localhost s3.localhost s3.example.com $HOSTNAME >hosts
            mount --bind hosts /etc/hosts
            nft 'add table nodes; add chain nodes cut {{ type filter hook output priority -200; }}
                add chain nodes one {{ type nat hook output priority -100; }}
                add rule nodes one ip daddr {{ {", ".join(UPSTREAMS)} }} dnat to 127.0.0.1'""")
        self.start_node()
        self.stop()
        settings = folder / "cluster/nodes/eu-1/node.toml"
        api = f'[api]\norigins = ["{ALLOWED}"]\nproxies.x_forwarded_for = ["127.0.0.5"]\n'
        settings.write_text(settings.read_text().replace("[s3]", f'{api}[s3]\ndomains = ["s3.example.com"]'))
        # nginx fails a request for which it wants a file in the spool.
        sh("""cp cluster/ca.pem .
            openssl req -x509 -newkey rsa:2048 -nodes -keyout s3.key -out s3.pem -subj /CN=s3 \
                -CA ca.pem -CAkey cluster/ca.key -addext basicConstraints=CA:FALSE \
                -addext 'subjectAltName=DNS:s3.example.com,DNS:*.s3.example.com'
            cat s3.pem s3.key >s3-and-key.pem
            mkdir spool
            mount -t tmpfs -o nr_inodes=1 spool spool""")
        local = {"10.1.0.": "127.0.0.", "api.example.com": "localhost", "/etc/ssl/holdfast": folder}
        local |= {"/var/log/nginx/s3.log": "nginx.log", "listen 443": "listen 8443", "bind :7403": "bind :443"}
        for path in (ROOT / "deploy/proxies").iterdir():
            (folder / path.name).write_text(replaced(path.read_text(), local))
        (folder / "nginx.conf").write_text(NGINX)
        (folder / "haproxy.cfg").write_text(HAPROXY)
        self.start()

    def start_node(self):
        command = [BINARY, "dev", "--json", "--keep", self.folder / "cluster"]
        self.node = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE)
        told = json.loads(self.node.stdout.readline())
        os.environ.update(
            HOLDFAST_API=told["api"],
            HOLDFAST_CA=told["ca"],
            HOLDFAST_TOKEN=told["token"],
            AWS_ACCESS_KEY_ID=told["s3"]["access_key_id"],
            AWS_SECRET_ACCESS_KEY=told["s3"]["secret_access_key"],
            AWS_DEFAULT_REGION=told["s3"]["region"],
            AWS_CA_BUNDLE=told["ca"],
        )

    def start(self):
        self.start_node()
        for name, options in [
            ("nginx", ["-p", self.folder, "-c", "nginx.conf", "-e", "stderr"]),
            ("haproxy", ["-f", "haproxy.cfg", "-f", "s3-haproxy.cfg"]),
        ]:
            with (self.folder / f"{name}.log").open("a") as log:
                self.proxies.append(subprocess.Popen([name, *options], cwd=self.folder, stdout=log))
            for _ in range(200):
                with contextlib.suppress(ConnectionError):
                    ask("GET", ROUTES[name])
                    break
                time.sleep(0.1)
            assert self.proxies[-1].poll() is None

    def stop(self):
        for process in [*self.proxies, self.node]:
            process.terminate()
            process.wait(60)


class Bucket:
    """A new bucket. `s3` goes by the test's route and the bucket's host, `witness` to the node's address."""

    def __init__(self, bed, name, endpoint):
        self.name, self.endpoint = name, endpoint
        self.s3, self.witness = client(endpoint, "virtual"), client(NODE)
        with (bed.folder / "hosts").open("a") as hosts:
            hosts.write(f"127.0.0.1 {name}.s3.localhost {name}.s3.example.com\n")
        self.witness.create_bucket(Bucket=name)

    def at(self, key):
        return {"Bucket": self.name, "Key": key}

    def put(self, key, body, **more):
        self.witness.put_object(**self.at(key), Body=body, **more)

    def link(self, key, operation="get_object", **more):
        return self.s3.generate_presigned_url(operation, self.at(key) | more)

    def metadata(self, key):
        return self.witness.head_object(**self.at(key))["Metadata"]

    def tags(self, key):
        return {tag["Key"]: tag["Value"] for tag in self.witness.get_object_tagging(**self.at(key))["TagSet"]}

    def listens(self, key):
        return holdfast(f"recordings listens acme/{self.name} {key}")["versions"][0]["listens"]

    def holds(self, meant, prefix=""):
        """Assert that the bucket has exactly these names and bytes, and no unfinished upload."""
        pages = self.witness.get_paginator("list_objects_v2").paginate(Bucket=self.name)
        assert [one["Key"] for page in pages for one in page.get("Contents", [])] == sorted(prefix + k for k in meant)
        assert not [k for k in meant if self.witness.get_object(**self.at(prefix + k))["Body"].read() != meant[k]]
        assert "Uploads" not in self.witness.list_multipart_uploads(Bucket=self.name)
