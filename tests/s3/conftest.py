"""Gives each test a bucket and a home with the clients' settings, and runs it directly and behind each proxy."""
# ruff: noqa: ANN001, ANN201, ANN202, D103, E402, INP001, S101

import itertools
import os
import signal
from pathlib import Path

import pytest

pytest.register_assert_rewrite("bed")
from bed import NODE, ROUTES, Bed, Bucket, client, sh

NUMBERS = itertools.count()


def pytest_addoption(parser):
    parser.addoption("--quick", action="store_true", help="only the tests that are marked so, each on one route")


def pytest_configure(config):
    config.addinivalue_line("markers", "quick(*ids): the cases that --quick runs")
    config.addinivalue_line("markers", "conda: needs a program of conda-forge")
    # The first process of a namespace would ignore it.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    # None of the machine's settings for S3 or for proxies.
    for name in os.environ.keys() - {"PATH", "NODE_PATH", "CHROMIUM", "HOLDFAST_BINARY", "TMPDIR"}:
        del os.environ[name]
    os.environ.update(AWS_EC2_METADATA_DISABLED="true", LANG="C.UTF-8", PATH=os.environ["PATH"] + ":/usr/sbin")


def pytest_collection_modifyitems(config, items):
    if config.option.quick:
        quick = [item for item in items if any(item.callspec.id in mark.args for mark in item.iter_markers("quick"))]
        config.hook.pytest_deselected(items=[item for item in items if item not in quick])
        items[:] = quick


@pytest.fixture(scope="session")
def bed(tmp_path_factory):
    folder = tmp_path_factory.mktemp("bed")
    os.environ["HOME"] = str(folder)
    bed = Bed(folder)
    # A request for `voicemail/…` that is misread ends up here.
    client(NODE).create_bucket(Bucket="voicemail")
    yield bed
    bed.stop()
    sh('umount "$1/spool"', folder)


@pytest.fixture(params=ROUTES)
def route(request):
    return request.param


@pytest.fixture
def bucket(bed, route):
    bucket = Bucket(bed, f"calls-{next(NUMBERS)}", ROUTES[route])
    host, ca = bucket.endpoint.removeprefix("https://"), os.environ["AWS_CA_BUNDLE"]
    home = bed.folder / bucket.name
    home.mkdir()
    os.chdir(home)
    Path(".s3cfg").write_text(f"[default]\nhost_base = {host}\nhost_bucket = %(bucket)s.{host}\nca_certs_file = {ca}\n")
    os.environ.update(
        HOME=str(home),
        B=bucket.name,
        AWS_ENDPOINT_URL=bucket.endpoint,
        MC_HOST_h=os.path.expandvars(f"https://$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY@{host}"),
        SSL_CERT_FILE=ca,
        NODE_EXTRA_CA_CERTS=ca,
        SDK=str(Path(__file__).with_name("sdk.mjs")),
        RCLONE_S3_PROVIDER="Other",
        RCLONE_S3_ENV_AUTH="true",
        RCLONE_S3_ENDPOINT=bucket.endpoint,
    )

    def others():
        names = [one["Name"] for one in bucket.witness.list_buckets()["Buckets"]]
        return names, bucket.witness.list_objects(Bucket="voicemail").get("Contents")

    before = others()
    yield bucket
    assert others() == before
    for proxy in ["nginx", "haproxy"]:
        lines = (bed.folder / f"{proxy}.log").read_text().splitlines()
        assert not [line for line in lines if ".wav" in line or "Signature" in line]
    sh('rm -rf "$1"/*', home)
