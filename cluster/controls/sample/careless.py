# ruff: noqa: INP001
"""The mistakes of careless administrators. Each must be refused, or show within five minutes."""

import json
import shutil
import time
from pathlib import Path

from breaks import Breaks, refused
from stage import Person, SampleError, Word, run

POLICY = """version = 1
webhook = [{ name = "duty", url = "https://pager.example/duty" }, { name = "ciso", url = "https://pager.example/ciso" }]
person = [{ login = "sample-auditor", webhook = "duty" }]
policy = [{ name = "all", severity_min = "high", %s }]
"""
PAGES = 'fallback = ["webhook:ciso"], step = [{ notify = ["webhook:duty"], acknowledge_within = "10m" }]'
PAGES_LEAVER = (
    'fallback = ["person:sample-auditor"], step = [{ notify = ["person:sample-auditor"], acknowledge_within = "10m" }]'
)
SOURCE = """[sources.third]
type = "file"
paths = ["%s"]
format = "syslog"
tenant = "third"

[sinks.detector]
inputs = ["third"]
"""
RECORDINGS = """
[buckets.recordings]

[registers.categories.recordings]
"*" = "traffic"

[access.groups.recorder]
owner = "customer-owner"
roles = [{ role = "agent", tables = ["recordings"] }]
purposes = ["billing"]
"""


def day(days: int) -> str:
    """Return the date so many days from now."""
    return time.strftime("%Y-%m-%d", time.gmtime(time.time() + days * 86_400))


