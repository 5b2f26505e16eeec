"""boto3 with the bucket in the host's name. `tests/tests/black_box/recordings/sdk.py` has the plain operations."""
# ruff: noqa: ANN001, ANN003, ANN201, ANN202, D103, INP001, PLR2004, S101

import base64
import io
from pathlib import Path

import boto3
import pytest
from bed import ALLOWED, AWKWARD, MIB, ask, minutes_ago, sh, sound
from botocore.exceptions import ClientError


def refused(code):
    return pytest.raises(ClientError, match=rf"\({code}\)")


def submit(form, body, **changes):
    """Return the response's body, followed by its status."""
    Path("call.wav").write_bytes(body)
    fields = [word for field in (form["fields"] | changes).items() for word in ["--form-string", "=".join(field)]]
    return sh('curl -sS -w "%{http_code}" "$@" -F file=@call.wav', form["url"], *fields)


@pytest.mark.quick("direct", "nginx", "haproxy")
def test_names_and_metadata_arrive_as_they_were_signed(bucket):
    names = [AWKWARD, "voicemail/1.wav", "inbound/", "a//b", "/a", "a/../b", "a/./b", "a\\b ", "ü" * 512, bucket.name]
    metadata = {"call_id": "7", "sip.from": "a  b", "note": "x" * 7000}
    for s3 in [bucket.s3, boto3.client("s3")]:
        for name in names:
            s3.put_object(**bucket.at(name), Body=name.encode(), Metadata=metadata)
            assert s3.head_object(**bucket.at(name))["Metadata"] == metadata
        bucket.holds({name: name.encode() for name in names})
        for one in s3.list_objects_v2(Bucket=bucket.name)["Contents"]:
            s3.delete_object(**bucket.at(one["Key"]))
        bucket.holds({})


@pytest.mark.quick("haproxy")
def test_tags_follow_uploads_and_copies(bucket):
    s3, source = bucket.s3, bucket.at(AWKWARD)
    s3.upload_fileobj(io.BytesIO(sound(9 * MIB)), bucket.name, AWKWARD, {"Tagging": "to=%2B41+44&ort=Z%C3%BCrich&a="})
    assert s3.get_object(**source, Range="bytes=0-0")["TagCount"] == 3
    s3.copy_object(**bucket.at("same"), CopySource=source)
    s3.copy_object(**bucket.at("other"), CopySource=source, TaggingDirective="REPLACE", Tagging="b=1")
    s3.delete_object_tagging(**source)
    meant = [{}, {"to": "+41 44", "ort": "Zürich", "a": ""}, {"b": "1"}]
    assert [bucket.tags(name) for name in [AWKWARD, "same", "other"]] == meant


@pytest.mark.quick("direct")
def test_a_lifecycle_rule_is_kept_whole_or_refused(bucket):
    def put(**changes):
        rule = {"Status": "Enabled", "Filter": {}, "Expiration": {"Days": 30}} | changes
        bucket.s3.put_bucket_lifecycle_configuration(Bucket=bucket.name, LifecycleConfiguration={"Rules": [rule]})

    for changes in [
        {"Filter": {"Tag": {"Key": "a", "Value": "b"}}},
        {"Filter": {"ObjectSizeLessThan": 100}},
        {"Expiration": {"Date": "2040-01-01"}},
        {"Transitions": [{"Days": 1, "StorageClass": "GLACIER"}]},
    ]:
        with refused("NotImplemented"):
            put(**changes)
    with refused("NoSuchLifecycleConfiguration"):
        bucket.s3.get_bucket_lifecycle_configuration(Bucket=bucket.name)
    put(Filter={"Prefix": "tmp/"}, NoncurrentVersionExpiration={"NoncurrentDays": 1})
    [rule] = bucket.s3.get_bucket_lifecycle_configuration(Bucket=bucket.name)["Rules"]
    assert (rule["Expiration"], rule["NoncurrentVersionExpiration"]) == ({"Days": 30}, {"NoncurrentDays": 1})
    for name, expires in [("tmp/a.wav", True), ("a.wav", False)]:
        assert ("Expiration" in bucket.s3.put_object(**bucket.at(name))) == expires


