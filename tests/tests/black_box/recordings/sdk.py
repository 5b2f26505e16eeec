"""boto3 with its defaults, and the variables of `holdfast dev`."""
# ruff: noqa: ANN001, ANN003, ANN201, D102, D103, INP001, PT009, PT027, S311

import datetime as dt
import hashlib
import http.client
import io
import os
import random
import ssl
import tempfile
import unittest
from pathlib import Path
from unittest import mock
from urllib.parse import urlsplit

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError

MIB = 1 << 20
BUCKET = "recordings"
S3 = boto3.client("s3")


def read(key, bucket=BUCKET, **more):
    return S3.get_object(Bucket=bucket, Key=key, **more)["Body"].read()


def link(operation, key, seconds=600, age=dt.timedelta(), client=S3):
    with mock.patch("botocore.auth.get_current_datetime", return_value=dt.datetime.now(dt.UTC) - age):
        return client.generate_presigned_url(operation, {"Bucket": BUCKET, "Key": key}, seconds)


def follow(method, url, body=None, headers=None):
    parts = urlsplit(url)
    trust = ssl.create_default_context(cafile=os.environ["AWS_CA_BUNDLE"])
    connection = http.client.HTTPSConnection(parts.netloc, context=trust, timeout=30)
    connection.request(method, f"{parts.path}?{parts.query}", body, headers or {})
    response = connection.getresponse()
    result = response.status, response.read()
    connection.close()
    return result


