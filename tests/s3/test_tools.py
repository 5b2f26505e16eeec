"""Programs that act on what they read, with no other settings than endpoint, key and CA. `$B` is the bucket."""
# ruff: noqa: ANN001, ANN003, ANN201, ANN202, D103, INP001, PLR2004, S101

import re
import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from bed import AWKWARD, MIB, ROOT, ask, sh, sound

CALLS = {
    name: sound(1000 + number)
    for number, name in enumerate([AWKWARD, "a b.wav", "a+b.wav", "a/b.wav", 'a<"通話">😀.wav', "gone.wav"])
} | {"empty.wav": b""}
# Long enough for parts.
LONG = sound(21 * MIB)


def each(**commands):
    cases = [
        pytest.param(command, id=tool, marks=[] if tool == "s3cmd" else pytest.mark.conda)
        for tool, command in commands.items()
    ]
    return pytest.mark.parametrize("command", cases)


def write(files):
    sh("rm -rf calls")
    for name, body in files.items():
        Path("calls", name).parent.mkdir(parents=True, exist_ok=True)
        Path("calls", name).write_bytes(body)


@pytest.mark.quick("nginx-aws", "direct-js", "haproxy-mc", "direct-s3cmd", "nginx-rclone")
@each(
    aws="""aws s3 sync --delete calls s3://$B/voicemail
        aws s3 mv --recursive s3://$B/voicemail s3://$B/old
        aws s3 sync s3://$B/old back""",
    js="""node "$SDK" sync calls/ voicemail/
        node "$SDK" move voicemail/ old/
        node "$SDK" fetch old/ back/""",
    mc="""mc mirror --overwrite --remove calls h/$B/voicemail
        mc mv --recursive h/$B/voicemail/ h/$B/old/
        mc mirror h/$B/old back""",
    s3cmd="""s3cmd sync --delete-removed calls/ s3://$B/voicemail/
        s3cmd mv --recursive s3://$B/voicemail/ s3://$B/old/
        s3cmd sync s3://$B/old/ back/""",
    rclone="""rclone sync calls :s3:$B/voicemail
        rclone move :s3:$B/voicemail :s3:$B/old
        rclone sync :s3:$B/old back""",
)
def test_tools_sync_move_and_fetch(bucket, command):
    sync, move, fetch = command.splitlines()
    changed = CALLS | {AWKWARD: b"changed", "long.wav": LONG}
    del changed["gone.wav"]
    for files in [CALLS, changed]:
        write(files)
        sh(sync)
        bucket.holds(files, "voicemail/")
    sh(move)
    bucket.holds(changed, "old/")
    sh(f"{fetch}; diff -r calls back")


@each(
    aws="aws s3 sync calls s3://$B",
    mc="mc mirror --overwrite calls h/$B",
    s3cmd="s3cmd sync calls/ s3://$B",
    rclone="rclone sync calls :s3:$B",
)
def test_multi_page_sync_uploads_only_missing_files(bucket, command):
    bucket.witness.put_bucket_versioning(Bucket=bucket.name, VersioningConfiguration={"Status": "Enabled"})
    files = {f"+41 {number}%.wav": b"%d" % number for number in range(1010)}
    write(files)
    sh("touch -d @1700000000 calls/*")
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda name: bucket.put(name, files[name], Metadata={"mtime": "1700000000"}), [*files][3:]))
    sh(command)
    pages = bucket.witness.get_paginator("list_object_versions").paginate(Bucket=bucket.name)
    assert list(pages.search("Versions[].Key")) == sorted(files)


