"""Compares what Holdfast reports with the calls that happened."""
# ruff: noqa: ANN001, ANN201, D103, INP001, S101

import functools
import json
import re
from collections import Counter, defaultdict

from bed import ROOT, holdfast
from calls import FRAUDS, INBOUND

RULES = ROOT / "cluster/rules"
# A fraud that passes a fixed threshold may be unusual too.
BASELINES = {"unusual_minutes_abroad", "unusual_spend", "unusual_destinations"}


def describe(folder, form, lines):
    """Return the events for the lines."""
    log, description = folder / "sample.log", folder / "exchange.toml"
    log.write_text("".join(f"{line}\n" for _, line in lines))
    description.write_text(form.description())
    printed = holdfast("pipeline", "describe", log, "--exchange", description, "--events")
    return [json.loads(line) for line in printed.splitlines()]


def owner(event):
    """Return the tenant, with the extension or the caller's country."""
    who = event.get("call.country" if event.get("call.direction") == "inbound" else "user.name", "-")
    return event.get("metadata.tenant_uid", "platform"), who


def add(told, call):
    """Add an event to those of its number. Only the three documented kinds of news amend an earlier one."""
    last = told[-1] if told else None
    if last and call.get("is_continued") and all(call[key] == last[key] for key in ["tenant", "who"]):
        last |= {"seconds": last["seconds"] + call["seconds"], "end": call["end"]}
    elif last and (last["who"] == "-" if call.get("is_restated") else call["answered"] > last["answered"]):
        told[-1] = call
    else:
        told.append(call)


def wrong_calls(place, calls, events):
    """Return a description of each call over the trunk that is missing, repeated, invented or misread."""
    seen, wrong = defaultdict(list), []
    for event in events:
        call = {key.removeprefix("call."): value for key, value in event.items() if key.startswith("call.")}
        if event["logsource.category"] == "call" and call["direction"] != "internal":
            facts = {"answered": call["outcome"] == "answered", "end": event["time"] // 1000}
            facts |= dict(zip(["tenant", "who"], owner(event), strict=True))
            add(seen[call["direction"], call.get("destination") or call.get("caller")], call | facts)
    for call in calls:
        start = place.local(call.dial)
        meant = {"tenant": call.tenant, "answered": call.talk > 0, "seconds": call.talk, "end": call.end}
        meant |= {"start_ms": call.dial * 1000, "start_hour": start.hour, "start_weekday": start.isoweekday()}
        found = seen.pop(("inbound", place.whole(call.caller)), [])
        if call.number:
            # Whether the caller's half of a forward is a call too depends on the exchange.
            found, meant["who"] = seen.pop(("outbound", place.whole(call.number)), []), call.extension
        elif call.kind not in INBOUND:
            continue
        differences = [
            {key: (one.get(key), meant[key]) for key in meant if one.get(key) != meant[key]} for one in found
        ]
        if differences != [{}]:
            wrong.append(f"{call}: {len(found)} events; (found, meant): {differences}")
    return wrong + [f"no such call: {found}" for found in seen.values()]


@functools.cache
def quiet_rules():
    documents = [text for path in RULES.glob("*.yml") for text in path.read_text().split("\n---\n")]
    quiet = [text for text in documents if re.search("(?m)^level: (low|informational)", text)]
    return {name for text in quiet for name in re.findall(r"(?m)^name: (\S+)", text)}


def backtest(events):
    """Count the alerts above low by their rule."""
    report = json.loads(holdfast("rules", "backtest", RULES, "--json", input="\n".join(map(json.dumps, events))))
    assert not report["rejected"], report["rejected"]
    return +Counter({rule: row["alerts"] for rule, row in report["alerts"].items() if rule not in quiet_rules()})


def attributed(events):
    """Count the alerts by rule and culprit. A backtest names nobody, so each culprit's events run alone too."""
    alerts, rest = Counter(), backtest(events)
    for culprit in (alert[1:] for alert in FRAUDS.values()):
        own = backtest([event for event in events if owner(event) == culprit])
        alerts.update({(rule, *culprit): count for rule, count in own.items()})
        rest.subtract(own)
    return dict(alerts) | {(rule, "others", ""): count for rule, count in rest.items() if count}


def wrong_alerts(calls, alerts):
    """Return the alerts that are missing, and those that no fraud explains."""
    needed = {FRAUDS[call.fraud] for call in calls if call.fraud}
    allowed = needed | {(rule, *alert[1:]) for rule in BASELINES for alert in needed}
    return [("missing", one) for one in needed - {*alerts}] + [("false", one) for one in {*alerts} - allowed]
