//! Files in a healthy bucket: uploads, listings, removal, locks and credentials.

use crate::server::{PAGE_SIZE, SERVER};
use crate::{
    COMPLIANCE, LARGE_BYTES, create_bucket, credentials_text, has_content, open_store, pending_uploads, random_bytes,
    read, write,
};
use backup::BackupStore as _;
use backup::store::{ListPage, ObjectLock};
use std::io::{ErrorKind, Write as _};

#[test]
fn uploaded_backup_files_are_locked_and_never_overwritten() {
    let (store, proxy) = create_bucket("locked", COMPLIANCE);
    let large = random_bytes(LARGE_BYTES);
    for (name, content) in [("c/eu/small", &large[..5]), ("c/eu/large", &large[..])] {
        write(&store, name, content).unwrap();
        for other in [&large[1..9], &large[1..]] {
            assert_eq!(write(&store, name, other).unwrap_err().kind(), ErrorKind::AlreadyExists, "{name}");
        }
        assert!(has_content(&store, name, content) && store.versions(name).is_empty(), "{name}");
    }
    assert!(proxy.requests(("PUT", "partNumber=2")).iter().any(|part| part.start_line.contains("/large?")));
    assert!(proxy.requests(("PUT", "")).iter().all(|put| put.header("x-amz-checksum-sha256").is_some()));
    let version =
        SERVER.s3_request("HEAD /locked/of/main/c/eu/small", b"").header("x-amz-version-id").unwrap().to_owned();
    let removal = SERVER.sign("s3", &format!("DELETE /locked/of/main/c/eu/small?versionId={version}"), &[], b"");
    assert_eq!(removal.send(SERVER.address).unwrap().status(), 403, "the lock holds");
    assert_eq!(pending_uploads("locked"), 0);
}

#[test]
fn abandoned_multipart_upload_leaves_nothing_in_bucket() {
    let (store, _) = create_bucket("given-up", None);
    let mut upload = store.create("c/eu/1").unwrap();
    upload.write_all(&random_bytes(LARGE_BYTES)).unwrap();
    assert_eq!(pending_uploads("given-up"), 1);
    drop(upload);
    assert_eq!((pending_uploads("given-up"), read(&store, "c/eu/1").unwrap_err().kind()), (0, ErrorKind::NotFound));
}

#[test]
fn bucket_listing_needs_one_request_per_page() {
    let (store, proxy) = create_bucket("listed", None);
    assert_eq!(store.list("c/eu", "").unwrap(), ListPage::default());
    let names: Vec<String> = (0..2 * PAGE_SIZE + 2).map(|number| format!("c/eu/{number:02}")).collect();
    for name in names.iter().map(String::as_str).chain(["c/eu-2/00", "c/eu.rehearsals/00", "c/us/00"]) {
        write(&store, name, b"x").unwrap();
    }
    let mut after = "";
    for expected in names.chunks(PAGE_SIZE) {
        let has_more = expected.last() != names.last();
        assert_eq!(store.list("c/eu", after).unwrap(), ListPage { names: expected.to_vec(), has_more });
        after = expected.last().unwrap();
    }
    assert_eq!(store.list("c/eu", "c/eu/1").unwrap().names, names[10..], "after a name that no file has");
    assert_eq!((proxy.requests(("GET", "list-type=2")).len(), proxy.requests(("GET", "start-after=")).len()), (5, 3));
}

#[test]
fn bucket_store_deletes_thousand_files_per_request() {
    let (store, proxy) = create_bucket("removed", None);
    let names: Vec<String> = (0..=2_001).map(|number| format!("c/eu/{number:04}")).collect();
    for number in [0, 999, 1_000, 2_000, 2_001] {
        write(&store, &names[number], b"x").unwrap();
    }
    store.remove(&[]).and_then(|()| store.remove(&names[..=2_000])).unwrap();
    assert_eq!(store.list("c/eu", "").unwrap().names, ["c/eu/2001"]);
    assert_eq!((proxy.requests(("POST", "?delete")).len(), proxy.requests(("DELETE", "")).len()), (3, 0));
}

#[test]
fn s3_client_reads_default_object_lock_of_bucket() {
    for (name, retention, expected) in [
        ("lock-none", None, None),
        ("lock-days", COMPLIANCE, Some(ObjectLock { days: 30, is_compliance: true })),
        (
            "lock-years",
            Some("<Mode>GOVERNANCE</Mode><Years>2</Years>"),
            Some(ObjectLock { days: 730, is_compliance: false }),
        ),
    ] {
        assert_eq!(create_bucket(name, retention).0.default_lock().unwrap(), expected, "{name}");
    }
}

#[test]
fn bucket_store_uses_selected_profile_of_credentials_file() {
    let (store, proxy) = create_bucket("profiles", None);
    write(&store, "file", b"x").unwrap();
    let user = credentials_text(&SERVER.key);
    let temporary = credentials_text(&SERVER.temporary_key("profiles"));
    let wrong = user.replace(&SERVER.key.secret_key, "wrong");
    let profiles = format!("\u{feff}[temporary]\n{temporary}\n# a comment\n[default]\n{user}\n[profile old]\n{wrong}");
    let profiles = profiles.replace('\n', "\r\n");
    let read_with = |text: &str, profile| read(&open_store(&proxy, "profiles", text, profile)?, "file");
    for (text, profile) in [(&profiles, None), (&profiles, Some("temporary")), (&format!("[only]\n{temporary}"), None)]
    {
        assert_eq!(read_with(text, profile).unwrap(), b"x", "{profile:?}");
    }
    assert_eq!(read_with(&profiles, Some("old")).unwrap_err().kind(), ErrorKind::PermissionDenied);
    assert!(read_with(&profiles, Some("other")).unwrap_err().to_string().contains("in [other]"));
}