@pytest.mark.quick("direct-mc")
@each(
    aws="""aws s3 rm --recursive s3://$B
        aws s3api list-object-versions --bucket $B --page-size 2 \
            --query '{Objects: DeleteMarkers[?IsLatest].{Key: Key, VersionId: VersionId}}' >markers; \
            aws s3api delete-objects --bucket $B --delete file://markers""",
    mc="""mc rm --recursive --force h/$B
        mc undo --recursive --force --action DELETE h/$B""",
    rclone="""sleep 1; date -u +%FT%TZ >before; sleep 1; rclone delete :s3:$B
        rclone copy --s3-version-at $(<before) :s3:$B back; rclone copy back :s3:$B""",
)
def test_tools_restore_deleted_objects(bucket, command):
    delete, undelete = command.splitlines()
    bucket.witness.put_bucket_versioning(Bucket=bucket.name, VersioningConfiguration={"Status": "Enabled"})
    for name, body in [(AWKWARD, b"earlier"), *CALLS.items()]:
        bucket.put(name, body)

    def versions():
        return {one["VersionId"] for one in bucket.witness.list_object_versions(Bucket=bucket.name)["Versions"]}

    before = versions()
    sh(delete)
    bucket.holds({})
    sh(undelete)
    bucket.holds(CALLS)
    assert versions() >= before


def test_s3cmd_resumes_upload_and_download(bucket):
    write({"long.wav": LONG, "back.wav": LONG[:1_000_001]})
    upload = bucket.witness.create_multipart_upload(**bucket.at("long.wav"))["UploadId"]
    bucket.witness.upload_part(**bucket.at("long.wav"), UploadId=upload, PartNumber=1, Body=LONG[: 15 * MIB])
    assert "skipping" in sh("s3cmd put --continue-put calls/long.wav s3://$B 2>&1")
    bucket.holds({"long.wav": LONG})
    sh("s3cmd get --continue s3://$B/long.wav calls/back.wav; cmp calls/*")


@each(mc="mc rm --incomplete --recursive --force h/$B", rclone="rclone backend cleanup -o max-age=0s :s3:$B")
def test_tools_abort_unfinished_uploads(bucket, command):
    bucket.put(AWKWARD, b"kept")
    for name in CALLS:
        bucket.witness.create_multipart_upload(**bucket.at(name))
    sh(command)
    bucket.holds({AWKWARD: b"kept"})


@pytest.mark.quick("nginx-js")
@each(
    aws="""aws s3api put-object --bucket $B --key in.wav --body a.wav --tagging queue=sales --metadata call_id=7
        aws s3 mv s3://$B/in.wav s3://$B/a.wav""",
    js='node "$SDK" put a.wav',
    mc="""mc cp --tags queue=none --attr call_id=7 a.wav h/$B
        mc tag list h/$B/a.wav | grep none; mc tag remove h/$B/a.wav; mc tag set h/$B/a.wav queue=sales""",
    s3cmd="""s3cmd put a.wav s3://$B --add-header x-amz-meta-call_id:7
        s3cmd settagging s3://$B/a.wav queue=sales; s3cmd gettagging s3://$B/a.wav | grep sales""",
    rclone="rclone copy a.wav :s3:$B --header-upload 'x-amz-tagging: queue=sales' -M --metadata-set call_id=7",
)
def test_tools_set_tags_and_metadata(bucket, command):
    Path("a.wav").write_bytes(LONG)
    sh(command)
    bucket.holds({"a.wav": LONG})
    assert (bucket.tags("a.wav"), bucket.metadata("a.wav")["call_id"]) == ({"queue": "sales"}, "7")


@each(
    aws="""aws s3api put-bucket-lifecycle-configuration --bucket $B \
            --lifecycle-configuration 'Rules=[{Status=Enabled,Filter={},Expiration={Days=180}}]'
        aws s3api get-bucket-lifecycle-configuration --bucket $B
        aws s3api delete-bucket-lifecycle --bucket $B""",
    mc="""mc ilm rule add --expire-days 180 h/$B
        mc ilm rule ls h/$B
        mc ilm rule rm --all --force h/$B""",
    s3cmd="""s3cmd expire --expiry-days 180 s3://$B
        s3cmd getlifecycle s3://$B
        s3cmd dellifecycle s3://$B""",
)
def test_tools_add_show_and_remove_lifecycle_rule(bucket, command):
    add, show, remove = command.splitlines()
    sh(add)
    assert re.search(r"\b180\b", sh(show))
    [rule] = bucket.witness.get_bucket_lifecycle_configuration(Bucket=bucket.name)["Rules"]
    assert rule["Expiration"] == {"Days": 180}
    sh(remove)
    with pytest.raises(bucket.witness.exceptions.ClientError, match="NoSuchLifecycleConfiguration"):
        bucket.witness.get_bucket_lifecycle_configuration(Bucket=bucket.name)


