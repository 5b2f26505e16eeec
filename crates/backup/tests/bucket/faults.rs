//! Faults of a bucket: transient ones are retried, and permanent ones produce an error with advice.

use crate::proxy::Fault::{self, Cut, Lose, Refuse};
use crate::server::SERVER;
use crate::{COMPLIANCE, LARGE_BYTES, bucket, holds, lines, noise, open, open_uploads, read, write};
use backup::{BucketStore, Store as _};
use std::io::{self, ErrorKind};

const PASSING: [Fault; 4] =
    [Refuse(429, "TooManyRequests"), Refuse(400, "RequestTimeout"), Refuse(409, "OperationAborted"), Lose];

#[track_caller]
fn says(error: &io::Error, kind: ErrorKind, words: &str) {
    let said = error.to_string();
    assert!(error.kind() == kind && said.starts_with("s3://") && said.contains(words), "{error:?}");
    assert!(!said.contains("Signature=") && !said.contains(&SERVER.key.secret_key), "{said}");
}

/// Returns the errors of all kinds of requests.
fn errors(store: &BucketStore) -> [io::Error; 6] {
    [
        write(store, "c/eu/1", b"x").unwrap_err(),
        write(store, "c/eu/1", &vec![0; LARGE_BYTES]).unwrap_err(),
        read(store, "c/eu/1").unwrap_err(),
        store.list("c/eu", "").unwrap_err(),
        store.remove(&["c/eu/1".into()]).unwrap_err(),
        store.lock().unwrap_err(),
    ]
}

#[test]
fn a_wrong_key_and_a_missing_bucket_are_named() {
    let (_, proxy) = bucket("wrong", None);
    let key = lines(&SERVER.key);
    let keys = [&SERVER.key.secret_key, &SERVER.key.key_id].map(|part| key.replace(part, "wrong"));
    for wrong in keys.into_iter().chain([format!("{key}aws_session_token = wrong")]) {
        for error in errors(&open(&proxy, "wrong", &wrong, None).unwrap()) {
            says(&error, ErrorKind::PermissionDenied, "the credentials are wrong");
        }
    }
    for error in errors(&open(&proxy, "missing", &key, None).unwrap()) {
        says(&error, ErrorKind::InvalidInput, "there is no such bucket");
    }
}

#[test]
fn a_refusal_that_lasts_says_what_to_do() {
    let (store, proxy) = bucket("refusing", None);
    for (fault, kind, words) in [
        (Refuse(507, "XMinioStorageFull"), ErrorKind::StorageFull, "the bucket is full: make room"),
        (Refuse(403, "QuotaExceeded"), ErrorKind::StorageFull, "the bucket is full: make room"),
        (Refuse(403, "AccessDenied"), ErrorKind::PermissionDenied, "the credentials do not permit this"),
        (Refuse(403, "RequestTimeTooSkewed"), ErrorKind::PermissionDenied, "the clock of this machine"),
        (Refuse(301, "PermanentRedirect"), ErrorKind::InvalidInput, "another region"),
        (Refuse(400, "AuthorizationHeaderMalformed"), ErrorKind::InvalidInput, "another region"),
    ] {
        says(&proxy.always(("PUT", ""), fault, || write(&store, "small", b"x")).unwrap_err(), kind, words);
    }
    let large = || write(&store, "large", &noise(LARGE_BYTES));
    let error = proxy.always(("POST", "uploadId"), Refuse(200, "QuotaExceeded"), large).unwrap_err();
    says(&error, ErrorKind::StorageFull, "the bucket is full: make room");
    assert_eq!((open_uploads("refusing"), read(&store, "large").unwrap_err().kind()), (0, ErrorKind::NotFound));
}

#[test]
fn a_server_that_never_answers_is_not_taken_for_damage() {
    let (store, proxy) = bucket("silent", None);
    let error = proxy.always(("GET", ""), Lose, || read(&store, "file")).unwrap_err();
    says(&error, ErrorKind::TimedOut, "the bucket does not answer");
}

