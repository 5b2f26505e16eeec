"""Installs the sample company with two customers, and with backups in a bucket."""
# ruff: noqa: ANN001, ANN002, ANN201, ANN204, D102, D107, INP001

import os
import secrets
import shutil
import sys
import tomllib
from pathlib import Path

import boto3
from company import HERE, Company
from parties import SYSLOG_PORTS
from stage import REGIONS, Cluster, eventually, run

CUSTOMERS = ["acme", "birch"]
# `run` gives the loopback interface this address, which stands for another machine.
VAULT_HOST = "192.0.2.50"
VAULT = f"https://{VAULT_HOST}:9000"
BACKUPS = ["--backup-to", "s3://backups/main", "--backup-endpoint", VAULT, "--backup-region", "us-east-1"]
CREDENTIALS = "[default]\naws_access_key_id = vault\naws_secret_access_key = vault\n"
SOURCE = '[sources.{0}]\ntype = "syslog"\nmode = "tcp"\naddress = "127.0.0.1:{1}"\ntenant = "{0}"\n'
PAGER = """[sinks.pager]
type = "webhook"
inputs = ["incidents"]
url = "{}"
secret = "secrets/pager"
recipient = "pager"
wants.topics = ["page", "access"]
"""


def install(program, folder):
    """Return a cluster that has not started, with its bucket at a running moto."""
    cluster = Cluster(program, folder, "sample-it", *BACKUPS, is_kept=False)
    certificate, key, ca = folder / "vault.pem", folder / "vault.key", folder / "vault-ca.pem"
    new = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "3650"]
    run(*new, "-subj", "/CN=vault CA", "-keyout", ca.with_suffix(".key"), "-out", ca)
    new += ["-addext", f"subjectAltName=IP:{VAULT_HOST}", "-addext", "basicConstraints=CA:FALSE"]
    run(*new, "-subj", "/CN=vault", "-CA", ca, "-CAkey", ca.with_suffix(".key"), "-keyout", key, "-out", certificate)
    # The vault's authority stands for a public one, which the machines know.
    os.environ["SSL_CERT_FILE"] = str(ca)
    moto = Path(__file__).with_name("vault.py")
    cluster.spawn("vault", sys.executable, moto, "-H", VAULT_HOST, "-p", "9000", "-c", certificate, "-k", key)
    eventually(lambda: run("curl", "--silent", "--noproxy", "*", "--cacert", ca, VAULT), 120)
    vault = boto3.client("s3", "us-east-1", None, True, str(ca), VAULT, "vault", "vault")  # noqa: FBT003
    vault.create_bucket(Bucket="backups", ObjectLockEnabledForBucket=True)
    lock = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 42}}}
    vault.put_object_lock_configuration(Bucket="backups", ObjectLockConfiguration=lock)
    for config in [*cluster.configs.values(), folder / "backup-zone/node.toml"]:
        config.with_name("secrets").mkdir(0o700)
        (config.with_name("secrets") / "backup.credentials").write_text(CREDENTIALS)
    return cluster


def restore(cluster):
    """Destroy the data of all nodes, and restore the cluster from the last backups of `eu`, as the manual says."""
    folder, zone = cluster.folder, cluster.folder / "backup-zone"
    for node, config in cluster.configs.items():
        cluster.processes[node].kill()
        cluster.processes[node].wait()
        shutil.rmtree(config.with_name("data"))
    bucket = ["--location", BACKUPS[1], "--endpoint", VAULT, "--credentials", zone / "secrets/backup.credentials"]
    signer = tomllib.loads((zone / "node.toml").read_text())["regions"]["sample/eu"]
    backups = ["--identity", zone / "backup.key", *bucket, "--region", "sample/eu", "--signer", signer]
    (folder / "cluster.toml").write_text(run(cluster.program, "backups", "describe", *backups))
    run(cluster.program, "certificates", "renew", folder, "--replace-foreign")
    once, handover = folder / "once.key", folder / "eu.handover"
    run("age-keygen", "-o", once)
    recipient = run("age-keygen", "-y", once).strip()
    run(cluster.program, "restore", "handover", "--recipient", recipient, "--out", handover, *backups)
    first = ["--config", cluster.configs["eu-1"]]
    run(cluster.program, "restore", "region", *first, "--identity", once, "--handover", handover, *bucket)
    cluster.spawn("eu-1", cluster.program, "start", *first)
    cluster.spawn("us-1", cluster.program, "start", "--config", cluster.configs["us-1"], "--rejoin")
    cluster.wait_until_ready()


class Provider(Company):
    """The sample company, without the releases and drills that need a staging cluster."""

    def __init__(self, cluster):
        super().__init__(cluster, [])

    def steps(self):
        return [self.analysis, self.staff, self.customers, self.pipeline, self.backups]

    def probes(self):
        for region in REGIONS:
            self.it("controls", "probe", region=region)

    def pipeline(self):
        settings, secret = self.cluster.folder / "settings", secrets.token_hex(32)
        for config in self.cluster.configs.values():
            (config.with_name("secrets") / "pager").write_text(secret)
        pager = PAGER.format(self.cluster.start_pager())
        sources = "".join(SOURCE.format(*source) for source in SYSLOG_PORTS.items())
        (settings / "pager.toml").write_text(pager)
        (settings / "syslog.toml").write_text(f"{pager}{sources}[sinks.detector]\ninputs = {[*SYSLOG_PORTS]}\n")
        with (settings / "settings.toml").open("a") as file:
            file.write('[detection]\npipeline = "pager.toml"\n[nodes.eu-1.detection]\npipeline = "syslog.toml"\n')
        self.it.with_approval(self.people["sample-cto"], "settings", "push", settings)
        return "all nodes can page, and one listens for syslog"

    def customers(self):
        plain, more = ((HERE / name).read_text() for name in ["customer.toml", "contact-centre.toml"])
        for tenant in CUSTOMERS:
            file = self.cluster.folder / f"{tenant}.toml"
            file.write_text(plain.replace("customer", tenant))
            evidence = file.with_suffix(".csv")
            evidence.write_text((self.files / "customer.csv").read_text().replace("customer", tenant))
            self.admit(tenant, file, evidence)
            file.write_text((plain + more).replace("customer", tenant))
            self.people[f"{tenant}-it"].with_approval(self.people[f"{tenant}-cto"], "apply", file)
        self.grant("acme-clerk", "privacy", "billing")
        return "two customers have their agreements, tables and buckets"

    def request(self, login, group, *more):
        # Nobody visits the halls.
        if group != "halls":
            super().request(login, group, *more)

    def service(self, company, group, purpose):
        """Create a service account with a group's roles, and return its secret."""
        name, admin, cto = f"{company}-{group}", self.people[f"{company}-it"], self.people[f"{company}-cto"]
        created = admin.with_approval(cto, "service-accounts", "create", name, "--network", "127.0.0.0/8")
        self.grant(admin.login, group, purpose, "--service-account", name)
        return created.strip()
