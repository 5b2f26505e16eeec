#!/usr/bin/env python3
# ruff: noqa: T201, S314, S603
"""Run the tests of ceph/s3-tests that apply to Holdfast, and fail unless exactly the listed exceptions fail.

The interpreter needs the packages in the checkout's requirements.txt. The environment has the AWS_* variables that
`holdfast dev` prints, whose account has the roles `agent`, `bucket-admin` and `custodian`.
"""

import argparse
import ast
import configparser
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path
from urllib.parse import urlsplit
from xml.etree import ElementTree as ET

TESTS = "s3tests/functional/test_s3.py"

# A test does not apply if Amazon S3 fails it, or if it needs a feature that Holdfast answers with NotImplemented.
# Nor does one that needs the days of lifecycle rules to last seconds.
MARKERS = re.compile(r"fails_on_aws|encryption|sse_s3|logging|policy|transition|cloud_|ownership|iam_")
NAMES = re.compile(r"acl|anon|cors|policy|public|logging|encrypt|sse_|lifecycle.*(_date|_tags)")
CALLS = re.compile(r"_acl$|_policy$|_cors$|put_bucket_tagging$|unauthenticated_client$|lc_debug_interval$")
# These apply all the same: they are about the policy of a form, or about a bucket that stays private.
PRIVATE = re.compile(r"^test_post_object.*policy|_acl_default$|_private_to_private$|^test_get_bucket_policy_status$")

EXCEPTIONS = {
    "test_bucket_create_exists_nonowner": "each tenant has its own names of buckets",
    "test_get_object_torrent": "torrents are not implemented",
    "test_lifecycle_get": "a rule's Prefix is returned inside Filter",
    "test_lifecycle_get_no_id": "a rule's Prefix is returned inside Filter",
    "test_list_buckets_paginated": "expects no bucket at its start, and `holdfast dev` creates one",
    "test_multipart_resend_first_finishes_last": "a completion that lists a part number twice gets InvalidPartOrder",
    "test_object_copy_not_owned_bucket": "another tenant's bucket gets 404 like a missing one, not 403",
    "test_object_read_unreadable": "a name may have control characters, so a missing one gets 404, not 400",
    "test_object_set_get_unicode_metadata": "metadata that is not ASCII is returned as in RFC 2047, not in Latin-1",
    "test_post_object_invalid_date_format": "the expiration of a policy may have a space in place of the T",
    "test_post_object_upload_checksum": "the policy of a form must cover its checksum, like any other field",
}


def calls(name: str, functions: dict[str, ast.FunctionDef], found: set[str]) -> set[str]:
    """Add the names of everything that a function calls, also through other functions of its file."""
    for node in ast.walk(functions[name]):
        if isinstance(node, ast.Call):
            callee = ast.unparse(node.func).rpartition(".")[2]
            if callee not in found:
                found.add(callee)
                if callee in functions:
                    calls(callee, functions, found)
    return found


def select(checkout: Path) -> list[str]:
    """Return the names of the tests that apply."""
    module = ast.parse((checkout / TESTS).read_text(encoding="utf-8"))
    functions = {node.name: node for node in module.body if isinstance(node, ast.FunctionDef)}
    return [
        name
        for name, function in functions.items()
        if name.startswith("test_")
        and not any(MARKERS.search(ast.unparse(marker)) for marker in function.decorator_list)
        and not ("post_object" in name and "public-read-write" in ast.unparse(function))
        and (PRIVATE.search(name) or not (NAMES.search(name) or any(map(CALLS.search, calls(name, functions, set())))))
    ]


def write_configuration(path: Path) -> None:
    """Write the suite's settings. All of its users are the one account of the environment."""
    endpoint = urlsplit(os.environ["AWS_ENDPOINT_URL"])
    user = {
        "access_key": os.environ["AWS_ACCESS_KEY_ID"],
        "secret_key": os.environ["AWS_SECRET_ACCESS_KEY"],
        "api_name": os.environ["AWS_DEFAULT_REGION"],
        # The tenant owns the buckets.
        **dict.fromkeys(["display_name", "user_id"], "acme"),
        **dict.fromkeys(["email", "tenant"], "unused"),
    }
    settings = configparser.RawConfigParser()
    # The suite cannot be given a certificate authority.
    server = {"host": str(endpoint.hostname), "port": str(endpoint.port or 443), "is_secure": "yes", "ssl_verify": "no"}
    users = dict.fromkeys(["s3 main", "s3 alt", "s3 tenant", "iam", "iam root", "iam alt root"], user)
    settings.read_dict({"DEFAULT": server, "fixtures": {"bucket prefix": "test-{random}-"}, **users})
    with path.open("w", encoding="utf-8") as file:
        settings.write(file)


def run(checkout: Path, names: list[str]) -> set[str]:
    """Run tests, and return those that have passed."""
    with tempfile.TemporaryDirectory() as folder:
        settings, report = Path(folder, "s3tests.conf"), Path(folder, "report.xml")
        write_configuration(settings)
        environment = os.environ | {"S3TEST_CONF": str(settings), "AWS_EC2_METADATA_DISABLED": "true"}
        environment |= {"PYTHONPATH": str(Path(__file__).resolve().parent), "PYTEST_PLUGINS": "sign_forms"}
        command = [sys.executable, "-m", "pytest", "-q", "--tb=short", "--disable-warnings", f"--junitxml={report}"]
        subprocess.run([*command, *(f"{TESTS}::{name}" for name in names)], cwd=checkout, env=environment, check=False)
        cases = list(ET.parse(report).iter("testcase"))
    bad = [case for case in cases if any(child.tag in {"failure", "error", "skipped"} for child in case)]
    seen, failed = ({case.attrib["name"].partition("[")[0] for case in some} for some in (cases, bad))
    return seen - failed


def main() -> int:
    """Print the tests whose outcome is not the expected one."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("checkout", type=Path, help="a checkout of ceph/s3-tests")
    parser.add_argument("--only", default="", metavar="REGEX", help="run only the tests whose names match")
    parser.add_argument("--list", action="store_true", help="print the names of the tests instead")
    arguments = parser.parse_args()
    names = [name for name in select(arguments.checkout) if re.search(arguments.only, name)]
    if not names:
        parser.error("no test matches")
    if arguments.list:
        print("\n".join(names))
        return 0
    passed = run(arguments.checkout, names)
    surprises = [name for name in names if (name in passed) == (name in EXCEPTIONS)]
    for name in surprises:
        print(f"{name}: {'passes, and is no exception any more' if name in passed else 'fails'}")
    print(f"{len(passed)} of {len(names)} pass; {len(EXCEPTIONS.keys() & set(names))} are listed as exceptions")
    return 1 if surprises else 0


if __name__ == "__main__":
    sys.exit(main())