#[test]
fn a_small_file_survives_each_passing_fault_and_is_stored_once() {
    let (store, proxy) = bucket("passing-small", COMPLIANCE);
    for (number, fault) in PASSING.into_iter().enumerate() {
        let name = format!("c/eu/{number}");
        proxy.with(&[(("PUT", ""), fault)], || write(&store, &name, b"x")).unwrap();
        assert!(proxy.with(&[(("GET", ""), fault)], || holds(&store, &name, b"x")), "{fault:?}");
        assert!(store.versions(&name).is_empty(), "{fault:?}");
    }
}

#[test]
fn a_server_that_knows_no_checksums_gets_none_from_then_on() {
    let (store, proxy) = bucket("plain", None);
    let unknown = Refuse(400, "Unsupported header x-amz-sdk-checksum-algorithm");
    proxy.with(&[(("PUT", ""), unknown)], || write(&store, "1", b"x").and_then(|()| write(&store, "2", b"x"))).unwrap();
    let checked: Vec<bool> =
        proxy.seen(("PUT", "")).iter().map(|put| put.header("x-amz-checksum-sha256").is_some()).collect();
    assert_eq!(checked, [true, false, false]);
}

#[test]
fn a_file_that_appears_during_an_upload_is_not_overwritten() {
    let (store, proxy) = bucket("raced", None);
    write(&store, "file", b"first").unwrap();
    let second = proxy.with(&[(("HEAD", ""), Refuse(404, "NoSuchKey"))], || write(&store, "file", b"second"));
    says(&second.unwrap_err(), ErrorKind::AlreadyExists, "file already exists");
    assert!(holds(&store, "file", b"first"));
}

#[test]
fn a_large_file_survives_passing_faults_at_each_step() {
    let (store, proxy) = bucket("passing-large", COMPLIANCE);
    let large = noise(LARGE_BYTES);
    let begin = ("POST", "?uploads");
    let part = ("PUT", "partNumber=2");
    let end = ("POST", "uploadId");
    let mut faults = vec![(begin, PASSING[0]), (end, Refuse(200, "InternalError")), (end, PASSING[2])];
    faults.extend(PASSING.map(|fault| (part, fault)));
    proxy.with(&faults, || write(&store, "1", &large)).unwrap();
    // Some servers forget an upload as soon as it is complete.
    let forgotten = (end, Refuse(404, "NoSuchUpload"));
    proxy.with(&[(end, Lose), forgotten], || write(&store, "2", &large)).unwrap();
    assert!(holds(&store, "1", &large) && holds(&store, "2", &large));
    assert!(proxy.with(&[forgotten], || write(&store, "3", &large)).is_err(), "it was never completed");
    assert_eq!(open_uploads("passing-large"), 0);
}

#[test]
fn listings_locks_and_removals_survive_passing_faults() {
    let (store, proxy) = bucket("passing-other", COMPLIANCE);
    write(&store, "c/eu/1", b"x").unwrap();
    for fault in [PASSING[0], Lose, Cut] {
        assert_eq!(proxy.with(&[(("GET", ""), fault)], || store.list("c/eu", "")).unwrap().names, ["c/eu/1"]);
        assert!(proxy.with(&[(("GET", ""), fault)], || store.lock()).unwrap().is_some());
    }
    let faults = [Refuse(200, "InternalError"), PASSING[2]].map(|fault| (("POST", "?delete"), fault));
    proxy.with(&faults, || store.remove(&["c/eu/1".into()])).unwrap();
    assert_eq!(proxy.with(&[(("GET", ""), Refuse(503, "SlowDown"))], || store.versions("c/eu/1")).len(), 1);
}

#[test]
fn a_cut_download_goes_on_where_it_was_as_long_as_it_advances() {
    let (store, proxy) = bucket("cut", None);
    let content = noise(1 << 20);
    write(&store, "file", &content).unwrap();
    // More interruptions than `object_store` retries by itself.
    let cuts = [(("GET", ""), Cut); 6];
    assert!(proxy.with(&cuts, || holds(&store, "file", &content)));
    let ranges: Vec<bool> = proxy.seen(("GET", "")).iter().map(|get| get.header("range").is_some()).collect();
    assert_eq!(ranges, [false, true, true, true, true, true, true]);
}
