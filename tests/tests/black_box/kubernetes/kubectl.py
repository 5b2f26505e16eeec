#!/usr/bin/python3
"""A stand-in for the commands of kubectl that the manual uses. `steps` prepares its image and its network.

It takes containers, users, volumes and the readiness probe from the manifests.
It has no scheduler and no proxy for Services, and does not restart a container that has ended.
"""

# ruff: noqa: ANN001, ANN201, D103, S101, S602, S603, S607
import argparse
import os
import shlex
import shutil
import subprocess
import time
from pathlib import Path

import yaml

STATE = Path("/run/cluster")
IMAGE = STATE / "image"
WORK = Path(os.environ["WORK"])


def sh(line):
    subprocess.run(line, shell=True, check=True)


def applied(kind):
    return [one for one in yaml.safe_load_all((STATE / "applied").read_text()) if one["kind"] == kind]


def stateful_set():
    return applied("StatefulSet")[0]["spec"]


def pods():
    return {path.name: path.read_text() for path in sorted(STATE.glob("pods/*"))}


def volume(pod, name):
    """Return the folder of a volume, which belongs to root and the pod's group."""
    spec = stateful_set()["template"]["spec"]
    claims = {one["metadata"]["name"]: {} for one in stateful_set()["volumeClaimTemplates"]}
    secret = (claims | {one["name"]: one for one in spec["volumes"]})[name].get("secret")
    folder = STATE / "secrets" / secret["secretName"] if secret else WORK / "volumes" / f"{name}-{pod}"
    assert not secret or secret.get("optional") or (folder / "..data").exists()
    sh(f"install -d -m 2775 -g {spec['securityContext']['fsGroup']} {folder}")
    for file in folder.glob("..data/*"):
        os.chown(file, 0, spec["securityContext"]["fsGroup"])
        file.chmod(secret["defaultMode"])
    return folder


def inside(pod, container, command=None):
    """Return the line of shell that runs a container, or a command in it."""
    user = stateful_set()["template"]["spec"]["securityContext"]
    lines = []
    for mount in container["volumeMounts"]:
        target = f"{IMAGE}{mount['mountPath']}"
        Path(target).mkdir(parents=True, exist_ok=True)
        lines.append(f"mount --bind -o {'ro' if mount.get('readOnly') else 'rw'} {volume(pod, mount['name'])} {target}")
    words = shlex.join(command or container.get("command", ["holdfast"]) + container["args"])
    for variable in container.get("env", []):
        assert variable["valueFrom"] == {"fieldRef": {"fieldPath": "metadata.name"}}
        words = words.replace(f"$({variable['name']})", pod)
    if not command:
        lines.append(f"echo $$ >{STATE}/{pod}.{container['name']}")
    ids = f"--reuid {user['runAsUser']} --regid {user['runAsGroup']} --groups {user['fsGroup']}"
    lines.append(f"exec chroot {IMAGE} setpriv {ids} env -i PATH=/usr/local/bin:/usr/bin {words}")
    return shlex.join(["ip", "netns", "exec", pod, "sh", "-ec", "\n".join(lines)])


def execute(pod, name, command):
    spec = stateful_set()["template"]["spec"]
    container = next(one for one in spec["containers"] + spec["initContainers"] if name in {None, one["name"]})
    return f"kill -0 $(cat {STATE}/{pod}.{container['name']}) && {inside(pod, container, command)}"


def publish_names():
    template, lines = stateful_set()["template"], []
    ports = {(port["name"], port.get("protocol")) for port in template["spec"]["containers"][0]["ports"]}
    for service in applied("Service"):
        name, spec = "{name}.{namespace}.svc.cluster.local".format(**service["metadata"]), service["spec"]
        assert spec["selector"].items() <= template["metadata"]["labels"].items(), name
        assert {(port["targetPort"], port.get("protocol")) for port in spec["ports"]} <= ports, name
        lines.append(f"{next(iter(pods().values()))} {name}\n")
        if service["metadata"]["name"] == stateful_set()["serviceName"] and spec.get("publishNotReadyAddresses"):
            lines += [f"{address} {pod}.{name}\n" for pod, address in pods().items()]
    # Running pods must never see an empty file.
    with (IMAGE / "etc/hosts").open("r+") as hosts:
        hosts.write("".join(lines).ljust(2000))


