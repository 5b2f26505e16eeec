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


def submit(form, body, options="", **changes):
    """Return the response's body, followed by its status."""
    Path("call.wav").write_bytes(body)
    fields = [word for field in (form["fields"] | changes).items() for word in ["--form-string", "=".join(field)]]
    return sh('curl -sS -w "%{http_code}" "$@" -F file=@call.wav ' + options, form["url"], *fields)


@pytest.mark.quick("direct", "nginx", "haproxy")
def test_unusual_names_and_metadata_round_trip(bucket):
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
def test_lifecycle_rule_is_stored_completely_or_refused(bucket):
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
def test_bucket_cannot_be_made_public(bucket):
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
def test_presigned_url_allows_signed_custom_parameter(bucket):
    bucket.s3.meta.events.register("before-sign", lambda request, **_: request.params.update(agent="1001"))
    assert ask("PUT", bucket.link(AWKWARD, "put_object"), b"sound")[0] == 200
    assert ask("GET", bucket.link(AWKWARD)) == (200, b"sound")
    assert ask("GET", bucket.link(AWKWARD).replace("agent=1001", "agent=1002"))[0] == 403


@pytest.mark.quick("nginx")
def test_presigned_post_uploads_object(bucket):
    long, fields = sound(40_000_000), {"x-amz-meta-subject": "c-9", "success_action_status": "201"}
    form = bucket.s3.generate_presigned_post(bucket.name, "in/${filename}", fields, [{k: v} for k, v in fields.items()])
    assert "<Key>in/call.wav</Key>" in submit(form, long)
    assert submit(boto3.client("s3").generate_presigned_post(bucket.name, AWKWARD), b"\r\n--\r\n") == "204"
    bucket.holds({"in/call.wav": long, AWKWARD: b"\r\n--\r\n"})
    assert bucket.metadata("in/call.wav") == {"subject": "c-9"}


@pytest.mark.quick("direct")
def test_presigned_post_enforces_signed_policy(bucket):
    def sign():
        return bucket.s3.generate_presigned_post(bucket.name, "a.wav", {}, [["content-length-range", 2, 1000]], 60)

    form = sign()
    with minutes_ago(2):
        expired = sign()
    wider = base64.b64encode(base64.b64decode(form["fields"]["policy"]).replace(b"1000", b"9000")).decode()
    assert submit(form, sound(1000), "-F submit=Send") == "204"
    assert "AccessDenied" in submit(expired, b"bad")
    assert "AccessDenied" in submit(form, b"bad", key="b.wav")
    assert "AccessDenied" in submit(form, b"bad", **{"x-amz-meta-subject": "c-1"})
    assert "AccessDenied" in submit(form | {"url": f"{bucket.endpoint}/voicemail"}, b"bad")
    assert "SignatureDoesNotMatch" in submit(form, b"bad", policy=wider)
    for options, code in [
        ("-H 'Content-Range: bytes 3-5/6'", "NotImplemented"),
        ("-H 'If-None-Match: *'", "NotImplemented"),
        ("-H 'x-amz-meta-subject: c-1'", "NotImplemented"),
        ("-F x-amz-meta-subject=c-1", "MalformedPOSTRequest"),
        ("-F file=@call.wav", "MalformedPOSTRequest"),
    ]:
        assert code in submit(form, b"bad", options)
    for fields, code in [
        ({"x-amz-copy-source": "voicemail/a.wav"}, "NotImplemented"),
        ({"x-amz-content-sha256": "0" * 64}, "BadDigest"),
    ]:
        assert code in submit(bucket.s3.generate_presigned_post(bucket.name, "a.wav", fields, [dict(fields)]), b"")
    Path("empty").touch()
    unchosen = [word for field in form["fields"].items() for word in ["--form-string", "=".join(field)]]
    assert "no file was chosen" in sh('curl -sS "$@" -F "file=@empty;filename="', form["url"], *unchosen)
    assert "EntityTooSmall" in submit(form, b"b")
    for size in [1001, 40_000_000]:
        assert "EntityTooLarge" in submit(form, sound(size))
    bucket.holds({"a.wav": sound(1000)})


@pytest.mark.quick("direct", "nginx", "haproxy")
def test_partial_put_does_not_overwrite_recording(bucket):
    bucket.put("a.wav", sound(3000))
    Path("a.wav").write_bytes(sound(3000))
    curl, link = 'curl -sS -o /dev/null -w "%{http_code}" "$1"', bucket.link("a.wav", "put_object")
    assert [sh(f"{curl} {options}", link) for options in ["-C 2500 -T a.wav", "-X PUT"]] == ["501", "411"]
    bucket.holds({"a.wav": sound(3000)})


