"""Looks at the cluster as its analyst and its Prometheus do."""
# ruff: noqa: ANN001, ANN201, ANN202, ANN204, D102, D103, D107, INP001

import json
import re
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import clock
from stage import SampleError, eventually, run


def require(condition, message):
    if not condition:
        raise SampleError(message)


class Judge:
    """Each of its checks raises `SampleError`."""

    def __init__(self, provider):
        self.cluster, self.analyst, self.operator = provider.cluster, provider.people["sample-analyst"], provider.it
        self.seen, self.satisfied = set(), set()

    def nodes_serve(self):
        """Wait for the elections and links that follow a step."""

        def check():
            values = self.scrape()
            links = [name for name in values if re.match('holdfast_replication_link_state.*state="(?!live)', name)]
            require(not any(float(values[name]) for name in links), "a link between the regions is not live")
            self.cluster.wait_until_ready()
            # The nodes renew their certificates once they agree on the time.
            for api in self.cluster.apis.values():
                run("curl", "--silent", "--show-error", "--noproxy", "*", "--cacert", self.cluster.ca, api)

        eventually(check, 60)

    def sessions_count_everywhere(self):
        """Wait until each region has confirmed the accounts again."""
        for region in self.cluster.apis:
            eventually(lambda region=region: self.operator("account", "show", region=region))

    def new_alerts(self):
        """Return the alerts above low that no earlier call has returned, once detection has read everything."""

        def streams():
            shards = self.analyst.request("GET", "/v1/detection")["shards"]
            return {(shard["shard"], one["stream"]): one for shard in shards for one in shard["streams"]}

        def check(before=streams()):  # noqa: B008
            behind = [name for name, one in streams().items() if name in before and one["next"] < before[name]["head"]]
            require(not behind, f"detection is behind in {behind}")

        eventually(check)
        listed = self.analyst.json("alerts", "list", "--severity", "medium", "--limit", "500")["alerts"]
        new = [alert for alert in listed if alert["id"] not in self.seen]
        self.seen |= {alert["id"] for alert in new}
        return new

    def no_alerts(self, when, but=()):
        false = [alert for alert in self.new_alerts() if alert["rule"] not in but]
        shown = "".join(self.analyst("alerts", "show", one["id"]) for one in false[:3])
        require(not false, f"{when} has raised {[one['rule'] for one in false]}:\n{shown}")

    def paged(self, title):
        def check():
            pages = (self.cluster.folder / "pages.ndjson").read_text().splitlines()
            require(any(title in page and "duty" in page for page in pages), f"nobody was paged for: {title}")

        eventually(check)

    def close_incidents(self):
        for incident in self.analyst.json("incidents", "list", "--severity", "medium")["incidents"]:
            reasons = ["--verdict", "true_positive", "--cause", "Sample cause", "--actions", "Sample actions"]
            self.analyst("incidents", "close", incident["id"], *reasons)

    def all_is_backed_up(self):
        """Wait for the backups, since a move of the clock would break off their requests."""

        def check(region, last):
            status = self.operator.json("backups", "status", region=region)
            require((status["recordings"] or {}).get("through", 0) >= last, f"recordings are not backed up: {status}")

        def back_up(region):
            self.operator("backups", "create", region=region)
            last = self.operator.json("backups", "status", region=region)["last"]["number"]
            eventually(lambda: check(region, last), 90)

        with ThreadPoolExecutor() as threads:
            list(threads.map(back_up, self.cluster.apis))

    def test_restores(self):
        return (self.cluster.folder / "logs/backup-zone.log").read_text().count("was restored")

    def backups_are_tested(self):
        def check():
            times = [float(value) for name, value in self.scrape().items() if 'what="restored_at"' in name]
            is_recent = len(times) == len(self.cluster.apis) and min(times) > clock.now() - clock.HOUR
            require(is_recent, f"the last test restores were at {times}")

        eventually(check, 130)

    def measures_hold(self):
        """Check that each measure holds that ever did."""

        def check():
            measures = self.operator.request("GET", "/v1/controls")["measures"]
            unmet = {one["id"]: one["checks"] for one in measures if one["state"] in {"failed", "no-evidence"}}
            broken = sorted(unmet.keys() & self.satisfied)
            faults = {
                f"{one['name']}: {one['detail']}" for id_ in broken for one in unmet[id_] if one["state"] != "passed"
            }
            require(not broken, f"the measures {broken} have broken: {faults}")
            self.satisfied = {one["id"] for one in measures} - unmet.keys()

        eventually(check, 130)

    def status_is_well(self):
        def check():
            findings = self.operator.request("GET", "/v1/status")["findings"]
            # Some measures need a staging cluster or machines of their own, and this machine's disk may be full.
            wrong = [one for one in findings if one["level"] != "ok" and one["area"] not in {"measures", "disks"}]
            require(not wrong, f"status says: {wrong}")

        eventually(check)

    def scrape(self):
        """Return the value of each series of all nodes."""
        values = {}
        for node in self.cluster.made["nodes"]:
            target = f'job="holdfast",instance="{node["node"]}",region="{node["region"]}"'
            text = self.cluster.send(urllib.request.Request(f"http://{node['metrics']}/metrics")).decode()
            for name, labels, value in re.findall(r"(?m)^(\w+)(?:\{(.*)\})? (\S+)$", text + "\nup 1"):
                own = re.sub(r'\bregion="', 'exported_region="', labels)
                values[f"{name}{{{target},{own}}}"] = value
        return values

    def rows(self):
        """Return the number of rows of each kind."""
        rows = {}
        for name, value in self.scrape().items():
            for kind in re.findall(r'^holdfast_rows\{.*kind="(\w+)"', name):
                rows[kind] = max(rows.get(kind, 0), int(value))
        return rows

    def at_most(self, limits):
        def check():
            rows = self.rows()
            over = {kind: f"{rows[kind]} > {limit}" for kind, limit in limits.items() if rows[kind] > limit}
            require(not over, f"rows of things that are over: {over}")

        eventually(check)

    def memory_mb(self):
        pids = [self.cluster.processes[node].pid for node in self.cluster.configs]
        sizes = [re.search(r"RssAnon:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())[1] for pid in pids]
        return max(map(int, sizes)) // 1024

    def no_prometheus_alerts(self, before):
        """Evaluate the shipped alerts on two scrapes. None may hold, so their times to wait do not matter."""
        after, rules = self.scrape(), (self.cluster.folder / "alerts.yml").read_text()
        # These may be half a minute old, and `status_is_well` has the same conditions.
        after = {name: value for name, value in after.items() if not name.startswith("holdfast_status{")}
        series = [{"series": name, "values": f"{before.get(name, '_')} {value}"} for name, value in after.items()]
        # The time of promtool begins in 1970.
        frozen = re.sub(r"(?m)^ +for: .*\n", "", rules.replace("time()", str(clock.now())))
        (self.cluster.folder / "frozen.yml").write_text(frozen)
        names = {*re.findall(r"alert: (\w+)", rules)} - {"HoldfastDiskFillsUp"}
        quiet = [{"alertname": name, "eval_time": "1m", "exp_alerts": []} for name in names]
        group = {"interval": "1m", "input_series": series, "alert_rule_test": quiet}
        test = {"rule_files": ["frozen.yml"], "tests": [group]}
        (self.cluster.folder / "recorded.yml").write_text(json.dumps(test))
        run("promtool", "test", "rules", self.cluster.folder / "recorded.yml")