@each(
    aws='aws s3 presign "s3://$B/$1"',
    js='node "$SDK" link "$1"',
    mc='mc share download "h/$B/$1"',
    rclone='rclone link ":s3:$B/$1"',
)
def test_tools_create_working_presigned_urls(bucket, command):
    bucket.put(AWKWARD, b"sound")
    assert ask("GET", sh(command, AWKWARD).split()[-1]) == (200, b"sound")


@pytest.mark.conda
def test_mc_upload_form_works(bucket):
    Path("a.wav").write_bytes(LONG)
    sh(re.search("curl .*", sh("mc share upload h/$B/a.wav"))[0].replace("<FILE>", "a.wav --fail-with-body"))
    bucket.holds({"a.wav": LONG})


@pytest.mark.quick("direct-mc")
@each(
    aws="aws s3 rb s3://$B; aws s3 mb s3://$B; aws s3 ls | grep $B",
    mc="""mc rb h/$B; mc mb h/$B; mc ls h | grep $B
        mc stat h/$B | grep 'Anonymous: Disabled'; mc anonymous get h/$B | grep private""",
    s3cmd="""s3cmd rb s3://$B; s3cmd mb s3://$B; s3cmd ls | grep $B
        s3cmd info s3://$B | grep FULL_CONTROL; s3cmd setacl --acl-private s3://$B""",
    rclone="rclone rmdir :s3:$B; rclone mkdir :s3:$B; rclone lsd :s3: | grep $B",
)
def test_tools_remove_create_and_describe_bucket(bucket, command):
    sh(command)
    bucket.holds({})


@pytest.mark.conda
def test_aws_sync_skips_unchanged_files(bucket):
    bucket.put("a.wav", b"sound")
    fetch = "aws s3 sync --exact-timestamps s3://$B back"
    assert ["download" in sh(fetch), sh(fetch)] == [True, ""]


@pytest.mark.quick("direct")
def test_s3cmd_modify_preserves_metadata_and_tags(bucket):
    bucket.put("a.wav", b"sound", Tagging="queue=sales", Metadata={"call_id": "7"})
    sh("s3cmd modify s3://$B/a.wav --add-header x-amz-meta-subject:c-9")
    assert (bucket.metadata("a.wav"), bucket.tags("a.wav")) == ({"call_id": "7", "subject": "c-9"}, {"queue": "sales"})


@pytest.mark.conda
def test_javascript_presigned_url_enforces_checksum(bucket):
    any_bytes, these_bytes = (sh('node "$SDK" upload-link a.wav "$@"', *body).strip() for body in [[], ["sound"]])
    assert [ask("PUT", link, b"noise")[0] for link in [any_bytes, these_bytes]] == [200, 400]
    assert ask("PUT", these_bytes, b"sound")[0] == 200
    bucket.holds({"a.wav": b"sound"})


# One route is enough: the provider waits a minute for lifecycle rules to settle.
@pytest.mark.conda
@pytest.mark.parametrize("route", ["nginx"])
def test_opentofu_applies_and_destroys_bucket_without_drift(bucket):
    files = {"short.wav": sound(1000), "long.wav": LONG}
    for name, body in files.items():
        Path(name).write_bytes(body)
    Path("terraform.tfvars").write_text(f'endpoint = "{bucket.endpoint}"\nbucket = "{bucket.name}"\n')
    shutil.copy(ROOT / "tests/s3/main.tf", ".")
    bucket.witness.delete_bucket(Bucket=bucket.name)
    sh('tofu init -plugin-dir "$1"', Path(shutil.which("tofu")).parents[1] / "plugins")
    sh("tofu apply -auto-approve")
    bucket.holds(files, "calls/")
    assert bucket.witness.head_object(**bucket.at("calls/short.wav"))["ContentEncoding"] == "identity"
    sh("tofu plan -detailed-exitcode")
    sh("tofu destroy -auto-approve")
    assert bucket.name not in [one["Name"] for one in bucket.witness.list_buckets()["Buckets"]]
    bucket.witness.create_bucket(Bucket=bucket.name)
