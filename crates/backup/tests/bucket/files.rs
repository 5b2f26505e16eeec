//! Files in a healthy bucket: uploads, listings, removal, locks and credentials.

use crate::server::{PAGE, SERVER};
use crate::{COMPLIANCE, LARGE_BYTES, bucket, holds, lines, noise, open, open_uploads, read, write};
use backup::Store as _;
use backup::store::{Lock, Page};
use std::io::{ErrorKind, Write as _};

#[test]
fn small_and_large_files_are_locked_and_never_overwritten() {
    let (store, proxy) = bucket("locked", COMPLIANCE);
    let large = noise(LARGE_BYTES);
    for (name, content) in [("c/eu/small", &large[..5]), ("c/eu/large", &large[..])] {
        write(&store, name, content).unwrap();
        for other in [&large[1..9], &large[1..]] {
            assert_eq!(write(&store, name, other).unwrap_err().kind(), ErrorKind::AlreadyExists, "{name}");
        }
        assert!(holds(&store, name, content) && store.versions(name).is_empty(), "{name}");
    }
    assert!(proxy.seen(("PUT", "partNumber=2")).iter().any(|part| part.line.contains("/large?")));
    assert!(proxy.seen(("PUT", "")).iter().all(|put| put.header("x-amz-checksum-sha256").is_some()));
    let version = SERVER.s3("HEAD /locked/of/main/c/eu/small", b"").header("x-amz-version-id").unwrap().to_owned();
    let removal = SERVER.signed("s3", &format!("DELETE /locked/of/main/c/eu/small?versionId={version}"), &[], b"");
    assert_eq!(removal.send(SERVER.address).unwrap().status(), 403, "the lock holds");
    assert_eq!(open_uploads("locked"), 0);
}

#[test]
fn an_upload_that_is_given_up_leaves_nothing() {
    let (store, _) = bucket("given-up", None);
    let mut upload = store.create("c/eu/1").unwrap();
    upload.write_all(&noise(LARGE_BYTES)).unwrap();
    assert_eq!(open_uploads("given-up"), 1);
    drop(upload);
    assert_eq!((open_uploads("given-up"), read(&store, "c/eu/1").unwrap_err().kind()), (0, ErrorKind::NotFound));
}

#[test]
fn a_listing_goes_on_after_a_name_with_one_request() {
    let (store, proxy) = bucket("listed", None);
    assert_eq!(store.list("c/eu", "").unwrap(), Page::default());
    let names: Vec<String> = (0..2 * PAGE + 2).map(|number| format!("c/eu/{number:02}")).collect();
    for name in names.iter().map(String::as_str).chain(["c/eu-2/00", "c/eu.rehearsals/00", "c/us/00"]) {
        write(&store, name, b"x").unwrap();
    }
    let mut after = "";
    for expected in names.chunks(PAGE) {
        let has_more = expected.last() != names.last();
        assert_eq!(store.list("c/eu", after).unwrap(), Page { names: expected.to_vec(), has_more });
        after = expected.last().unwrap();
    }
    assert_eq!(store.list("c/eu", "c/eu/1").unwrap().names, names[10..], "after a name that no file has");
    assert_eq!((proxy.seen(("GET", "list-type=2")).len(), proxy.seen(("GET", "start-after=")).len()), (5, 3));
}

#[test]
fn a_thousand_files_are_removed_with_one_request() {
    let (store, proxy) = bucket("removed", None);
    let names: Vec<String> = (0..=2_001).map(|number| format!("c/eu/{number:04}")).collect();
    for number in [0, 999, 1_000, 2_000, 2_001] {
        write(&store, &names[number], b"x").unwrap();
    }
    store.remove(&[]).and_then(|()| store.remove(&names[..=2_000])).unwrap();
    assert_eq!(store.list("c/eu", "").unwrap().names, ["c/eu/2001"]);
    assert_eq!((proxy.seen(("POST", "?delete")).len(), proxy.seen(("DELETE", "")).len()), (3, 0));
}

#[test]
fn the_lock_of_a_bucket_is_reported() {
    for (name, retention, expected) in [
        ("lock-none", None, None),
        ("lock-days", COMPLIANCE, Some(Lock { days: 30, is_compliance: true })),
        ("lock-years", Some("<Mode>GOVERNANCE</Mode><Years>2</Years>"), Some(Lock { days: 730, is_compliance: false })),
    ] {
        assert_eq!(bucket(name, retention).0.lock().unwrap(), expected, "{name}");
    }
}

#[test]
fn credentials_are_read_as_editors_save_them_and_profiles_are_not_mixed() {
    let (store, proxy) = bucket("profiles", None);
    write(&store, "file", b"x").unwrap();
    let user = lines(&SERVER.key);
    let temporary = lines(&SERVER.temporary_key("profiles"));
    let wrong = user.replace(&SERVER.key.secret_key, "wrong");
    let all = format!("\u{feff}[temporary]\n{temporary}\n# a comment\n[default]\n{user}\n[profile old]\n{wrong}");
    let all = all.replace('\n', "\r\n");
    let reads = |text: &str, profile| read(&open(&proxy, "profiles", text, profile)?, "file");
    for (text, profile) in [(&all, None), (&all, Some("temporary")), (&format!("[only]\n{temporary}"), None)] {
        assert_eq!(reads(text, profile).unwrap(), b"x", "{profile:?}");
    }
    assert_eq!(reads(&all, Some("old")).unwrap_err().kind(), ErrorKind::PermissionDenied);
    assert!(reads(&all, Some("other")).unwrap_err().to_string().contains("in [other]"));
}
