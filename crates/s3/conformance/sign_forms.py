# ruff: noqa: INP001
"""A plugin of pytest that signs the forms of ceph/s3-tests with Version 4 instead of 2, and keeps their mistakes."""

import base64
import hmac
import importlib
import json
import os
import time
from typing import Any

requests: Any = importlib.import_module("requests")
send = requests.post


def post(url: str, files: dict[str, Any], **options: object) -> object:
    """Send a form. A signature that was wrong or missing stays so."""
    name = next((name for name in files if name.lower() == "policy"), None)
    if name is None:
        return send(url, files=files, **options)
    files, secret = dict(files), os.environ["AWS_SECRET_ACCESS_KEY"].encode()
    right = base64.b64encode(hmac.digest(secret, files[name], "sha1"))
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    scope = [now[:8], os.environ["AWS_DEFAULT_REGION"], "s3", "aws4_request"]
    credential = "/".join([files.pop("AWSAccessKeyId"), *scope])
    fields = {"x-amz-algorithm": "AWS4-HMAC-SHA256", "x-amz-credential": credential, "x-amz-date": now}
    policy = json.loads(base64.b64decode(files[name]))
    policy.get("conditions", []).extend({field: value} for field, value in fields.items())
    files[name] = base64.b64encode(json.dumps(policy).encode()).decode()
    if "signature" in files:
        key = b"AWS4" + secret if files.pop("signature") == right else b"wrong"
        for text in [*scope, files[name]]:
            key = hmac.digest(key, text.encode(), "sha256")
        fields["x-amz-signature"] = key.hex()
    return send(url, files=fields | files, **options)


requests.post = post
