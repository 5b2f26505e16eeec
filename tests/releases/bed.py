"""Runs the cluster that a release stored with a program, at the time at which it was stored."""
# ruff: noqa: INP001, S603, S607

import os
import shutil
import subprocess
import tempfile
import time
import tomllib
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

import transcript

HERE = Path(__file__).resolve().parent
START_S = 90
TRANSCRIPT_S = 300
# Ends the output of a command, before its status.
END = "\x1e\x1e"


@dataclass
class Bed:
    """A running cluster, and the environment of commands that use it."""

    release: Path
    folder: Path
    environment: dict[str, str]

    def play(self, name: str, cases: list[transcript.Case]) -> list[tuple[list[str], str]]:
        """Run commands in one shell and in a folder of their own. Return the answer and the messages of each."""
        folder, script = self.folder / name, self.folder / f"{name}.sh"
        shutil.copytree(self.release, folder, ignore=shutil.ignore_patterns("*.tar.gz"))
        end = f"\nprintf '{END}%s\\n' $?; printf '{END}' >&2\n"
        script.write_text(f". '{HERE}/shell.sh'\n" + "".join("\n".join(case.command) + end for case in cases))
        # Files, because a pipe would stay open while a command runs in the background.
        with tempfile.TemporaryFile() as out, tempfile.TemporaryFile() as err:
            command = ["timeout", str(TRANSCRIPT_S), "bash", script]
            streams = {"stdin": subprocess.DEVNULL, "stdout": out, "stderr": err}
            subprocess.run(command, cwd=folder, env=self.environment, check=False, **streams)  # type: ignore[call-overload]
            out.seek(0)
            err.seek(0)
            outputs, messages = (file.read().decode(errors="replace").split(END) for file in (out, err))
        # The commands after a time-out or an `exit` fail.
        outputs += ["124\n"] * (len(cases) + 1 - len(outputs))
        messages += ["the shell has ended"] * (len(cases) - len(messages))
        statuses = [int(output.partition("\n")[0]) for output in outputs[1:]]
        texts = [outputs[0], *(output.partition("\n")[2] for output in outputs[1:-1])]
        return list(zip(map(transcript.answer, texts, statuses), messages, strict=False))


@contextmanager
def start(release: Path, program: Path, later_s: int = 0) -> Iterator[Bed]:
    """Unpack the cluster, and run all of its nodes."""
    with tempfile.TemporaryDirectory(prefix="corpus-") as temporary:
        folder = Path(temporary)
        cluster = folder / "cluster"
        cluster.mkdir()
        subprocess.run(["tar", "-xzf", release / "two-regions.tar.gz", "--strip-components=1"], cwd=cluster, check=True)
        (folder / "bin").mkdir()
        (folder / "bin/holdfast").symlink_to(program)
        described = tomllib.loads(next(cluster.glob("nodes/eu-2/cluster.toml"), cluster / "cluster.toml").read_text())
        # A dead node has no folder.
        nodes = [node for region in described["regions"] for node in region["nodes"]]
        nodes = [node for node in nodes if (cluster / "nodes" / node["name"]).exists()]
        environment = clock(release, later_s) | {
            "PATH": f"{folder}/bin:{os.environ['PATH']}",
            "HOME": temporary,
            "LANG": "C.UTF-8",
            "TZ": "UTC",
            "REPOSITORY": str(HERE.parent.parent),
            "CLIENTS": os.environ.get("CLIENTS", str(HERE.parent.parent / "crates/api")),
            "RELEASE": str(release),
            "CLUSTER": str(cluster),
            "METRICS": f"http://{nodes[0]['metrics']}",
            "HOLDFAST_API": f"https://{nodes[0]['api']}",
            "HOLDFAST_CA": str(next(cluster.glob("bundle.pem"), cluster / "ca.pem")),
        }
        if (release / "prepare.sh").exists():
            subprocess.run(["bash", "-eu", release / "prepare.sh"], cwd=cluster, env=environment, check=True)
        processes = []
        try:
            for node in nodes:
                command = [str(program), "start", "--config", f"{cluster}/nodes/{node['name']}/node.toml"]
                with (cluster / f"{node['name']}.log").open("w") as log:
                    processes.append(subprocess.Popen(command, env=environment, stdout=log, stderr=log))
            for node, process in zip(nodes, processes, strict=True):
                wait(process, node["metrics"], cluster / f"{node['name']}.log")
            bed = Bed(release, folder, environment)
            # A node is ready before the control plane has a leader, without which no tenant can be made.
            first = transcript.Case(1, [], ["""as ada && ask /v1/tenants -d '{"name":"corpus"}' | jq .name"""])
            [(answer, messages)] = bed.play("first", [first])
            if answer != ['"corpus"']:
                message = f"the control plane takes no change:\n{messages}"
                raise SystemExit(message)
            yield bed
        finally:
            for process in processes:
                process.kill()
                process.wait()


def clock(release: Path, later_s: int) -> dict[str, str]:
    """Return the variables that give all processes the wall clock of a release."""
    then = datetime.strptime((release / "clock").read_text(), "%Y-%m-%d %H:%M:%S UTC\n").replace(tzinfo=UTC)
    library = subprocess.check_output(["faketime", "-m", "now", "printenv", "LD_PRELOAD"], text=True)
    return {
        "LD_PRELOAD": library.strip(),
        "FAKETIME": f"{round(then.timestamp() + later_s - time.time()):+}",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        "FAKETIME_FORCE_MONOTONIC_FIX": "0",
    }


def wait(process: subprocess.Popen[bytes], metrics: str, log: Path) -> None:
    """Wait until a node is ready."""
    deadline, opener = time.monotonic() + START_S, urllib.request.build_opener(urllib.request.ProxyHandler({}))
    while process.poll() is None and time.monotonic() < deadline:
        try:
            opener.open(f"http://{metrics}/readyz", timeout=START_S).close()
        except OSError:
            time.sleep(0.1)
        else:
            return
    message = f"{log.stem} did not become ready:\n{log.read_text()[-4000:]}"
    raise SystemExit(message)
