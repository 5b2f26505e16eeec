#!/usr/bin/env python3
# ruff: noqa: T201
"""Creates a cluster on this machine, sets the sample company up in it, and prints the count of the measures."""

import argparse
import base64
import hashlib
import json
import secrets
import shutil
import signal
import sys
import time
import tomllib
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from breaks import Breaks
from stage import REGIONS, Cluster, Person, SampleError, eventually, run

HERE = Path(__file__).resolve().parent
PLATFORM, CUSTOMER, REPORTS = HERE / "platform", HERE / "customer", HERE / "reports"
# Nodes read the events of sites, and renew their observations, once a minute.
OBSERVED_WITHIN_SECONDS = 150

# The measures that one shared machine cannot meet, or that depend on how its owner has set it up.
EXCEPTIONS = {
    "3.0.d": "the nodes share a machine, so no firewall is between them",
    "5.6": "the machine runs other programs too",
    "8.0.a": "each region has one node",
    "9.c": "the backups are in a folder, which has no object lock",
    "9.g": "the backup zone runs on the machine of the nodes",
    "12.3": "the kernel settings are not the company's to change",
}
CHECKS = ["--attest", "identity=Sample passport", "--attest", "nda=Sample NDA"]
PAGER = """
[detection.webhook]
url = "{pager}"
secret = "secrets/pager"
recipient = "pager"
"""


def sha256(path: Path) -> str:
    """Return the hash by which a register names a document."""
    return hashlib.sha256(path.read_bytes()).hexdigest()