@pytest.mark.quick("direct")
def test_conditional_requests_follow_http_semantics(bucket):
    s3, call = bucket.s3, bucket.at("a.wav")
    etag, head = s3.put_object(**call, Body=b"sound")["ETag"], s3.head_object(**call)
    assert s3.list_objects_v2(Bucket=bucket.name)["Contents"][0]["LastModified"] == head["LastModified"]
    for name, value, status in [
        ("If-Match", f'"other", {etag}', 200),
        ("If-Match", f"W/{etag}", 412),
        ("If-None-Match", f'"other", W/{etag}', 304),
        ("If-Modified-Since", "0", 200),
        ("If-Modified-Since", head["LastModified"].ctime(), 304),
        ("If-Unmodified-Since", "Sunday, 06-Nov-94 08:49:37 GMT", 412),
    ]:
        assert ask("GET", bucket.link("a.wav"), headers={name: value})[0] == status
    with refused("PreconditionFailed"):
        s3.put_object(**call, IfNoneMatch=f'"other", {etag}')
    with refused("PreconditionFailed"):
        s3.copy_object(**bucket.at("b.wav"), CopySource=call, CopySourceIfNoneMatch=f'"other", {etag}')
    assert ask("POST", bucket.link("a.wav", "create_multipart_upload"), headers={"If-None-Match": "*"})[0] == 412
    s3.meta.events.register("before-sign", lambda request, **_: request.headers.add_header("If-Modified-Since", "0"))
    assert s3.get_object(**call)["Body"].read() == b"sound"
    s3.put_object(**call, Body=b"later", IfMatch=f'"other", {etag}')
    bucket.holds({"a.wav": b"later"})


@pytest.mark.quick("direct")
def test_headers_that_would_be_ignored_are_refused(bucket):
    s3, copy = bucket.s3, bucket.at("b.wav")
    bucket.put("a.wav", b"sound", Metadata={"subject": "c-1"})
    for more in [{"Metadata": {"subject": "c-9"}}, {"Tagging": "queue=sales"}, {"CacheControl": "no-store"}]:
        with refused("InvalidRequest"):
            s3.copy_object(**copy, CopySource=bucket.at("a.wav"), **more)
    with refused("InvalidArgument"):
        s3.put_object(**bucket.at("a.wav"), Body=b"other", IfMatch="")
    s3.copy_object(**copy, CopySource=bucket.at("a.wav"), Metadata={"subject": "c-1"})
    upload = copy | {"UploadId": s3.create_multipart_upload(**copy)["UploadId"]}
    parts = [{"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"later")["ETag"]}]
    s3.meta.events.register("before-sign", lambda request, **_: request.headers.add_header("x-amz-meta-subject", "c-9"))
    with refused("InvalidRequest"):
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
    s3.abort_multipart_upload(**upload)
    bucket.holds({"a.wav": b"sound", "b.wav": b"sound"})


@pytest.mark.quick("direct")
def test_bucket_settings_can_be_written_back_unchanged(bucket):
    def read(subject):
        answer = getattr(bucket.s3, f"get_{subject}")(Bucket=bucket.name)
        del answer["ResponseMetadata"]
        return answer

    for subject, member in [
        ("bucket_accelerate_configuration", "AccelerateConfiguration"),
        ("bucket_acl", "AccessControlPolicy"),
        ("bucket_cors", "CORSConfiguration"),
        ("bucket_encryption", None),
        ("bucket_logging", "BucketLoggingStatus"),
        ("bucket_notification_configuration", "NotificationConfiguration"),
        ("bucket_ownership_controls", None),
        ("bucket_request_payment", "RequestPaymentConfiguration"),
        ("bucket_versioning", "VersioningConfiguration"),
        ("public_access_block", None),
    ]:
        before = read(subject)
        getattr(bucket.s3, f"put_{subject}")(Bucket=bucket.name, **({member: before} if member else before))
        assert read(subject) == before
    rules = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms"}}]}
    with refused("NotImplemented"):
        bucket.s3.put_bucket_encryption(Bucket=bucket.name, ServerSideEncryptionConfiguration=rules)
    with refused("MissingRequestBodyError"):
        bucket.s3.put_bucket_lifecycle_configuration(Bucket=bucket.name)
