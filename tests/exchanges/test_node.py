"""A node gets the records from real shippers: three weeks as a backlog, and a minute as it happens."""
# ruff: noqa: ANN001, ANN201, ANN202, D103, INP001, S101

import datetime as dt
import json
import os
import time
from pathlib import Path

import pytest
from bed import node, running, until
from calls import PLACES, TENANTS, Traffic
from judge import attributed, describe, wrong_alerts, wrong_calls
from records import FORMS

TOPOLOGY = """
[sources.calls]
type = "syslog"
mode = "tcp"
address = "127.0.0.1:6514"

[sinks.detector]
inputs = ["pbx"]

[sinks.copies]
type = "directory"
inputs = ["pbx"]
folder = "copies"
"""
SHIPPERS = {
    "rsyslog": """global(workDirectory="{folder}")
        module(load="imfile")
        input(type="imfile" file="{folder}/calls.log" tag="{program}")
        action(type="omfwd" target="127.0.0.1" port="6514" protocol="tcp" template="RSYSLOG_ForwardFormat")
    """,
    "syslog_ng": """@version: 3.38
        log {{
            source {{ file("{folder}/calls.log" flags(no-parse) program-override("{program}")); }};
            destination {{ syslog("127.0.0.1" port(6514) transport("tcp")); }};
            flags(flow-control);
        }};
    """,
}


def ship(folder, shipper, form):
    settings, variables = folder / "shipper.conf", os.environ | {"TZ": form.place.zone}
    settings.write_text(SHIPPERS[shipper].format(folder=folder, program=form.program))
    if shipper == "rsyslog":
        return running("rsyslogd", "-n", "-f", settings, "-i", folder / "pid", env=variables)
    usr = Path(os.environ["SYSLOG_NG_ROOT"]) / "usr"
    modules = next(usr.rglob("libaffile.so")).parent
    variables["LD_LIBRARY_PATH"] = ":".join(map(str, usr.glob("lib/*")))
    files = ["-f", settings, "-p", folder / "pid", "-R", folder / "persist", "-c", folder / "control"]
    return running(usr / "sbin/syslog-ng", "-F", "--no-caps", f"--module-path={modules}", *files, env=variables)


def flat(tree, prefix=""):
    for key, value in tree.items():
        name = (prefix + key).removeprefix("unmapped.")
        yield from flat(value, f"{name}.") if isinstance(value, dict) else [(name, value)]


def copies(folder):
    """Return the events that the node has passed on, with the keys that `describe` prints."""
    paths = sorted(folder.glob("copies/event/*.ndjson"))
    lines = [line for path in paths for line in path.read_text().split("\n")[:-1]]
    return [
        dict(flat(copy["body"])) | {"metadata.tenant_uid": copy.get("tenant") or "platform"}
        for copy in map(json.loads, lines)
    ]


def alerts(ask):
    def about(group):
        return group.get("metadata.tenant_uid"), group.get("user.name") or group.get("call.country") or "-"

    listed = ask("alerts list --severity medium --limit 500")["alerts"]
    return {(alert["rule"], *about(alert["group"])) for alert in listed}


def has_caught_up(ask):
    streams = [stream for shard in ask("detection status")["shards"] for stream in shard["streams"]]
    return not any(stream["behind"] for stream in streams if stream["stream"].startswith("events/"))


@pytest.mark.parametrize("shipper", SHIPPERS)
@pytest.mark.parametrize("name", FORMS)
@pytest.mark.parametrize("is_live", [False, True], ids=["backlog", "live"])
def test_running_node_yields_expected_calls_and_alerts(tmp_path, name, shipper, is_live):
    # Each form comes to each place.
    place = [*PLACES.values()][([*FORMS].index(name) + [*SHIPPERS].index(shipper) + is_live) % len(PLACES)]
    form = FORMS[name](place)
    with node(tmp_path, "admin") as ask:
        for tenant in TENANTS[1:]:
            ask(f"tenants create {tenant}")
    (tmp_path / "pipeline.toml").write_text(form.description() + TOPOLOGY)
    with (tmp_path / "cluster/nodes/eu-1/node.toml").open("a") as settings:
        settings.write(f'\n[detection]\npipeline = "{tmp_path}/pipeline.toml"\n')

    with node(tmp_path, "soc") as ask, (tmp_path / "calls.log").open("w", buffering=1) as log:
        today = place.local(time.time()).date()
        monday = today - dt.timedelta(today.weekday() + 21)
        calls = Traffic().minute(int(time.time())) if is_live else place.weeks(monday)
        lines = form.lines(calls)
        if not is_live:
            log.writelines(f"{line}\n" for _, line in lines)
        with ship(tmp_path, shipper, form):
            for written, line in lines if is_live else []:
                time.sleep(max(0, written - time.time()))
                log.write(f"{line}\n")
            offline = set(attributed(describe(tmp_path, form, lines)))
            until(lambda: not wrong_calls(place, calls, copies(tmp_path)), 90)
            until(lambda: has_caught_up(ask) and alerts(ask) >= offline, 90)
            assert wrong_alerts(calls, alerts(ask)) + wrong_calls(place, calls, copies(tmp_path)) == []
            assert alerts(ask) == offline