class Company:
    """The steps of the set-up. `self.it("bia", "diff")` runs `holdfast bia diff` as the administrator."""

    def __init__(self, cluster: Cluster, drills: list[Path]) -> None:
        """Log the first administrator in."""
        self.cluster, self.drills, made = cluster, drills, cluster.made
        self.it = Person(cluster, made["login"], made["password"], made["totp"])
        self.it.first_login()
        self.people = {self.it.login: self.it}

    def steps(self) -> list[Callable[[], str]]:
        """Return the steps in order. Each returns a line about its result."""
        papers = [self.pager, self.staff, self.registers, self.customer, self.release, self.continuity]
        return [*papers, self.backups, self.keys, self.exceptions, self.probes, self.reviews]

    def apply(self, admin: Person, file: Path) -> None:
        """Apply a file, and let the new people log in."""
        for made in admin.json("apply", file)["accounts"]:
            person = Person(self.cluster, made["login"], made["password"], made["totp_uri"] or "")
            person.first_login()
            self.people[person.login] = person

    def attest(self, admin: Person, file: Path, folder: Path) -> None:
        """State that the people of a file were checked, and give the evidence for its registers."""
        for login in tomllib.loads(file.read_text())["people"].keys() - {admin.login}:
            admin("access", "users", "change", login, *CHECKS)
        for evidence in sorted(folder.glob("evidence/*.csv")):
            admin("registers", "import", evidence.stem, evidence, "--sample")

    def grant(self, login: str, group: str, purpose: str, *more: str) -> None:
        """Request a group: the superior signs, the CTO approves, and the owner grants."""
        request = ["--purpose", purpose, "--reason", "Sample request", "--for", "30d" if group == "halls" else "180d"]
        number = str(self.people[login].json("access", "request", group, *request, *more)["id"])
        company = login.split("-", maxsplit=1)[0]
        self.people[f"{company}-lead"]("access", "approve", number)
        self.people[f"{company}-cto"]("access", "approve", number)
        self.people[f"{company}-owner"]("access", "grant", number)

    def appoint(self, company: str) -> None:
        """Replace the first administrator's direct roles with a grant. Only a second one can vouch for the first."""
        self.grant(f"{company}-deputy", "admins", "operations")
        self.people[f"{company}-deputy"](
            "access", "users", "change", f"{company}-it", "--superior", f"{company}-lead", *CHECKS
        )
        self.grant(f"{company}-it", "admins", "operations")

    def pager(self) -> str:
        """Give each node the secret of the paging service, and add that to the stored settings."""
        secret, settings = secrets.token_hex(32), self.cluster.folder / "settings"
        for config in self.cluster.configs.values():
            config.with_name("secrets").mkdir(0o700)
            (config.with_name("secrets") / "pager").write_text(secret)
        with (settings / "settings.toml").open("a") as file:
            file.write(PAGER.format(pager=self.cluster.start_pager()))
        self.it("settings", "push", settings)
        return "all nodes can page"

    def staff(self) -> str:
        """Apply the company's file, and let its people acknowledge the policies and get their grants."""
        self.apply(self.it, HERE / "company.toml")
        self.attest(self.it, HERE / "company.toml", PLATFORM)
        policies = tomllib.loads((HERE / "company.toml").read_text())["registers"]["policy"]
        for person in self.people.values():
            for policy in policies:
                person("registers", "acknowledge", "policy", policy)
        self.appoint("sample")
        self.grant("sample-auditor", "audit", "audit")
        self.grant("sample-analyst", "security", "security")
        self.grant("sample-engineer", "halls", "maintenance")
        self.grant("sample-engineer", "signers", "sign-off")
        return f"{len(self.people)} people acknowledged the policies; three others approved each grant"

    def registers(self) -> str:
        """Import a scan of the servers, and send the events of the sites."""
        analyst = self.people["sample-analyst"]
        for node in self.cluster.configs:
            analyst("registers", "import", "vulnerability", REPORTS / "scan.sarif", "--server", node, "--sample")
        analyst.request("POST", "/v1/events?source=sample-sites", (PLATFORM / "events.ndjson").read_bytes())
        return "a scan is registered; readers and sensors reported"

    def admit(self, tenant: str, file: Path) -> None:
        """Set up a customer with its agreement, its administrators and its auditor."""
        self.apply(self.it, file)
        admin = self.people[f"{tenant}-it"]
        self.apply(admin, file)
        self.attest(admin, file, CUSTOMER)
        admin("registers", "attest", "agreement", "dpa", "review", "--text", "Sample review")
        self.appoint(tenant)
        self.grant(f"{tenant}-reviewer", "audit", "audit")

    def customer(self) -> str:
        """Admit a customer, and let its clerk write and export records."""
        self.admit("customer", HERE / "customer.toml")
        clerk = self.people["customer-clerk"]
        self.grant("customer-clerk", "support", "billing")
        clerk("records", "import", "customer/calls", CUSTOMER / "calls.csv", "--key", "key")
        export = ("--fields", "number,seconds", "--output", self.cluster.folder / "export.csv")
        clerk("records", "export", "customer/calls", "--recipient", "print-shop", *export)
        return "a customer has an agreement; its clerk wrote records, and exported them to a registered recipient"

    def release(self) -> str:
        """Have the program that the nodes run signed off."""
        program = self.cluster.program
        version = run(program, "--version").split()[1]
        key = self.cluster.folder / "tester.key"
        key.write_bytes(base64.b64encode(secrets.token_bytes(32)))

        def signed(stage: str, report: Path) -> Path:
            copy = self.cluster.folder / report.name
            copy.write_text(
                run(program, "releases", "sign", report, "--stage", stage, "--program", program, "--key", key)
            )
            return copy

        tests = [f"--{stage}={signed(stage, REPORTS / f'{stage}.xml')}" for stage in ("qa", "staging")]
        self.drills = [signed("drill", drill) for drill in self.drills]
        public = json.loads(self.drills[0].read_text().rsplit("holdfast-signature:")[-1])["key"]
        self.it.with_approval(
            self.people["sample-cto"], "registers", "put", "tester", "ci", f"key={public}", "--sample"
        )
        drills = [f"--drill={drill}" for drill in self.drills]
        signer = self.people["sample-engineer"]
        self.it.with_approval(signer, "releases", "propose", version, "--program", program, *tests, *drills, "--sample")
        return f"the running program is signed off as the release {version}"

    def continuity(self) -> str:
        """Apply the impact analysis, and register the plan, the drills and the firewall rules that follow from it."""
        bia = self.cluster.folder / "bia.toml"
        bia.write_text(self.it("bia", "template"))
        self.it("bia", "apply", bia)
        plan = (
            "--title",
            "Sample continuity plan",
            f"bia={sha256(bia)}",
            f"sha256={sha256(PLATFORM / 'handbook.txt')}",
        )
        self.it.with_approval(self.people["sample-cto"], "registers", "put", "plan", "recovery", *plan, "--sample")
        self.it("registers", "attest", "plan", "recovery", "exercise", "--text", "Sample exercise")
        if self.drills:
            self.it("bia", "drills", "import", *self.drills)
        for node in self.cluster.configs:
            rules = self.cluster.folder / f"{node}.nft"
            rules.write_text(self.it("bia", "firewall", "--node", node))
            evidence = ("--file", rules, "--text", "Sample: the rules were generated, and not loaded")
            self.it("registers", "attest", "server", node, "firewall", *evidence)
        return f"the impact analysis is applied, with an approved plan and {len(self.drills)} drill reports"

    def backups(self) -> str:
        """Start the backup zone, which restores each region for a test."""
        cluster = self.cluster
        cluster.spawn("backup-zone", cluster.program, "start", "--config", cluster.folder / "backup-zone/node.toml")
        return "the backup zone tests the backups of each region"

    def keys(self) -> str:
        """Replace the nodes' keys, as after an erasure."""
        self.it.with_approval(self.people["sample-cto"], "keys", "destroy")
        return "each node destroyed the keys that open deleted data"

    def exceptions(self) -> str:
        """Accept the risks of running on one machine."""
        end = time.strftime("%Y-%m-%d", time.gmtime(time.time() + 30 * 86_400))
        for measure, reason in EXCEPTIONS.items():
            entry = (f"tom-{measure}", "--expires", end, "decision=risk-accepted", f"reason=Sample: {reason}")
            self.it.with_approval(self.people["sample-cto"], "registers", "put", "exception", *entry, "--sample")
        return f"{len(EXCEPTIONS)} measures need machines of their own, and have an approved exception"

    def probes(self) -> str:
        """Run the probes now, instead of waiting for their next round."""
        results = [self.it.json("controls", "probe", region=region)["results"] for region in REGIONS][-1]
        return f"{len(results)} probes passed in each region"

    def reviews(self) -> str:
        """Let the auditor sign the logs of each region, and the visits of each hall."""
        auditor = self.people["sample-auditor"]
        for region in REGIONS:
            for log in ("failed-logins", "access-log"):
                review = auditor.json("access", "logs", log, region=region)
                auditor("access", "logs", log, "--sign", f"{review['until_ms']}-{review['hash']}", region=region)

        def check_visit() -> None:
            if not auditor.json("sites", "reconcile", "hall-eu")["visits"]:
                message = "the badge event has not been reconciled"
                raise SampleError(message)

        eventually(check_visit, OBSERVED_WITHIN_SECONDS)
        for region in REGIONS:
            auditor("sites", "review", f"hall-{region}", "--reason", "Sample review", "--yes")
        return "the auditor signed the failed logins, the access log and the visits of the halls"

    def count(self) -> str:
        """Return the last line of the status."""
        return self.it("controls", "status").splitlines()[-1]

    def settle(self) -> bool:
        """Wait for the nodes' observations, list the unsatisfied measures, and return whether there are none."""
        with suppress(SampleError):
            eventually(lambda: self.it("controls", "status", "--check"), OBSERVED_WITHIN_SECONDS)
        rest = [
            one for one in self.it.json("controls", "status")["measures"] if one["state"] in {"failed", "no-evidence"}
        ]
        for one in rest:
            faults = [f"{check['name']}: {check['detail']}" for check in one["checks"] if check["state"] != "passed"]
            print(f"{one['id']} {one['state']}: {'; '.join(faults)}")
        return not rest

    def hand_over(self) -> None:
        """Store the credentials and the process ids, and say how to use them."""
        cluster, folder = self.cluster, self.cluster.folder
        (folder / "logins.csv").touch(0o600)
        logins = [f"{one.login},{one.password},{one.totp}\n" for one in self.people.values()]
        (folder / "logins.csv").write_text("".join(["login,password,totp\n", *logins]))
        (folder / "pids").write_text("".join(f"{process.pid}\n" for process in cluster.processes.values()))
        print(f"log in with: holdfast login sample-auditor --api {cluster.apis[REGIONS[0]]} --ca {cluster.ca}")
        print(f"passwords, and secrets for `holdfast totp`: {folder / 'logins.csv'}")
        print(f"stop the sample with: xargs kill < {folder / 'pids'}; rm -r {cluster.vault}")


