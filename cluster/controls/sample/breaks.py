# ruff: noqa: INP001, T201
"""Violates measures of the sample company as its people could, and expects each to fail within five minutes."""

import shutil
import time

from stage import Cluster, Person, SampleError, eventually

WITHIN_SECONDS = 300
TOO_WIDE = """title: Too wide an exception
logsource: {product: holdfast, service: audit}
filter: {rules: [api_login_failed], all: {time|gte: 0}, condition: not all}
"""


class Breaks:
    """The violations. They stay in force together, so each names the check that must notice it."""

    def __init__(self, cluster: Cluster, people: dict[str, Person]) -> None:
        """Take over a company that is set up."""
        self.cluster, self.people, self.it = cluster, people, people["sample-it"]

    def run(self) -> None:
        """Commit all violations, and wait for their measures."""
        table = [
            (self.silence_rule, "detection-rules", "6.0.b 10.3"),
            (self.keep_records, "agreed-retention", "6.2 7.0 13.0 13.4"),
            (self.admit_internet, "narrow-networks", "2.4 11.d"),
            (self.deny_nda, "nda-needed", "5.1.3"),
            (self.copy_key, "no-backup-key", "9.g"),
            (self.lose_backups, "backup-schedule", "6.2 9.a"),
            (self.stop_pager, "escalation", "10.1"),
        ]
        began = time.monotonic()
        for violate, _, _ in table:
            violate()
        pending = {(f"tom-{one}", check) for _, check, measures in table for one in measures.split()}

        def look() -> None:
            failed = [one for one in self.it.json("controls", "status")["measures"] if one["state"] == "failed"]
            for measure, check in ((one["id"], check) for one in failed for check in one["checks"]):
                if check["state"] == "failed" and (measure, check["name"]) in pending:
                    pending.remove((measure, check["name"]))
                    print(f"{measure} failed after {time.monotonic() - began:.0f} s: {check['detail']}", flush=True)
            if pending:
                message = f"violations went unnoticed: {sorted(pending)}"
                raise SampleError(message)

        eventually(look, WITHIN_SECONDS)

    def silence_rule(self) -> None:
        """Except everybody from the rule about break-ins."""
        folder = self.cluster.folder / "settings/exceptions"
        folder.mkdir()
        (folder / "too-wide.yml").write_text(TOO_WIDE)
        self.it.with_approval(self.people["sample-cto"], "settings", "push", folder.parent)

    def keep_records(self) -> None:
        """Keep the calls for ever, although a year is agreed."""
        self.it.with_approval(self.people["customer-cto"], "retention", "change", "customer/calls=forever")

    def admit_internet(self) -> None:
        """Bind a service account to both halves of the internet."""
        create = ("service-accounts", "create", "sample-edge", "--role", "firewall")
        self.it.with_approval(self.people["sample-cto"], *create, "--network", "0.0.0.0/1", "--network", "128.0.0.0/1")

    def deny_nda(self) -> None:
        """Note that the clerk has signed no NDA."""
        self.people["customer-it"]("access", "users", "change", "customer-clerk", "--attest", "nda=no")

    def copy_key(self) -> None:
        """Put the private key of the backups on a node."""
        shutil.copy(self.cluster.folder / "backup-zone/backup.key", self.cluster.configs["us-1"].with_name("spare"))

    def lose_backups(self) -> None:
        """Delete the backups, and keep the nodes from replacing them."""
        folder = self.cluster.vault / "sample"
        lost = folder.rename(folder.with_name("lost"))
        folder.touch()
        shutil.rmtree(lost)

    def stop_pager(self) -> None:
        """Stop the receiver of pages. The other violations open an incident."""
        self.cluster.processes["pager"].kill()