class Defaults(unittest.TestCase):
    """Each test has names of its own."""

    def refused(self, code, call, **arguments):
        with self.assertRaises(ClientError) as raised:
            call(**arguments)
        self.assertEqual(raised.exception.response["Error"]["Code"], code)

    def link_refused(self, response, status, text):
        self.assertEqual(response[0], status, response[1])
        self.assertIn(text, response[1])

    def test_object_round_trips_whole_ranged_and_copied(self):
        body, key = random.Random(1).randbytes(MIB + 70_001), "one/+41 44 555 ä%2F.wav"
        put = S3.put_object(Bucket=BUCKET, Key=key, Body=body, ContentType="audio/wav", Metadata={"subject": "c-9"})
        self.assertEqual(put["ETag"], f'"{hashlib.md5(body, usedforsecurity=False).hexdigest()}"')
        got = S3.get_object(Bucket=BUCKET, Key=key)
        self.assertEqual((got["ChecksumCRC32"], got["Body"].read()), (put["ChecksumCRC32"], body))
        for text, part in [("65535-65536", body[65_535:65_537]), ("1048570-", body[1_048_570:]), ("-5", body[-5:])]:
            self.assertEqual(read(key, Range=f"bytes={text}"), part)
        self.refused("InvalidRange", read, key=key, Range=f"bytes={len(body)}-")
        self.refused("PreconditionFailed", S3.put_object, Bucket=BUCKET, Key=key, Body=b"", IfNoneMatch="*")
        S3.copy_object(Bucket=BUCKET, Key="one/copy", CopySource={"Bucket": BUCKET, "Key": key})
        S3.delete_object(Bucket=BUCKET, Key=key)
        self.refused("NoSuchKey", read, key=key)
        head = S3.head_object(Bucket=BUCKET, Key="one/copy")
        self.assertEqual((head["ContentType"], head["Metadata"]), ("audio/wav", {"subject": "c-9"}))
        self.assertEqual(read("one/copy"), body)

    def test_subjects_survive_simple_and_multipart_copies(self):
        S3.put_object(Bucket=BUCKET, Key="people/long", Body=bytes(9 * MIB), Metadata={"subject": "c-88"})
        source = {"Bucket": BUCKET, "Key": "people/long"}
        own = {"MetadataDirective": "REPLACE", "Metadata": {"subject": "c-1"}}
        S3.copy(source, BUCKET, "people/parts", own)
        S3.copy_object(Bucket=BUCKET, Key="people/whole", CopySource=source, **own)
        for key in ["people/parts", "people/whole"]:
            self.assertEqual(S3.head_object(Bucket=BUCKET, Key=key)["Metadata"], {"subject": "c-1,c-88"})

    def test_large_file_round_trips_as_multipart(self):
        body, back = random.Random(2).randbytes(17 * MIB), io.BytesIO()
        with tempfile.TemporaryDirectory() as folder:
            path = Path(folder, "long.wav")
            path.write_bytes(body)
            S3.upload_file(str(path), BUCKET, "parts/long.wav")
        self.assertRegex(S3.head_object(Bucket=BUCKET, Key="parts/long.wav")["ETag"], r'-3"$')
        S3.download_fileobj(BUCKET, "parts/long.wav", back)
        self.assertTrue(back.getvalue() == body)
        self.assertEqual(read("parts/long.wav", Range=f"bytes={8 * MIB - 2}-{8 * MIB + 1}"), body[8 * MIB - 2 :][:4])
        self.assertNotIn("Uploads", S3.list_multipart_uploads(Bucket=BUCKET))

    def test_listing_returns_each_key_once_in_order(self):
        keys = ["list/a b", "list/a+b", "list/b/1", "list/b/2", "list/c", "list/ü"]
        for key in reversed(keys):
            S3.put_object(Bucket=BUCKET, Key=key, Body=b"")
        for operation in ["list_objects", "list_objects_v2"]:
            pages = S3.get_paginator(operation).paginate(Bucket=BUCKET, Prefix="list/", MaxKeys=2)
            self.assertEqual([one["Key"] for page in pages for one in page.get("Contents", [])], keys)
        folded = S3.list_objects_v2(Bucket=BUCKET, Prefix="list/", Delimiter="/")
        self.assertEqual((len(folded["Contents"]), folded["CommonPrefixes"]), (4, [{"Prefix": "list/b/"}]))
        S3.delete_objects(Bucket=BUCKET, Delete={"Objects": [{"Key": key} for key in keys]})
        self.assertEqual(S3.list_objects_v2(Bucket=BUCKET, Prefix="list/")["KeyCount"], 0)

    def test_object_locks_prevent_version_deletion(self):
        S3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
        one, until = {"Bucket": "locked", "Key": "call"}, dt.datetime.now(dt.UTC) + dt.timedelta(days=1)
        governed, compliant = (
            S3.put_object(**one, Body=mode.encode(), ObjectLockMode=mode, ObjectLockRetainUntilDate=until)["VersionId"]
            for mode in ["GOVERNANCE", "COMPLIANCE"]
        )
        self.assertTrue(S3.delete_object(**one)["DeleteMarker"])
        self.refused("NoSuchKey", read, key="call", bucket="locked")
        self.assertEqual(read("call", "locked", VersionId=governed), b"GOVERNANCE")
        bypass = {**one, "BypassGovernanceRetention": True}
        self.refused("AccessDenied", S3.delete_object, **bypass, VersionId=compliant)
        self.refused("AccessDenied", S3.delete_object, **one, VersionId=governed)
        S3.put_object_legal_hold(**one, VersionId=governed, LegalHold={"Status": "ON"})
        self.refused("AccessDenied", S3.delete_object, **bypass, VersionId=governed)
        S3.put_object_legal_hold(**one, VersionId=governed, LegalHold={"Status": "OFF"})
        S3.delete_object(**bypass, VersionId=governed)
        left = S3.list_object_versions(Bucket="locked")
        self.assertEqual([version["VersionId"] for version in left["Versions"]], [compliant])
        self.assertEqual([marker["IsLatest"] for marker in left["DeleteMarkers"]], [True])

    def test_presigned_url_allows_only_signed_request(self):
        key = "links/a"
        self.assertEqual(follow("PUT", link("put_object", key), b"sound")[0], 200)
        self.assertEqual(follow("GET", link("get_object", key, seconds=3_600)), (200, b"sound"))
        # The first has passed its own end, the second the node's limit.
        for seconds, minutes in [(60, 2), (86_400, 12 * 60 + 1)]:
            old = link("get_object", key, seconds, dt.timedelta(minutes=minutes))
            self.link_refused(follow("GET", old), 403, b"Request has expired")
        altered = link("get_object", "links/b").replace("links/b", key)
        self.link_refused(follow("GET", altered), 403, b"<Code>SignatureDoesNotMatch</Code>")
        second = link("get_object", key, client=boto3.client("s3", config=Config(signature_version="s3")))
        self.link_refused(follow("GET", second), 400, b"s3v4")
        copying = follow("PUT", link("put_object", "links/c"), b"", {"x-amz-copy-source": f"{BUCKET}/{key}"})
        self.link_refused(copying, 403, b"<Code>AccessDenied</Code>")
        self.refused("NoSuchKey", read, key="links/c")


if __name__ == "__main__":
    unittest.main()