def set_up(cluster: Cluster, drills: list[Path], *, violate: bool) -> bool:
    """Run all steps, and return whether each measure is satisfied or excepted."""
    print(f"SAMPLE: a made-up company, in a new safe cluster of two regions in {cluster.folder}")
    cluster.start("--first", "--bootstrap", cluster.folder / "bootstrap.toml")
    company = Company(cluster, drills)
    print(f"before: {company.count()}")
    for step in company.steps():
        began = time.monotonic()
        print(f"{step()} ({time.monotonic() - began:.0f} s)", flush=True)
    is_complete = company.settle()
    if violate and is_complete:
        print(f"set up: {company.count()}")
        Breaks(cluster, company.people).run()
    if cluster.is_kept:
        company.hand_over()
    print(company.count())
    return is_complete


def main() -> int:
    """Return 0 if each measure is satisfied or excepted."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path, help="the folder for the cluster; it must be empty or not exist")
    parser.add_argument("--holdfast", default="holdfast", metavar="PROGRAM", help="default: the one in PATH")
    parser.add_argument(
        "--drill", type=Path, action="append", required=True, help="the reports of leader-kill and of region-kill"
    )
    parser.add_argument("--keep", action="store_true", help="leave the cluster running")
    parser.add_argument("--violate", action="store_true", help="then break measures, and expect them to fail")
    options = parser.parse_args()
    for program in (options.holdfast, "setpriv"):
        if shutil.which(program) is None:
            parser.error(f"{program}: no such program")
    for drill in options.drill:
        if not drill.is_file():
            parser.error(f"{drill}: no such file; `./dev chaos SCENARIO --short` writes it into chaos/reports")
    program = Path(shutil.which(options.holdfast) or "").resolve()
    cluster = Cluster(program, options.folder.resolve(), "sample-it", is_kept=options.keep)
    try:
        is_complete = set_up(cluster, options.drill, violate=options.violate)
    except BaseException:
        cluster.remove()
        raise
    if not options.keep:
        cluster.remove()
    return 0 if is_complete else 1


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        sys.exit(main())
    except SampleError as error:
        sys.exit(f"the sample has failed: {error}")
    except KeyboardInterrupt:
        sys.exit("interrupted")
