//! Backups in a locked bucket whose files somebody has overwritten, or hidden behind delete markers.

use crate::server::{PAGE_SIZE, SERVER};
use crate::{COMPLIANCE, create_bucket, random_bytes};
use backup::manifest::VERSION;
use backup::segment::{self, Segment};
use backup::{BackupStore, Catalog, Identities, Manifest, Recipients, SegmentReader, SegmentWriter};
use keyring::{Secret, SigningKey};
use std::sync::Arc;
use storage::Keyspace;
use storage::batch::Update;

/// The example of age's specification.
const IDENTITY: &str = "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";
const RECIPIENT: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";

/// Stores a full backup and three that continue it.
fn catalog_with_chain(name: &str) -> Catalog {
    let key = SigningKey::from_seed(Secret::from_bytes([1; 32]));
    let store = Arc::new(create_bucket(name, COMPLIANCE).0);
    let mut manifest =
        Manifest { version: VERSION, cluster: "c".into(), region: "eu".into(), full: 1, ..Manifest::default() };
    for number in 1..=4 {
        let previous = (number > 1).then(|| manifest.digest());
        manifest = Manifest { number, timestamp_ms: number * 10, continues: number > 1, previous, ..manifest };
        manifest.store(&*store, &key).unwrap();
    }
    Catalog { store, cluster: "c".into(), region: "eu".into(), signer: key.verifying_key() }
}

fn chain_numbers(catalog: &Catalog) -> Vec<u64> {
    catalog.chain(None).unwrap().links.iter().map(|link| link.number).collect()
}

#[test]
fn overwritten_backup_manifest_is_read_from_earlier_s3_version() {
    let catalog = catalog_with_chain("manifests");
    let tamper = |method: &str, number| {
        SERVER.s3_request(&format!("{method} /manifests/of/main/{}", catalog.manifest_name(number)), b"x")
    };
    let signed = std::io::read_to_string(catalog.store.open(&catalog.manifest_name(2), None).unwrap()).unwrap();
    SERVER.s3_request(&format!("PUT /manifests/of/main/{}", catalog.manifest_name(1)), signed.as_bytes());
    tamper("DELETE", 2);
    tamper("PUT", 3);
    tamper("DELETE", 3);
    // The good version is not on the first page of versions.
    for _ in 0..=PAGE_SIZE {
        tamper("PUT", 4);
    }
    assert_eq!(chain_numbers(&catalog), [1, 2, 3, 4]);
}

#[test]
fn manifests_behind_delete_markers_are_found() {
    let catalog = catalog_with_chain("ends");
    for number in [1, 4, 2, 3] {
        // More delete markers than a page has.
        for _ in 0..=PAGE_SIZE {
            SERVER.s3_request(&format!("DELETE /ends/of/main/{}", catalog.manifest_name(number)), b"");
        }
        assert_eq!((catalog.numbers(0).unwrap(), chain_numbers(&catalog)), (Some(1..=4), vec![1, 2, 3, 4]));
    }
    assert_eq!((catalog.numbers(3).unwrap(), catalog.numbers(5).unwrap()), (Some(3..=4), None));
}

#[test]
fn object_lock_is_extended_but_never_shortened() {
    let (store, proxy) = create_bucket("extended", COMPLIANCE);
    crate::write(&store, "c/file", b"x").unwrap();
    let lock = store.default_lock().unwrap().unwrap();
    let now_ms = jiff::Timestamp::now().as_millisecond().unsigned_abs();
    for (name, days, changes) in [("c/file", 29, 0), ("c/file", 40, 1), ("c/file", 40, 1), ("c/absent", 40, 1)] {
        store.extend_lock(name, now_ms + days * model::duration::DAY_MS, lock).unwrap();
        assert_eq!(proxy.requests(("PUT", "?retention")).len(), changes, "{name} {days}");
    }
}

fn write_segment(store: &dyn BackupStore, file: &str, content: &[u8]) -> Segment {
    let mut writer =
        SegmentWriter::create(store, file.into(), &Recipients::parse(&[RECIPIENT.into()]).unwrap()).unwrap();
    for row in content.chunks(1_000) {
        writer.push((Keyspace(1), row, Update::Put(b""))).unwrap();
    }
    writer.finish().unwrap()
}

fn segment_has_content(store: &dyn BackupStore, segment: &Segment, content: &[u8]) -> bool {
    let file = segment::fetch(store, &[segment]).next().unwrap().unwrap();
    let mut reader = SegmentReader::open(file, segment, &Identities::parse(IDENTITY).unwrap()).unwrap();
    let mut actual = Vec::new();
    while let Some(batch) = reader.next_batch().unwrap() {
        batch.writes().for_each(|(_, key, _)| actual.extend_from_slice(key));
    }
    actual == content && segment::verify(store, &[segment]).all(|result| result.is_ok())
}

#[test]
fn overwritten_backup_files_are_read_from_older_object_versions() {
    let (store, _) = create_bucket("segments", COMPLIANCE);
    // Anybody can encrypt for the recipient, so the newer version may well be a segment.
    write_segment(&store, "other", b"other rows");
    let other = crate::read(&store, "other").unwrap();
    for (size, content) in [("small", random_bytes(5_000)), ("large", random_bytes(1_500_000))] {
        for method in ["PUT", "DELETE"] {
            let segment = write_segment(&store, &format!("c/eu/{size}-{method}.age"), &content);
            SERVER.s3_request(&format!("{method} /segments/of/main/{}", segment.file), &other);
            assert!(crate::read(&store, &segment.file).ok().is_none_or(|current| current == other));
            assert!(segment_has_content(&store, &segment, &content), "{}", segment.file);
        }
    }
}
