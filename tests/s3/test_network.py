"""Addresses, logs, refusals, and nodes that stop or fail."""
# ruff: noqa: ANN001, ANN201, D103, INP001, PLR2004, S101

import time
from pathlib import Path

import pytest
from bed import MIB, UPSTREAMS, ask, begin, client, holdfast, sh, sound

# More than all buffers on the way hold.
LONG = sound(48 * MIB)
proxied = pytest.mark.parametrize("route", ["nginx", "haproxy"])


@pytest.fixture
def restart(bed, bucket):  # noqa: ARG001
    """Start anew after the test, before its bucket is checked."""
    yield
    sh("nft flush chain nodes cut")
    bed.stop()
    bed.start()


@pytest.mark.quick("nginx", "haproxy")
def test_network_limits_and_audit_use_client_address(bucket):
    bucket.put("a.wav", b"sound")
    account = holdfast("service-accounts create acme-$B --role reader --table acme/$B --network 127.0.0.0/30")
    key = holdfast(f"s3-credentials --token {account['secret']}")
    s3 = client(bucket.endpoint, aws_access_key_id=key["access_key_id"], aws_secret_access_key=key["secret_access_key"])
    link = s3.generate_presigned_url("get_object", bucket.at("a.wav"))
    assert ask("GET", link, source="127.0.0.2") == (200, b"sound")
    assert ask("GET", link, source="127.0.0.9", headers={"X-Forwarded-For": "127.0.0.2"})[0] == 403
    assert [listen["address"] for listen in bucket.listens("a.wav")] == ["127.0.0.2"]


@pytest.mark.parametrize("route", ["direct", "haproxy"])
def test_host_in_foreign_domain_is_refused(bucket):
    link = client("https://s3.other.example", "virtual").generate_presigned_url("put_object", bucket.at("voicemail/a"))
    _, _, host, path = link.split("/", 3)
    assert ask("PUT", f"{bucket.endpoint}/{path}", b"sound", {"Host": host})[0] == 400
    bucket.holds({})


@proxied
def test_proxy_log_contains_request_id(bed, bucket, route):
    request = bucket.s3.put_object(**bucket.at("a.wav"))["ResponseMetadata"]["RequestId"]
    bucket.s3.head_object(**bucket.at("a.wav"))
    assert request in (bed.folder / f"{route}.log").read_text()


def test_refused_upload_returns_error_without_blocking_others(bucket):
    Path("a.wav").write_bytes(LONG)
    altered = bucket.link("a.wav", "put_object").replace("a.wav", "b.wav")
    for _ in range(20):
        assert "SignatureDoesNotMatch" in sh('curl -sS -T a.wav "$1"', altered)
    bucket.s3.put_object(**bucket.at("a.wav"), Body=LONG)
    bucket.holds({"a.wav": LONG})


@proxied
@pytest.mark.parametrize(("upstream", "fault"), [(UPSTREAMS[0], "reject with tcp reset"), (UPSTREAMS[1], "drop")])
@pytest.mark.usefixtures("restart")
def test_proxy_fails_over_from_unreachable_node(bed, bucket, upstream, fault):
    # New proxies, which have no connections to reuse.
    bed.stop()
    bed.start()
    sh(f"nft add rule nodes cut ip daddr {upstream} tcp flags syn counter {fault}")
    meant = {f"{number}.wav": sound(MIB + number) for number in range(6)}
    uploads = [begin("PUT", bucket.link(k, "put_object"), None, {"Content-Length": len(v)}) for k, v in meant.items()]
    for upload, body in zip(uploads, meant.values(), strict=True):
        upload.send(body)
        assert upload.getresponse().status == 200
    assert "packets 0" not in sh("nft list chain nodes cut")
    bucket.holds(meant)


@pytest.mark.usefixtures("restart")
def test_graceful_shutdown_lets_transfers_finish(bed, bucket):
    bucket.put("down.wav", LONG)
    upload = begin("PUT", bucket.link("up.wav", "put_object"), LONG[: 24 * MIB], {"Content-Length": len(LONG)})
    download, got = begin("GET", bucket.link("down.wav")).getresponse(), b""
    bed.node.terminate()
    for start in range(24 * MIB, len(LONG), 2 * MIB):
        time.sleep(1)
        upload.send(LONG[start : start + 2 * MIB])
        got += download.read(MIB)
    assert upload.getresponse().status == 200
    assert hash(got + download.read()) == hash(LONG)
    assert bed.node.wait(20) == 0
    bed.start_node()
    bucket.holds({"down.wav": LONG, "up.wav": LONG})
