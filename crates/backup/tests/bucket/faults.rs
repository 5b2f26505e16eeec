//! Faults of a bucket: transient ones are retried, and permanent ones produce an error with advice.

use crate::proxy::Fault::{self, LoseResponse, Refuse, TruncateResponse};
use crate::server::SERVER;
use crate::{
    COMPLIANCE, LARGE_BYTES, create_bucket, credentials_text, has_content, open_store, pending_uploads, random_bytes,
    read, write,
};
use backup::{BackupStore as _, BucketStore};
use std::io::{self, ErrorKind};

const TRANSIENT_FAULTS: [Fault; 4] =
    [Refuse(429, "TooManyRequests"), Refuse(400, "RequestTimeout"), Refuse(409, "OperationAborted"), LoseResponse];

#[track_caller]
fn assert_error(error: &io::Error, kind: ErrorKind, expected_text: &str) {
    let message = error.to_string();
    assert!(error.kind() == kind && message.starts_with("s3://") && message.contains(expected_text), "{error:?}");
    assert!(!message.contains("Signature=") && !message.contains(&SERVER.key.secret_key), "{message}");
}

/// Returns the errors of all kinds of requests.
fn request_errors(store: &BucketStore) -> [io::Error; 6] {
    [
        write(store, "c/eu/1", b"x").unwrap_err(),
        write(store, "c/eu/1", &vec![0; LARGE_BYTES]).unwrap_err(),
        read(store, "c/eu/1").unwrap_err(),
        store.list("c/eu", "").unwrap_err(),
        store.remove(&["c/eu/1".into()]).unwrap_err(),
        store.default_lock().unwrap_err(),
    ]
}

#[test]
fn s3_errors_explain_wrong_credentials_and_missing_bucket() {
    let (_, proxy) = create_bucket("wrong", None);
    let key = credentials_text(&SERVER.key);
    let keys = [&SERVER.key.secret_key, &SERVER.key.key_id].map(|part| key.replace(part, "wrong"));
    for wrong in keys.into_iter().chain([format!("{key}aws_session_token = wrong")]) {
        for error in request_errors(&open_store(&proxy, "wrong", &wrong, None).unwrap()) {
            assert_error(&error, ErrorKind::PermissionDenied, "the credentials are wrong");
        }
    }
    for error in request_errors(&open_store(&proxy, "missing", &key, None).unwrap()) {
        assert_error(&error, ErrorKind::InvalidInput, "there is no such bucket");
    }
}

#[test]
fn permanent_s3_errors_include_advice_for_operator() {
    let (store, proxy) = create_bucket("refusing", None);
    for (fault, kind, expected_text) in [
        (Refuse(507, "XMinioStorageFull"), ErrorKind::StorageFull, "the bucket is full: make room"),
        (Refuse(403, "QuotaExceeded"), ErrorKind::StorageFull, "the bucket is full: make room"),
        (Refuse(403, "AccessDenied"), ErrorKind::PermissionDenied, "the credentials do not permit this"),
        (Refuse(403, "RequestTimeTooSkewed"), ErrorKind::PermissionDenied, "the clock of this machine"),
        (Refuse(301, "PermanentRedirect"), ErrorKind::InvalidInput, "another region"),
        (Refuse(400, "AuthorizationHeaderMalformed"), ErrorKind::InvalidInput, "another region"),
    ] {
        assert_error(
            &proxy.with_permanent_fault(("PUT", ""), fault, || write(&store, "small", b"x")).unwrap_err(),
            kind,
            expected_text,
        );
    }
    let large = || write(&store, "large", &random_bytes(LARGE_BYTES));
    let error = proxy.with_permanent_fault(("POST", "uploadId"), Refuse(200, "QuotaExceeded"), large).unwrap_err();
    assert_error(&error, ErrorKind::StorageFull, "the bucket is full: make room");
    assert_eq!((pending_uploads("refusing"), read(&store, "large").unwrap_err().kind()), (0, ErrorKind::NotFound));
}

#[test]
fn unresponsive_s3_server_is_reported_as_timeout() {
    let (store, proxy) = create_bucket("silent", None);
    let error = proxy.with_permanent_fault(("GET", ""), LoseResponse, || read(&store, "file")).unwrap_err();
    assert_error(&error, ErrorKind::TimedOut, "the bucket does not answer");
}