@pytest.mark.quick("direct")
def test_a_bucket_is_private_and_stays_so(bucket):
    def call(operation, **more):
        return getattr(bucket.s3, operation)(Bucket=bucket.name, **more)

    bucket.put("a.wav", b"sound")
    for subject, code in [
        ("policy", "NoSuchBucketPolicy"),
        ("tagging", "NoSuchTagSet"),
        ("replication", "ReplicationConfigurationNotFoundError"),
        ("website", "NoSuchWebsiteConfiguration"),
    ]:
        with refused(code):
            call(f"get_bucket_{subject}")
    for subject, more in [("bucket", {}), ("object", {"Key": "a.wav"})]:
        call(f"put_{subject}_acl", ACL="private", **more)
        with pytest.raises(ClientError):
            call(f"put_{subject}_acl", ACL="public-read", **more)
        assert [grant["Permission"] for grant in call(f"get_{subject}_acl", **more)["Grants"]] == ["FULL_CONTROL"]
    with pytest.raises(ClientError):
        call("put_bucket_cors", CORSConfiguration={"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": ["*"]}]})
    assert [rule["AllowedOrigins"] for rule in call("get_bucket_cors")["CORSRules"]] == [[ALLOWED]]
    assert call("get_bucket_policy_status")["PolicyStatus"] == {"IsPublic": False}
    assert [*call("get_public_access_block")["PublicAccessBlockConfiguration"].values()] == [True] * 4
    assert "AES256" in str(call("get_bucket_encryption"))
    assert call("get_bucket_request_payment")["Payer"] == "BucketOwner"
    assert [*call("get_bucket_logging")] == [*call("get_bucket_notification_configuration")] == ["ResponseMetadata"]
    bucket.holds({"a.wav": b"sound"})


@pytest.mark.quick("nginx")
def test_a_link_may_have_a_parameter_of_the_application(bucket):
    bucket.s3.meta.events.register("before-sign", lambda request, **_: request.params.update(agent="1001"))
    assert ask("PUT", bucket.link(AWKWARD, "put_object"), b"sound")[0] == 200
    assert ask("GET", bucket.link(AWKWARD)) == (200, b"sound")
    assert ask("GET", bucket.link(AWKWARD).replace("agent=1001", "agent=1002"))[0] == 403


@pytest.mark.quick("nginx")
def test_forms_upload(bucket):
    long, fields = sound(40_000_000), {"x-amz-meta-subject": "c-9", "success_action_status": "201"}
    form = bucket.s3.generate_presigned_post(bucket.name, "in/${filename}", fields, [{k: v} for k, v in fields.items()])
    assert "<Key>in/call.wav</Key>" in submit(form, long)
    assert submit(boto3.client("s3").generate_presigned_post(bucket.name, AWKWARD), b"\r\n--\r\n") == "204"
    bucket.holds({"in/call.wav": long, AWKWARD: b"\r\n--\r\n"})
    assert bucket.metadata("in/call.wav") == {"subject": "c-9"}


@pytest.mark.quick("direct")
def test_a_form_does_only_what_was_signed(bucket):
    def sign():
        return bucket.s3.generate_presigned_post(bucket.name, "a.wav", {}, [["content-length-range", 2, 1000]], 60)

    form = sign()
    with minutes_ago(2):
        expired = sign()
    wider = base64.b64encode(base64.b64decode(form["fields"]["policy"]).replace(b"1000", b"9000")).decode()
    assert submit(form, sound(1000)) == "204"
    assert "AccessDenied" in submit(expired, b"bad")
    assert "AccessDenied" in submit(form, b"bad", key="b.wav")
    assert "AccessDenied" in submit(form, b"bad", **{"x-amz-meta-subject": "c-1"})
    assert "AccessDenied" in submit(form | {"url": f"{bucket.endpoint}/voicemail"}, b"bad")
    assert "SignatureDoesNotMatch" in submit(form, b"bad", policy=wider)
    assert "EntityTooSmall" in submit(form, b"b")
    for size in [1001, 40_000_000]:
        assert "EntityTooLarge" in submit(form, sound(size))
    bucket.holds({"a.wav": sound(1000)})
