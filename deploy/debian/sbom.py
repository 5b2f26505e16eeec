"""Writes the CycloneDX SBOM of the package: sbom.py VERSION PACKAGE_LOCK, with `cargo metadata` on standard input.

It has no time and no serial number, so the same commit gives the same bytes.
"""

import json
import sys
from pathlib import Path
from typing import Any
from urllib.parse import quote

PROGRAMS = {"holdfast", "holdfast-search"}
Json = dict[str, Any]


def component(ecosystem: str, name: str, version: str, licence: str | None) -> Json:
    """Return a library, identified by its package URL."""
    purl = f"pkg:{ecosystem}/{quote(name)}@{quote(version)}"
    described: Json = {"type": "library", "bom-ref": purl, "name": name, "version": version, "purl": purl}
    if licence:
        # Older crates separate alternatives with a slash.
        described["licenses"] = [{"expression": " OR ".join(part.strip() for part in licence.split("/"))}]
    return described


def crates(metadata: Json) -> list[Json]:
    """Return the foreign crates that the programs link: none that only tests or build scripts use."""
    packages = {package["id"]: package for package in metadata["packages"]}
    nodes = {node["id"]: node for node in metadata["resolve"]["nodes"]}
    waiting = [
        key
        for key in metadata["workspace_members"]
        if any("bin" in target["kind"] and target["name"] in PROGRAMS for target in packages[key]["targets"])
    ]
    if len(waiting) != len(PROGRAMS):
        sys.exit("the metadata lacks a program: run `cargo metadata` at the root of the repository")
    reached = set(waiting)
    while waiting:
        for dependency in nodes[waiting.pop()]["deps"]:
            if dependency["pkg"] not in reached and any(use["kind"] is None for use in dependency["dep_kinds"]):
                reached.add(dependency["pkg"])
                waiting.append(dependency["pkg"])
    foreign = [packages[key] for key in reached.difference(metadata["workspace_members"])]
    return [component("cargo", package["name"], package["version"], package["license"]) for package in foreign]


def console(lock: Json) -> list[Json]:
    """Return the packages that are bundled into the console."""
    return [
        component("npm", path.rpartition("node_modules/")[2], package["version"], package.get("license"))
        for path, package in lock["packages"].items()
        if path and not package.get("dev")
    ]


def main() -> None:
    """Write the SBOM to standard output."""
    version, lock = sys.argv[1:]
    found = crates(json.load(sys.stdin)) + console(json.loads(Path(lock).read_bytes()))
    components = {one["purl"]: one for one in found}
    sbom = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {"component": {"type": "application", "name": "holdfast", "version": version}},
        "components": [components[purl] for purl in sorted(components)],
    }
    sys.stdout.write(json.dumps(sbom, indent=2) + "\n")


if __name__ == "__main__":
    main()
