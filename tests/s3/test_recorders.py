"""The recipes of `docs/operate/recorders.md`, with the requests that the recorders' sources build."""
# ruff: noqa: ANN001, ANN201, D103, INP001, S101

import hashlib
import hmac
import os
import re
import time
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest
from bed import MIB, ROOT, holdfast, replaced, sh, sound

CALL = sound(11 * MIB)


@pytest.fixture
def recipe(bucket):
    """Return the blocks of the page in a language, with this bucket and the key of a recorder."""
    account = holdfast("service-accounts create acme-$B --role agent --table acme/$B")
    key = holdfast(f"s3-credentials --token {account['secret']}")
    local = {
        "holdfast recordings": "holdfast RECORDINGS",
        "recordings": bucket.name,
        "RECORDINGS": "recordings",
        "s3.example.com": bucket.endpoint.removeprefix("https://"),
        "/etc/ssl/holdfast/ca.pem": os.environ["AWS_CA_BUNDLE"],
        "ACCESS_KEY_ID": key["access_key_id"],
        "SECRET_ACCESS_KEY": key["secret_access_key"],
    }
    page = replaced((ROOT / "docs/operate/recorders.md").read_text(), local)
    Path("call.wav").write_bytes(CALL)
    return lambda language: re.findall(f"```{language}\n(.*?)```", page, re.DOTALL)


def signed_by_freeswitch(profile, method, url):
    """Sign as aws.c of mod_http_cache does: for a week, with keys of any length, and without encoding anything."""
    _, _, host, name = url.split("/", 3)
    assert host == profile.find(".//domain").get("name")
    assert host.endswith("." + profile.findtext(".//base-domain"))
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    scope = [now[:8], profile.findtext(".//region"), "s3", "aws4_request"]
    credential = "%2F".join([profile.findtext(".//access-key-id"), *scope])
    query = f"X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential={credential}&X-Amz-Date={now}"
    query += "&X-Amz-Expires=604800&X-Amz-SignedHeaders=host"
    request = hashlib.sha256(f"{method}\n/{name}\n{query}\nhost:{host}\n\nhost\nUNSIGNED-PAYLOAD".encode())
    key = b"AWS4" + profile.findtext(".//secret-access-key").encode()
    for text in [*scope, f"AWS4-HMAC-SHA256\n{now}\n{'/'.join(scope)}\n{request.hexdigest()}"]:
        key = hmac.digest(key, text.encode(), "sha256")
    return f"{url}?{query}&X-Amz-Signature={key.hex()}"


@pytest.mark.quick("direct")
def test_freeswitch_recipe_uploads_and_downloads(bucket, recipe):
    profile, action = map(ET.fromstring, recipe("xml"))
    url = replaced(action.get("data"), {"http_cache://": "", "${uuid}": "voicemail/%2B4144"})
    curl = f'curl -sSL --fail-with-body --cacert {profile.find(".//param").get("value")} "$1"'
    sh(f"{curl} -T call.wav -H 'Content-Type: audio/x-wave'", signed_by_freeswitch(profile, "PUT", url))
    sh(f"{curl} | cmp call.wav", signed_by_freeswitch(profile, "GET", url))
    bucket.holds({"voicemail/+4144.wav": CALL})


@pytest.mark.conda
@pytest.mark.parametrize("subject", ["c-9", ""])
def test_asterisk_recipe_uploads_recording(bucket, recipe, subject):
    Path("config").write_text(recipe("ini")[0])
    command = re.search(r"MixMonitor\(.*?,.*?,(.*)\)", recipe("asterisk")[0])[1]
    command = replaced(command, {"${CALL}": "call.wav", "${SUBJECT}": subject, "~asterisk/.aws": "."})
    sh('env -i PATH="$PATH" HOME="$HOME" AWS_EC2_METADATA_DISABLED=true sh -c "$1"; [ ! -e call.wav ]', command)
    bucket.holds({"call.wav": CALL})
    assert bucket.metadata("call.wav").get("subject", "") == subject


@pytest.mark.conda
@pytest.mark.quick("haproxy")
def test_jambonz_recipe_uploads_and_downloads(bucket, recipe):
    sh('node "$SDK" jambonz "$1" 2027/01/02/sid.wav call.wav; cmp call.wav back.wav', recipe("json")[0])
    bucket.holds({"jambonz-sample.text": b"Hello", "2027/01/02/sid.wav": CALL})
    assert bucket.metadata("2027/01/02/sid.wav")["from"] == "+41445550100"


@pytest.mark.conda
def test_jambonz_uploader_stores_empty_metadata(bucket):
    """It uses Amazon's client in C, as the command line can, and sends what it does not know as empty metadata."""
    Path("call.wav").write_bytes(CALL)
    sh("""aws configure set s3.preferred_transfer_client crt; aws configure set s3.addressing_style virtual
        aws s3 cp call.wav s3://$B --content-type binary/octet-stream --metadata From=+4144,Originating-Sip-Id=""")
    bucket.holds({"call.wav": CALL})
    assert bucket.metadata("call.wav") == {"from": "+4144", "originating-sip-id": ""}


@pytest.mark.quick("direct")
def test_subject_can_be_added_after_upload(bucket, recipe):
    bucket.put("call.wav", b"sound", Metadata={"from": "+4144"})
    before = holdfast("recordings show acme/$B call.wav")
    holdfast(recipe("sh")[1].strip().removeprefix("holdfast "))
    assert holdfast("recordings show acme/$B call.wav") == before | {"metadata": {"from": "+4144", "subject": "c-9"}}