#[test]
fn small_upload_survives_transient_faults_without_duplicates() {
    let (store, proxy) = create_bucket("passing-small", COMPLIANCE);
    for (number, fault) in TRANSIENT_FAULTS.into_iter().enumerate() {
        let name = format!("c/eu/{number}");
        proxy.with_faults(&[(("PUT", ""), fault)], || write(&store, &name, b"x")).unwrap();
        assert!(proxy.with_faults(&[(("GET", ""), fault)], || has_content(&store, &name, b"x")), "{fault:?}");
        assert!(store.versions(&name).is_empty(), "{fault:?}");
    }
}

#[test]
fn uploads_omit_checksums_once_server_rejects_them() {
    let (store, proxy) = create_bucket("plain", None);
    let unknown = Refuse(400, "Unsupported header x-amz-sdk-checksum-algorithm");
    proxy
        .with_faults(&[(("PUT", ""), unknown)], || write(&store, "1", b"x").and_then(|()| write(&store, "2", b"x")))
        .unwrap();
    let has_checksum: Vec<bool> =
        proxy.requests(("PUT", "")).iter().map(|put| put.header("x-amz-checksum-sha256").is_some()).collect();
    assert_eq!(has_checksum, [true, false, false]);
}

#[test]
fn concurrently_created_file_is_not_overwritten() {
    let (store, proxy) = create_bucket("raced", None);
    write(&store, "file", b"first").unwrap();
    let second = proxy.with_faults(&[(("HEAD", ""), Refuse(404, "NoSuchKey"))], || write(&store, "file", b"second"));
    assert_error(&second.unwrap_err(), ErrorKind::AlreadyExists, "file already exists");
    assert!(has_content(&store, "file", b"first"));
}

#[test]
fn multipart_upload_survives_transient_faults() {
    let (store, proxy) = create_bucket("passing-large", COMPLIANCE);
    let large = random_bytes(LARGE_BYTES);
    let start = ("POST", "?uploads");
    let part = ("PUT", "partNumber=2");
    let end = ("POST", "uploadId");
    let mut faults =
        vec![(start, TRANSIENT_FAULTS[0]), (end, Refuse(200, "InternalError")), (end, TRANSIENT_FAULTS[2])];
    faults.extend(TRANSIENT_FAULTS.map(|fault| (part, fault)));
    proxy.with_faults(&faults, || write(&store, "1", &large)).unwrap();
    // Some servers forget an upload as soon as it is complete.
    let forgotten = (end, Refuse(404, "NoSuchUpload"));
    proxy.with_faults(&[(end, LoseResponse), forgotten], || write(&store, "2", &large)).unwrap();
    assert!(has_content(&store, "1", &large) && has_content(&store, "2", &large));
    assert!(proxy.with_faults(&[forgotten], || write(&store, "3", &large)).is_err(), "it was never completed");
    assert_eq!(pending_uploads("passing-large"), 0);
}

#[test]
fn s3_list_lock_and_delete_requests_survive_transient_faults() {
    let (store, proxy) = create_bucket("passing-other", COMPLIANCE);
    write(&store, "c/eu/1", b"x").unwrap();
    for fault in [TRANSIENT_FAULTS[0], LoseResponse, TruncateResponse] {
        assert_eq!(proxy.with_faults(&[(("GET", ""), fault)], || store.list("c/eu", "")).unwrap().names, ["c/eu/1"]);
        assert!(proxy.with_faults(&[(("GET", ""), fault)], || store.default_lock()).unwrap().is_some());
    }
    let faults = [Refuse(200, "InternalError"), TRANSIENT_FAULTS[2]].map(|fault| (("POST", "?delete"), fault));
    proxy.with_faults(&faults, || store.remove(&["c/eu/1".into()])).unwrap();
    assert_eq!(proxy.with_faults(&[(("GET", ""), Refuse(503, "SlowDown"))], || store.versions("c/eu/1")).len(), 1);
}

#[test]
fn repeatedly_interrupted_download_resumes_with_range_requests() {
    let (store, proxy) = create_bucket("cut", None);
    let content = random_bytes(1 << 20);
    write(&store, "file", &content).unwrap();
    // More interruptions than `object_store` retries by itself.
    let cuts = [(("GET", ""), TruncateResponse); 6];
    assert!(proxy.with_faults(&cuts, || has_content(&store, "file", &content)));
    let ranges: Vec<bool> = proxy.requests(("GET", "")).iter().map(|get| get.header("range").is_some()).collect();
    assert_eq!(ranges, [false, true, true, true, true, true, true]);
}