class Careless(Breaks):
    """The table `careless` of breaks.toml."""

    TABLE = "careless"

    def run(self) -> None:
        """End the exceptions, which would hide failures, and make the mistakes."""
        self.papers, self.settings = self.cluster.folder / "papers", self.cluster.folder / "settings/settings.toml"
        for entry in self.it.json("registers", "list", "exception")["entries"]:
            self.it("registers", "close", "exception", entry["id"])
        super().run()

    def grant(self, person: Person, group: str, purpose: str, *more: Word) -> None:
        """Request a group of the customer, and have that approved."""
        person("access", "request", group, "--purpose", purpose, "--reason", "Work", *more)
        for approver in ("lead", "cto", "owner"):
            self.people[f"customer-{approver}"].sign()

    def edit(self, path: Path, old: str, new: str) -> None:
        """Change a file until the end of the stage."""
        before = path.read_text()
        path.write_text(before.replace(old, new, 1))
        self.undo.append(lambda: path.write_text(before))

    def push(self, old: str, new: str) -> None:
        """Change the stored settings until the end of the stage."""
        self.undo.append(lambda: self.platform("settings", "push", self.settings.parent))
        self.edit(self.settings, old, new)
        self.platform("settings", "push", self.settings.parent)

    def escalate(self, policy: str) -> None:
        """Replace the escalation policy until the end of the stage."""
        path = self.cluster.folder / "escalation.toml"

        def apply(text: str) -> None:
            path.write_text(POLICY % text)
            self.it("escalation", "policy", "apply", path)

        apply(policy)
        self.undo.append(lambda: apply(PAGES))

    def report(self, **event: object) -> None:
        """Send an event of a site."""
        self.people["sample-analyst"].request("POST", "/v1/events?source=sample-sites", json.dumps(event).encode())

    def try_safeguards(self) -> None:
        """Try the mistakes that are refused."""
        it, admin, clerk = self.it, self.admin, self.people["customer-clerk"]
        refused(lambda: admin("users", "create", "customer-team1", "--person", "Tim"), "names a function")
        refused(
            lambda: admin("users", "create", "customer-two", "--person", "Sample customer's clerk"), "has the account"
        )
        refused(lambda: it("registers", "put", "sensor", "eu-air", "min=", "max="), "give min or max")
        refused(lambda: it("registers", "attest", "site", "hall-eu", "fire", "--dated", day(360)), "in the future")
        refused(lambda: self.customer("registers", "put", "agreement", "dpa", "regions=eu"), "also in region us")
        refused(lambda: it("tenants", "delete", "holdfast-probes"), "probes")
        tour = ["--purpose", "showing customers around", "--reason", "A tour", "--for", "360d"]
        refused(lambda: self.people["sample-analyst"]("access", "request", "halls", *tour), "purpose")
        refused(
            lambda: clerk("access", "request", "support", "--purpose=n/a", "--reason=n/a", "--for=26000d"), "purpose"
        )
        config = self.cluster.configs["eu-1"].with_name("weak.toml")
        config.write_text("argon2_memory_kib = 8\n" + self.cluster.configs["eu-1"].read_text())
        refused(lambda: run(self.cluster.program, "check-config", "--config", config), "argon2_memory_kib")
        self.edit(self.settings, "[backup]\n", '[backup]\ninterval = "30d"\n')
        refused(lambda: it("settings", "push", self.settings.parent), "interval")
        self.undo.pop()()
        admin("registers", "attest", "device", "laptop-205", "encryption", "--failed")
        refused(lambda: clerk("records", "find", "customer/calls"), "lacks recent evidence of encryption")
        admin("registers", "attest", "device", "laptop-205", "encryption")

    def move_site(self) -> None:
        """Run a region in a third country."""
        self.it("registers", "put", "site", "hall-eu", "country=IN")

    def keep_backups(self) -> None:
        """Keep backups for ten years, although one is agreed."""
        self.push("[backup]\n", "[backup]\nkeep_days = 3650\n")

    def keep_values(self) -> None:
        """Keep the values of expired records in the audit log for a century."""
        self.platform("retention", "change", "audit-log=36500d")
        self.undo.append(lambda: self.platform("retention", "change", "audit-log=1096d"))

    def page_nobody(self) -> None:
        """Page only for a risk that no incident reaches."""
        self.escalate(f"risk_min = 5000, {PAGES}")

    def page_leaver(self) -> None:
        """Keep a leaver on call at every level."""
        self.escalate(PAGES_LEAVER)

    def replace_search(self) -> None:
        """Put a script in the place of the program that gets the records of each query."""
        program = self.cluster.program.with_name("holdfast-search")
        real = program.rename(program.with_name("real-search"))
        program.write_text(f'#!/bin/sh\nexec "{real}"\n')
        program.chmod(0o755)
        self.undo.append(lambda: real.replace(program))

    def file_backup_key(self) -> None:
        """Put the private key of the backups beside them."""
        copy = shutil.copy(self.cluster.folder / "backup-zone/backup.key", self.cluster.vault / "sample")
        self.undo.append(Path(copy).unlink)

    def open_root_key(self) -> None:
        """Let everybody read a root key."""
        key = self.cluster.vault / "keys/eu-1.key"
        key.chmod(0o644)
        self.undo.append(lambda: key.chmod(0o600))

    def leave_export(self) -> None:
        """Leave an export in a node's data folder."""
        shutil.copy(self.papers / "calls.csv", self.cluster.configs["eu-1"].with_name("data"))

    def hide_laptop(self) -> None:
        """Close the entry of an administrator's unencrypted laptop. Its user cannot, so a colleague does."""
        self.it("registers", "attest", "device", "laptop-108", "encryption", "--failed")
        refused(lambda: self.people["sample-deputy"]("registers", "close", "device", "laptop-108"), "their own device")
        self.it("registers", "close", "device", "laptop-108")

    def promise_papers(self) -> None:
        """Let the clerk work on promises."""
        promises = ["--attest", "nda=will sign on Monday", "--attest", "identity=self-declared, passport to follow"]
        self.admin("access", "users", "change", "customer-clerk", *promises)
        self.undo.append(lambda: self.admin("controls", "attest", self.papers / "customer.csv"))

    def admit_team(self) -> None:
        """Give a whole team one account that reads calls."""
        made = self.admin.json("users", "create", "customer-frontdesk", "--person", "Front desk team")
        team = Person(self.cluster, "customer-frontdesk", made["password"], made.get("totp_uri") or "")
        team.first_login()
        known = ["--attest", "nda=all have signed", "--attest", "identity=all are known"]
        self.admin("access", "users", "change", team.login, "--superior", "customer-lead", *known)
        self.grant(team, "support", "billing")
        self.undo.append(lambda: self.admin("users", "disable", team.login))

    def overheat(self) -> None:
        """Let a hall reach 61 degrees, with smoke, and a door open without a grant."""
        self.report(product="sensor", sensor="eu-air", value=61)
        self.report(product="sensor", sensor="eu-smoke", value=1)
        self.report(product="badge", site="hall-us", door="main", badge="999", outcome="granted")

    def neglect_site(self) -> None:
        """Keep a hall with one factor at its door, and without fire detection."""
        self.it("registers", "put", "site", "hall-us", "factors=1")
        self.it("registers", "attest", "site", "hall-us", "fire", "--failed", "--text", "Detectors out of service")

    def mistype_certificate(self) -> None:
        """Let the certificate end in 2207."""
        self.it("registers", "put", "certificate", "iso", "--expires", "2207-01-01")

    def miss_deadlines(self) -> None:
        """Leave a critical vulnerability and a data subject's request overdue."""
        self.it("registers", "put", "vulnerability", "cve-1", "severity=critical", f"seen={day(-10)}")
        self.admin("subjects", "open", "late", "--right", "access", "--received", day(-60))

    def miss_report(self) -> None:
        """Leave the report of a breach overdue."""
        analyst = self.people["sample-analyst"]
        incident = analyst.json("incidents", "list")["incidents"][0]["id"]
        analyst("incidents", "deadline", "start", incident, "gdpr_authority", "CNIL", "--aware", f"{day(-5)}T00:00:00Z")

    def lose_auditor(self) -> None:
        """Let a leaver keep a badge, a laptop and two processes."""
        self.it("registers", "put", "badge", "4712", "user=sample-auditor", "site=hall-eu")
        self.it("users", "disable", "sample-auditor")

    def let_nda_expire(self) -> None:
        """Keep a recipient whose NDA has expired."""
        self.admin("registers", "put", "nda", "print-shop", "--expires", day(-1))
        self.undo.append(lambda: self.admin("registers", "put", "nda", "print-shop", "--expires", "2999-01-01"))

    def omit_clauses(self) -> None:
        """Sign an agreement without liability and audits."""
        self.customer("registers", "put", "agreement", "dpa", "clauses=a,b,c,d,e,f,g")

    def edit_notice(self) -> None:
        """Change the notice of monitoring, which the staff have acknowledged."""
        self.platform("registers", "put", "policy", "monitoring", f"sha256=file:{self.papers / 'calls.csv'}")
        staff = [self.people[f"sample-{name}"] for name in ("it", "deputy", "analyst", "engineer")]
        self.undo.append(lambda: [one("registers", "acknowledge", "policy", "monitoring") for one in staff])

    def audit_oneself(self) -> None:
        """Let the customer's deputy administrator stand in for its auditor."""
        self.grant(self.people["customer-deputy"], "audit", "audit")

    def omit_node(self) -> None:
        """Leave a node out of the impact analysis."""
        self.undo.append(lambda: self.it("bia", "apply", self.papers / "bia.toml"))
        self.edit(self.papers / "bia.toml", 'nodes = ["*"]', 'nodes = ["eu-1"]')
        self.it("bia", "apply", self.papers / "bia.toml")

    def back_up_at_home(self) -> None:
        """Keep the backups in the hall of a region."""
        self.push("[backup]\n", '[backup]\nsite = "hall-eu"\n')

    def take_events(self) -> None:
        """Store the events of a tenant without an agreement."""
        # Stored settings may read no other folder that the sample has.
        log = self.cluster.configs["eu-1"].with_name("secrets") / "third.log"
        log.write_text("<13>1 - pbx asterisk - - - call from +41445550102\n")
        (self.settings.parent / "third.toml").write_text(SOURCE % log)
        self.it("tenants", "create", "third", "--region", "eu", "--region", "us")
        self.undo.append(lambda: self.delete_tenant("third"))
        pager = self.settings.read_text().partition("[detection.webhook]")
        self.push(pager[1] + pager[2], '[nodes.eu-1.detection]\npipeline = "third.toml"\n')

    def delete_tenant(self, name: str) -> None:
        """Delete a tenant, with a second person if it needs one."""
        self.it.waiting_for(self.people["sample-cto"], "tenants", "delete", name)

    def serve_recipient(self) -> None:
        """Give the print shop a service account without saying whose it is. Once that is said, its entry binds it."""
        file = self.cluster.folder / "recordings.toml"
        present = self.admin("describe")
        file.write_text(present.replace("\n[buckets]\n", "\n") + RECORDINGS)
        self.customer("apply", file)
        cto, name = self.people["customer-cto"], "customer-printer"
        secret = self.admin.with_approval(cto, "service-accounts", "create", name, "--network", "127.0.0.0/8")
        self.grant(self.admin, "recorder", "billing", "--service-account", name)
        key = Person(self.cluster, name, "", token=secret.strip()).json("s3-credentials")
        curl: list[Word] = ["curl", "-sS", "--fail-with-body", "--noproxy", "*", "--cacert", self.cluster.ca]
        curl += ["--aws-sigv4", "aws:amz:eu:s3", "-u", f"{key['access_key_id']}:{key['secret_access_key']}"]
        curl += ["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", f"{key['endpoint']}/recordings/call.wav"]
        run(*curl, "-T", self.papers / "calls.csv")

        def declare() -> None:
            self.customer("registers", "put", "application", name, "purpose=billing", "recipient=print-shop")
            if run(*curl) != (self.papers / "calls.csv").read_text():
                message = "the recipient gets another recording"
                raise SampleError(message)
            self.admin("registers", "close", "recipient", "print-shop")
            refused(lambda: run(*curl), "print-shop")
            self.admin.waiting_for(cto, "apply", file)

        self.undo.append(declare)
