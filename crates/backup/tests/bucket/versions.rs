//! Backups in a locked bucket whose files somebody has overwritten, or hidden behind delete markers.

use crate::server::{PAGE, SERVER};
use crate::{COMPLIANCE, bucket, noise};
use backup::manifest::VERSION;
use backup::segment::{self, Segment};
use backup::{Catalog, Identities, Manifest, Recipients, SegmentReader, SegmentWriter, Store};
use keyring::{Secret, SigningKey};
use std::sync::Arc;
use storage::Keyspace;
use storage::batch::Update;

/// The example of age's specification.
const IDENTITY: &str = "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";
const RECIPIENT: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";

/// Stores a full backup and three that continue it.
fn backups(name: &str) -> Catalog {
    let key = SigningKey::from_seed(Secret::from_bytes([1; 32]));
    let store = Arc::new(bucket(name, COMPLIANCE).0);
    let mut manifest =
        Manifest { version: VERSION, cluster: "c".into(), region: "eu".into(), full: 1, ..Manifest::default() };
    for number in 1..=4 {
        let previous = (number > 1).then(|| manifest.digest());
        manifest = Manifest { number, moment_ms: number * 10, continues: number > 1, previous, ..manifest };
        manifest.store(&*store, &key).unwrap();
    }
    Catalog { store, cluster: "c".into(), region: "eu".into(), signer: key.verifying_key() }
}

fn chain(catalog: &Catalog) -> Vec<u64> {
    catalog.chain(None).unwrap().links.iter().map(|link| link.number).collect()
}

#[test]
fn a_manifest_is_read_from_its_older_version() {
    let catalog = backups("manifests");
    let change =
        |method: &str, number| SERVER.s3(&format!("{method} /manifests/of/main/{}", catalog.name(number)), b"x");
    let signed = std::io::read_to_string(catalog.store.open(&catalog.name(2), None).unwrap()).unwrap();
    SERVER.s3(&format!("PUT /manifests/of/main/{}", catalog.name(1)), signed.as_bytes());
    change("DELETE", 2);
    change("PUT", 3);
    change("DELETE", 3);
    // The good version is not on the first page of versions.
    for _ in 0..=PAGE {
        change("PUT", 4);
    }
    assert_eq!(chain(&catalog), [1, 2, 3, 4]);
}

#[test]
fn hidden_manifests_are_found_at_either_end_and_when_all_are_hidden() {
    let catalog = backups("ends");
    for number in [1, 4, 2, 3] {
        // More delete markers than a page has.
        for _ in 0..=PAGE {
            SERVER.s3(&format!("DELETE /ends/of/main/{}", catalog.name(number)), b"");
        }
        assert_eq!((catalog.numbers(0).unwrap(), chain(&catalog)), (Some(1..=4), vec![1, 2, 3, 4]));
    }
    assert_eq!((catalog.numbers(3).unwrap(), catalog.numbers(5).unwrap()), (Some(3..=4), None));
}

#[test]
fn a_lock_is_extended_but_never_shortened() {
    let (store, proxy) = bucket("extended", COMPLIANCE);
    crate::write(&store, "c/file", b"x").unwrap();
    let lock = store.lock().unwrap().unwrap();
    let now_ms = jiff::Timestamp::now().as_millisecond().unsigned_abs();
    for (name, days, changes) in [("c/file", 29, 0), ("c/file", 40, 1), ("c/file", 40, 1), ("c/absent", 40, 1)] {
        store.retain(name, now_ms + days * model::duration::DAY_MS, lock).unwrap();
        assert_eq!(proxy.seen(("PUT", "?retention")).len(), changes, "{name} {days}");
    }
}

fn write(store: &dyn Store, file: &str, content: &[u8]) -> Segment {
    let mut writer =
        SegmentWriter::create(store, file.into(), &Recipients::parse(&[RECIPIENT.into()]).unwrap()).unwrap();
    for row in content.chunks(1_000) {
        writer.push((Keyspace(1), row, Update::Put(b""))).unwrap();
    }
    writer.finish().unwrap()
}

fn holds(store: &dyn Store, segment: &Segment, content: &[u8]) -> bool {
    let file = segment::fetch(store, &[segment]).next().unwrap().unwrap();
    let mut reader = SegmentReader::open(file, segment, &Identities::parse(IDENTITY).unwrap()).unwrap();
    let mut found = Vec::new();
    while let Some(batch) = reader.next_batch().unwrap() {
        batch.writes().for_each(|(_, key, _)| found.extend_from_slice(key));
    }
    found == content && segment::check(store, &[segment]).all(|checked| checked.is_ok())
}

#[test]
fn a_small_and_a_large_segment_are_read_from_their_older_versions() {
    let (store, _) = bucket("segments", COMPLIANCE);
    // Anybody can encrypt for the recipient, so the newer version may well be a segment.
    write(&store, "other", b"other rows");
    let other = crate::read(&store, "other").unwrap();
    for (size, content) in [("small", noise(5_000)), ("large", noise(1_500_000))] {
        for method in ["PUT", "DELETE"] {
            let segment = write(&store, &format!("c/eu/{size}-{method}.age"), &content);
            SERVER.s3(&format!("{method} /segments/of/main/{}", segment.file), &other);
            assert!(crate::read(&store, &segment.file).ok().is_none_or(|current| current == other));
            assert!(holds(&store, &segment, &content), "{}", segment.file);
        }
    }
}
