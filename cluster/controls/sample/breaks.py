# ruff: noqa: INP001, T201
"""Violates measures of the sample company as its people could, and expects each to fail within five minutes."""

import json
import shutil
import signal
import time
import tomllib
from collections.abc import Callable
from pathlib import Path

from stage import Cluster, Person, SampleError, Word, eventually, run

WITHIN_SECONDS = 300
PUBLIC = """[sinks.public]
type = "parquet"
inputs = ["audit"]
roll_seconds = 5
folder = "%s"
recipient = "pager"
"""
EXCEPTION = """title: Too wide an exception
logsource: {product: holdfast, service: audit}
filter: {rules: [api_login_failed], all: {%s}, condition: not all}
"""


def refused(attempt: Callable[[], object], reason: str) -> None:
    """Expect a refusal with this reason."""
    try:
        attempt()
    except SampleError as error:
        # The first line is the command, and a wrong flag is no refusal.
        if reason not in str(error).split("\n", 1)[-1] or "Usage:" in str(error):
            raise
        print(f"refused: {str(error).splitlines()[-1]}", flush=True)
    else:
        message = f"not refused with: {reason}"
        raise SampleError(message)


class Breaks:
    """The violations of breaks.toml. They stay in force together, so each names the check that must notice it."""

    TABLE = "operator"

    def __init__(self, cluster: Cluster, people: dict[str, Person]) -> None:
        """Take over a company that is set up."""
        self.cluster, self.people, self.it, self.admin = cluster, people, people["sample-it"], people["customer-it"]
        # The acts that end violations after their stage, so that a later one can break the same check.
        self.undo: list[Callable[[], object]] = []

    def run(self) -> None:
        """Try the violations that safeguards refuse, and then commit all others."""
        self.try_safeguards()
        for stage in self.stages():
            checks = {(f"tom-{one}", row["check"]): row for row in stage for one in row["measures"].split()}
            self.wait(dict.fromkeys(checks, "passed"), time.monotonic())
            began = time.monotonic()
            for name in dict.fromkeys(row["by"] for row in stage):
                getattr(self, name)()
            self.wait({check: row.get("state", "failed") for check, row in checks.items()}, began)
            while self.undo:
                self.undo.pop()()

    def stages(self) -> list[list[dict[str, str]]]:
        """Return the stages of this class."""
        return list(tomllib.loads(Path(__file__).with_suffix(".toml").read_text())[self.TABLE])

    def wait(self, checks: dict[tuple[str, str], str], began: float) -> None:
        """Wait until each check of a measure has had its state."""
        pending = dict(checks)

        def look() -> None:
            for one in self.it.json("controls", "status")["measures"]:
                for check in one["checks"]:
                    state = pending.get((one["id"], check["name"]))
                    if check["state"] == state and (state == "passed" or one["state"] in {"failed", "no-evidence"}):
                        del pending[one["id"], check["name"]]
                        if state != "passed":
                            seconds = time.monotonic() - began
                            print(f"{one['id']} {state} after {seconds:.0f} s: {check['detail']}", flush=True)
            if pending:
                message = f"these checks lack their states: {pending}"
                raise SampleError(message)

        eventually(look, began + WITHIN_SECONDS - time.monotonic())

    def platform(self, *words: Word) -> None:
        """Make an approved change of the platform."""
        self.it.with_approval(self.people["sample-cto"], *words)

    def customer(self, *words: Word) -> None:
        """Make an approved change of the customer."""
        self.admin.with_approval(self.people["customer-cto"], *words)

    def add_exception(self, selection: str) -> None:
        """Narrow the rule about break-ins."""
        folder = self.cluster.folder / "settings/exceptions"
        folder.mkdir(exist_ok=True)
        (folder / "too-wide.yml").write_text(EXCEPTION % selection)
        self.platform("settings", "push", folder.parent)

    def restart_zone(self) -> None:
        """Have the backup zone test the backups again."""
        cluster = self.cluster
        cluster.processes["backup-zone"].kill()
        cluster.spawn("backup-zone", cluster.program, "start", "--config", cluster.folder / "backup-zone/node.toml")

    def try_safeguards(self) -> None:
        """Try what is refused while the safeguards are on."""
        folder, clerk = self.cluster.folder, self.people["customer-clerk"]
        (folder / "bulk.csv").write_text("key,card\n" + "".join(f"c{one},4111111111111111\n" for one in range(600)))
        clerk("records", "import", "customer/calls", folder / "bulk.csv", "--key", "key")
        refused(lambda: clerk("records", "find", "customer/calls", "--prefix", "c", "--limit", "100000"), "budget")
        refused(lambda: self.it("retention", "change", "customer/calls=forever"), "allows 365 days")
        refused(self.forbid_backups, "name both")
        refused(lambda: self.it("service-accounts", "create", "sample-edge", "--network", "0.0.0.0/1"), "too wide")
        refused(self.deny_nda, "denies")
        refused(self.appoint_directly, "needs a grant")
        refused(self.share_account, "several people")
        (folder / "edited.json").write_text(" " + (folder / "region-kill.json").read_text())
        refused(lambda: self.it("bia", "drills", "import", folder / "edited.json"), "changed after it was signed")

    def silence_tenant(self) -> None:
        """Except one customer from the rule about break-ins."""
        self.add_exception("metadata.tenant_uid: customer")

    def silence_rule(self) -> None:
        """Except everybody from it."""
        self.add_exception("time|gte: 0")

    def copy_backup_key(self) -> None:
        """Put the private key of the backups on a node."""
        shutil.copy(self.cluster.folder / "backup-zone/backup.key", self.cluster.configs["us-1"].with_name("spare"))

    def stop_pager(self) -> None:
        """Stop the receiver of pages."""
        self.cluster.processes["pager"].kill()

    def copy_root_key(self) -> None:
        """Put a root key beside the data that it opens."""
        shutil.copy(self.cluster.vault / "keys/us-1.key", self.cluster.configs["us-1"].with_name("data"))

    def shorten_audit_log(self) -> None:
        """Keep the audit log for a month."""
        self.platform("retention", "change", "audit-log=30d")

    def shorten_undo(self) -> None:
        """Destroy dropped tables at once."""
        self.platform("retention", "change", "dropped-tables=1s")

    def scrap_server(self) -> None:
        """Close a server without evidence of its disposal."""
        self.it("registers", "close", "server", "us-1")

    def swap_certificate(self) -> None:
        """Give a node the certificate of another cluster."""
        other = self.cluster.folder / "other"
        run(self.cluster.program, "init", other, "--regions", "eu", "--nodes", "1")
        for name in ("node.pem", "node.key"):
            shutil.copy(other / "nodes/eu-1" / name, self.cluster.configs["eu-1"].parent)

    def move_zone(self) -> None:
        """Run the backup zone in the hall of a region."""
        config = self.cluster.folder / "backup-zone/node.toml"
        config.write_text(config.read_text().replace('"vault"', '"hall-eu"'))
        self.restart_zone()

    def miss_target(self) -> None:
        """Report a drill that has missed its target."""
        path = self.cluster.folder / "region-kill.json"
        report = json.JSONDecoder().raw_decode(path.read_text())[0]
        path.write_text(json.dumps(report | {"time_s": int(time.time()), "verdict": "breached"}))
        self.it("bia", "drills", "import", path)

    def expire_password_policy(self) -> None:
        """Let the password policy lapse."""
        self.it("registers", "put", "policy", "passwords", "--expires", "2020-01-01")

    def fail_recipient(self) -> None:
        """Keep a recipient whose audit has found faults."""
        self.admin("registers", "attest", "recipient", "print-shop", "security", "--failed", "--text", "Faults")

    def revoke_signer(self) -> None:
        """Keep running a program whose signer was revoked."""
        grants = self.people["sample-engineer"].json("access", "list")["accesses"]
        self.people["sample-owner"](
            "access", "revoke", next(str(one["id"]) for one in grants if one["group"] == "signers")
        )

    def end_budgets(self) -> None:
        """Let everybody read in bulk."""
        self.platform("registers", "close", "safeguard", "budgets")

    def end_grants(self) -> None:
        """Let auditors review themselves, and keep their passwords for half a year."""
        self.platform("registers", "close", "safeguard", "grants")

    def end_baseline(self) -> None:
        """Trust a region that is cut off without a limit."""
        self.platform("registers", "close", "safeguard", "baseline")

    def end_releases(self) -> None:
        """Let nodes start programs that no signer has seen."""
        self.platform("registers", "close", "safeguard", "releases")

    def keep_records(self) -> None:
        """Keep the calls for ever, although a year is agreed."""
        self.platform("registers", "close", "safeguard", "retention")

    def admit_internet(self) -> None:
        """Bind a service account to both halves of the internet."""
        self.platform(
            "service-accounts",
            "create",
            "sample-edge",
            "--role",
            "firewall",
            "--network",
            "0.0.0.0/1",
            "--network",
            "128.0.0.0/1",
        )

    def deny_nda(self) -> None:
        """Note that the clerk has signed no NDA."""
        self.admin("access", "users", "change", "customer-clerk", "--attest", "nda=no")

    def deny_identity(self) -> None:
        """Note that nobody has checked who the clerk is."""
        self.admin("access", "users", "change", "customer-clerk", "--attest", "identity=none")

    def appoint_directly(self) -> None:
        """Appoint an administrator without a request."""
        self.customer("users", "create", "customer-eve", "--person", "Eve", "--role", "tenant-admin")

    def share_account(self) -> None:
        """Create an account for each of two shifts, with the passport of their manager."""
        passport = ["--document", f"identity={self.cluster.folder / 'papers/calls.csv'}", "--dated", "2026-01-01"]
        for shift in ("night", "day"):
            self.admin("users", "create", f"customer-{shift}shift", "--person", f"All agents of the {shift}")
            self.admin("access", "users", "change", f"customer-{shift}shift", *passport)

    def damage_backups(self) -> None:
        """Cut the files of a region short."""
        for file in (self.cluster.vault / "sample/us").rglob("*.age"):
            file.write_bytes(file.read_bytes()[:-1])
        self.restart_zone()

    def drop_recipient(self) -> None:
        """Keep a sink whose recipient is closed."""
        self.it("registers", "close", "recipient", "pager")

    def forbid_backups(self) -> None:
        """Take the keeper of the backups out of the agreement."""
        self.customer("registers", "put", "agreement", "dpa", "recipients=print-shop")

    def end_agreement(self) -> None:
        """Keep the data without an agreement."""
        self.customer("registers", "close", "agreement", "dpa")

    def end_strict_mode(self) -> None:
        """Let one person with a password do everything."""
        self.platform("strict", "disable", "--cluster", "--yes")

    def open_listener(self) -> None:
        """Take events from anybody, without TLS."""
        settings = self.cluster.folder / "settings"
        with (settings / "settings.toml").open("a") as file:
            file.write('[nodes.us-1.detection]\nsyslog_tcp = "0.0.0.0:0"\n')
        self.it("settings", "push", settings)

    def disable_cto(self) -> None:
        """Leave the office of the CTO empty."""
        self.admin("users", "disable", "customer-cto")

    def lose_backups(self) -> None:
        """Delete the backups, and keep the nodes from replacing them."""
        folder = self.cluster.vault / "sample"
        shutil.rmtree(folder.resolve(), ignore_errors=True)
        folder.unlink()
        folder.touch()

    def kill_region(self) -> None:
        """Stop the second region."""
        self.cluster.processes["us-1"].kill()

    def ignore_error(self) -> None:
        """Keep running a release with a blocking error."""
        self.it("registers", "put", "known-error", "loss", "blocks=yes")

    def invent_adequacy(self) -> None:
        """Claim an adequacy decision that does not exist."""
        self.customer("registers", "put", "recipient", "print-shop", "country=CN", "transfer_tool=adequacy")

    def move_backups(self) -> None:
        """Move the backups to the disk of the data, and leave a link."""
        folder = self.cluster.vault / "sample"
        for process in self.cluster.processes.values():
            process.send_signal(signal.SIGSTOP)
        folder.symlink_to(shutil.move(folder, self.cluster.folder / "backups"))
        for process in self.cluster.processes.values():
            process.send_signal(signal.SIGCONT)

    def publish_log(self) -> None:
        """Write the audit log to a folder that everybody can read."""
        settings, public = self.cluster.folder / "settings", self.cluster.vault / "public"
        public.mkdir()
        for folder in (public, public.parent):
            folder.chmod(0o755)
        (settings / "public.toml").write_text(PUBLIC % public)
        common = (settings / "settings.toml").read_text().split("[detection.webhook]")[0]
        (settings / "settings.toml").write_text(common + '[regions.eu.detection]\npipeline = "public.toml"\n')
        self.platform("settings", "push", settings)

    def trust_clients(self) -> None:
        """Let a wide network name any address as its client."""
        cluster, config = self.cluster, self.cluster.configs["us-1"]
        config.write_text(config.read_text() + '[api.proxies]\nx_forwarded_for = ["127.128.0.0/9"]\n')
        cluster.processes["us-1"].terminate()
        cluster.processes["us-1"].wait()
        cluster.spawn("us-1", cluster.program, "start", "--config", config)
        eventually(lambda: self.it("account", "show", region="us"), 60)