def start(pod):
    # As in Kubernetes, each new pod has a new address.
    number = len(list(WORK.glob("*.log"))) + 2
    address = f"{os.environ['NETWORK']}{number}"
    (STATE / "pods" / pod).write_text(address)
    publish_names()
    sh(f"ip netns add {pod} && ip link add to{number} up master bridge type veth peer name eth0 netns {pod}")
    if ":" not in address:
        sh(f"ip netns exec {pod} sh -c 'echo 1 >/proc/sys/net/ipv6/conf/all/disable_ipv6'")
    sh(f"ip -n {pod} address add dev eth0 {address}{os.environ['PREFIX']}")
    sh(f"ip -n {pod} link set eth0 up && ip -n {pod} link set lo up")
    spec = stateful_set()["template"]["spec"]
    containers = " && ".join(inside(pod, one) for one in spec["initContainers"] + spec["containers"])
    ended = STATE / f"{pod}.ended"
    sh(f"rm -f {ended}; exec >{WORK}/{number}-{pod}.log 2>&1; ({containers}; touch {ended}) &")


def stop(pod):
    sh(f"until [ -e {STATE}/{pod}.ended ]; do ip netns pids {pod} | xargs -r kill; sleep 0.5; done")
    sh(f"ip netns delete {pod}")
    (STATE / "pods" / pod).unlink()


def release_claims():
    """Delete the claims that wait for it, unless a pod still uses them."""
    for mark in WORK.glob("volumes/*.deleted"):
        if not mark.stem.endswith(tuple(pods())):
            shutil.rmtree(mark.with_suffix(""))
            mark.unlink()


def scale(replicas):
    name, first = applied("StatefulSet")[0]["metadata"]["name"], stateful_set()["ordinals"]["start"]
    wanted = {f"{name}-{first + index}" for index in range(replicas)}
    for pod in pods().keys() - wanted:
        stop(pod)
    for pod in sorted(wanted - pods().keys()):
        start(pod)


def await_ready():
    container = stateful_set()["template"]["spec"]["containers"][0]
    probe = container["readinessProbe"]["httpGet"]
    port = next(port["containerPort"] for port in container["ports"] if port["name"] == probe["port"])
    deadline = time.monotonic() + 90
    for pod, address in pods().items():
        url = f"http://{f'[{address}]' if ':' in address else address}:{port}{probe['path']}"
        while subprocess.call(["curl", "-sfm2", "-o/dev/null", url]):
            assert not (STATE / f"{pod}.ended").exists(), f"{pod} has ended"
            assert time.monotonic() < deadline, f"{pod} is not ready"
            time.sleep(0.2)


def create_secret(name, files, literals):
    """Write a Secret as the kubelet mounts it: as links into a hidden folder."""
    folder = STATE / "secrets" / name
    (folder / "..data").mkdir(parents=True)
    values = {Path(file).name: Path(file).read_bytes() for file in files}
    values |= {key: value.encode() for key, value in (one.split("=") for one in literals)}
    for key, value in values.items():
        (folder / "..data" / key).write_bytes(value)
        (folder / key).symlink_to(f"..data/{key}")


parser = argparse.ArgumentParser()
parser.add_argument("words", nargs="+")
for option in ["-n", "-c", "-f", "--wait"]:
    parser.add_argument(option)
for option in ["--from-file", "--from-literal"]:
    parser.add_argument(option, action="append", default=[])
given = parser.parse_intermixed_args()
match [given.n, *given.words]:
    case [None, "create", "namespace", "holdfast"]:
        (STATE / "pods").mkdir()
    case [None, "apply"]:
        (STATE / "applied").write_text("---\n".join(path.read_text() for path in Path(given.f).glob("*.yaml")))
        scale(stateful_set()["replicas"])
    case ["holdfast", "rollout", "status", "statefulset/eu"]:
        await_ready()
    case ["holdfast", "create", "secret", "generic", name]:
        create_secret(name, given.from_file, given.from_literal)
    case ["holdfast", "delete", "secret", name]:
        sh(f"cd {STATE}/secrets/{name} && rm -r ./* ..data")
    case ["holdfast", "delete", "pvc", *names]:
        for name in names:
            (WORK / "volumes" / f"{name}.deleted").touch()
        release_claims()
        assert given.wait == "false" or not any(WORK.glob("volumes/*.deleted")), "this waits for ever"
    case ["holdfast", "delete", "pod", pod]:
        stop(pod)
        release_claims()
        start(pod)
    case ["holdfast", "exec", pod, *command]:
        sh(execute(pod, given.c, command))
    case ["holdfast", "cp", source, target] if ":" in source:
        pod, path = source.split(":")
        sh(f"{execute(pod, given.c, ['cat', path])} >{target}")
    case ["holdfast", "cp", source, target]:
        pod, path = target.split(":")
        sh(f"{execute(pod, given.c, ['tee', path])} <{source} >/dev/null")
    case _:
        parser.error("the stand-in does not know this command")
