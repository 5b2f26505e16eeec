//! Tests of lists and files together, in a folder and with real encryption.

use super::file::{Entry, Folder, Tag};
use super::inventory::{absent, count_absent, passes, remove_unneeded};
use super::list::ListWriter;
use crate::catalog::tests::{key, written};
use crate::cipher::tests::RECIPIENT;
use crate::manifest::{Lists, Part, VERSION};
use crate::{Catalog, Manifest, Recipients};
use blobs::format::sealed_size;
use blobs::{BlobName, Id};
use bytes::Bytes;
use machine::control::ControlState;
use machine::keys;
use model::{Hlc, Origin, PartitionId, RegionId, TableId, TenantId, VersionVector};
use recordings::row::{self, Row};
use replication::{Change, ChangeBody, ChangeHeader, Digest, Op};
use storage::batch::Update;

/// Returns a blob of several frames, with bytes that stand in for its ciphertext.
pub(crate) fn blob(number: u8) -> (Entry, Bytes) {
    let name = BlobName { id: Id([number; 16]), tenant: TenantId::new(7), bucket: TableId::new(3) };
    let bytes = Bytes::from(vec![number; sealed_size(300_000) as usize]);
    (Entry { name, size: 300_000, hash: blake3::hash(&bytes).into() }, bytes)
}

pub(crate) fn tag(number: u8) -> Tag {
    Tag::of(&[number.to_string()])
}

pub(crate) fn copy(catalog: &Catalog, (entry, bytes): (Entry, Bytes), tag: Tag) -> std::io::Result<()> {
    let recipients = Recipients::parse(&[RECIPIENT.into()]).unwrap();
    Folder(catalog).write(&entry, (tag, &recipients), &mut [Ok(bytes)].into_iter())
}

/// Stores a full backup that names these blobs.
fn back_up(catalog: &Catalog, number: u64, blobs: &[u8], tag: Tag) -> Manifest {
    let name = || format!("c/eu/{number:010}.list");
    let mut list = ListWriter::new(&*catalog.store, &name);
    blobs.iter().for_each(|number| list.push(&blob(*number).0).unwrap());
    let part = Part { blobs: Lists { full_state: list.finish().unwrap(), increment: None }, ..Part::default() };
    let manifest = Manifest {
        version: VERSION,
        cluster: "c".into(),
        region: "eu".into(),
        number,
        full: number,
        parts: [("data-0".into(), part)].into(),
        recipients: Some(tag.into()),
        ..Manifest::default()
    };
    manifest.store(&*catalog.store, &key(1)).unwrap();
    manifest
}

fn stored(catalog: &Catalog) -> Vec<(u8, Tag)> {
    Folder(catalog).list(0..=u8::MAX).unwrap().0.into_iter().map(|(name, tag)| (name.slot(), tag)).collect()
}

#[test]
fn a_manifest_without_blobs_has_no_new_member() {
    let manifest = Manifest { parts: [("data-0".into(), Part::default())].into(), ..Manifest::default() };
    let json = serde_json::to_string(&manifest).unwrap();
    assert!(!json.contains("blobs") && !json.contains("recipients"), "{json}");
}

#[test]
fn only_the_whole_blob_is_stored_and_a_second_node_may_store_it_too() {
    let folder = tempfile::tempdir().unwrap();
    let catalog = written(folder.path(), 0, &[]);
    let (entry, bytes) = blob(1);
    back_up(&catalog, 1, &[1], tag(1));
    assert!(copy(&catalog, (entry, bytes.slice(1..)), tag(1)).is_err());
    assert!(copy(&catalog, (entry, blob(2).1), tag(1)).is_err());
    assert_eq!(count_absent(&catalog, 1..=1).unwrap(), 1);
    (0..2).for_each(|_| copy(&catalog, blob(1), tag(1)).unwrap());
    assert_eq!(count_absent(&catalog, 1..=1).unwrap(), 0);
    let (for_others, _) = absent(&catalog, 1..=1, 0..=u8::MAX, Some(tag(2))).unwrap();
    assert_eq!(Vec::from_iter(for_others.into_values()), [entry]);
}

#[test]
fn a_file_goes_with_its_last_backup_and_none_goes_while_a_list_is_damaged() {
    let folder = tempfile::tempdir().unwrap();
    let catalog = written(folder.path(), 0, &[]);
    let old = tag(1);
    let new = tag(2);
    back_up(&catalog, 1, &[1, 2, 3], old);
    back_up(&catalog, 2, &[2, 3], new);
    for (number, tag) in [(1, old), (2, old), (3, old), (2, new)] {
        copy(&catalog, blob(number), tag).unwrap();
    }
    assert_eq!(remove_unneeded(&catalog, 1, new).unwrap(), 0);
    assert_eq!(remove_unneeded(&catalog, 2, new).unwrap(), 2);
    assert_eq!(stored(&catalog), [(2, new), (3, old)], "the only file of a blob stays, whoever it is for");
    back_up(&catalog, 3, &[2], new);
    std::fs::write(folder.path().join("c/eu/0000000003.list"), b"").unwrap();
    assert!(remove_unneeded(&catalog, 3, new).unwrap_err().is_damage());
    assert_eq!(stored(&catalog).len(), 2);
}

#[test]
fn passes_cover_each_slot_once() {
    let folder = tempfile::tempdir().unwrap();
    let mut full = back_up(&written(folder.path(), 0, &[]), 1, &[1], tag(1));
    for (rows, count) in [(1, 1), (1_400_000, 3), (u64::MAX, 256)] {
        full.parts.values_mut().flat_map(|part| &mut part.blobs.full_state).for_each(|list| list.rows = rows);
        assert_eq!(passes(&full).len(), count);
        assert!(passes(&full).into_iter().flatten().eq(0..=u8::MAX));
    }
}

#[test]
fn an_increment_names_the_blobs_that_its_changes_write_also_in_a_bucket_that_is_not_known_yet() {
    let folder = tempfile::tempdir().unwrap();
    let catalog = written(folder.path(), 0, &[]);
    let entry = blob(1).0;
    let BlobName { id, tenant, bucket } = entry.name;
    let described = row::Blob { size: entry.size, hash: entry.hash, tenant_key: id, wrapped_key: vec![9; 48] };
    let part = row::UploadedPart {
        id,
        upload: id,
        number: 1,
        order: 0,
        created_ms: 0,
        md5: [0; 16],
        checksum: None,
        blob: described,
    };
    let ops = vec![
        Row::Part(part).to_op(bucket, None),
        Row::Discarded(Id([2; 16])).to_op(bucket, None),
        Op::delete(bucket, Id([3; 16]).to_string()),
    ];
    let origin = Origin::new(RegionId::new(1), 1);
    let partition = PartitionId::new(0);
    let deps = VersionVector::new();
    let header = ChangeHeader { origin, sequence: 1, hlc: Hlc::ZERO, deps, tenant, partition, schema_version: 1 };
    let change = Change::new(header, ChangeBody { request_id: None, trace: None, ops }, Digest::ZERO).encode();
    let name = || "c/eu/news.list".to_owned();
    let mut list = ListWriter::new(&*catalog.store, &name);
    list.push_row(&ControlState::default(), (keys::CHANGE, b"", Update::Put(&change))).unwrap();
    let list = list.finish().unwrap().unwrap();
    let mut found = Vec::new();
    super::list::read(catalog.store.open(&list.file, None).unwrap(), &list, &mut |one| found.push(one)).unwrap();
    assert_eq!(found, [entry]);
}
