#!/usr/bin/python3
"""Checks alerts against the metrics of a new node: first_events.py ALERTS SCRAPED.

Each series that an alert selects must be there, and one event in a counter must raise its alert.
"""

# ruff: noqa: ANN001, ANN201, S101, S603, S607
import re
import subprocess
import sys
from pathlib import Path

import yaml

# These need a second region, backups, a policy, a failed request, or the first round of a task.
# Their alerts read a level or a lasting rate, so a late series hides nothing.
LATER = re.compile(
    r"holdfast_(replication_|backup_|escalation_unreached|api_requests|recordings$|incident_|detection_lag|certificate_"
    r"|status)"
)
SELECTOR = r"(holdfast_\w+)(?:\{(.*?)\})?"

alerts, scraped = (Path(path).resolve() for path in sys.argv[1:])
values = dict(line.rsplit(" ", 1) for line in scraped.read_text().splitlines() if line.startswith("holdfast_"))


def select(name, matchers):
    """Return a scraped series for each value that a selector names."""
    named = re.findall(r'(\w+)=~?"(.*?)"', matchers)
    found = []
    for label in [f'{key}="{value}"' for key, choice in named for value in choice.split("|")] or [""]:
        series = [one for one in values if one.split("{")[0] == name and label in one]
        assert series, f"a new node lacks {name}{{{label}}}"
        found.append(series[0])
    return found


def case(rule, series):
    """Return a test in which only this series grows, after two minutes, by the least that the alert asks for."""
    step = int(re.search(r"\)+ > (\d+)", rule["expr"])[1]) + 1
    minutes = int(rule.get("for", "0m").removesuffix("m"))
    used = {name for name, _ in re.findall(SELECTOR, rule["expr"])}
    inputs = {one: f"{value}x30" for one, value in values.items() if one.split("{")[0] in used}
    # An alert with `for` asks for events that go on.
    inputs[series] = f"{values[series]}x2 {float(values[series]) + step}+{step if minutes else 0}x27"
    firing = f'count(ALERTS{{alertname="{rule["alert"]}", alertstate="firing"}})'
    return {
        "name": series,
        "interval": "1m",
        "input_series": [{"series": one, "values": samples} for one, samples in inputs.items()],
        "promql_expr_test": [
            {"expr": firing, "eval_time": "2m", "exp_samples": []},
            {"expr": firing, "eval_time": f"{3 + minutes}m", "exp_samples": [{"labels": "{}", "value": 1}]},
        ],
    }


tests = []
for group in yaml.safe_load(alerts.read_text())["groups"]:
    for rule in group["rules"]:
        for name, matchers in re.findall(SELECTOR, rule["expr"]):
            assert LATER.match(name) or select(name, matchers)
        for counter in re.findall(rf"increase\({SELECTOR}", rule["expr"].split(" unless ")[0]):
            tests += [case(rule, series) for series in select(*counter)]
assert tests
cases = scraped.with_suffix(".yml")
cases.write_text(yaml.safe_dump({"rule_files": [str(alerts)], "tests": tests}))
sys.exit(subprocess.call(["promtool", "test", "rules", cases]))
