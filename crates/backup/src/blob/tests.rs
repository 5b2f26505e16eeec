//! Tests of lists and files together, in a folder and with real encryption.

use super::file::{BlobEntry, BlobFolder, RecipientsTag};
use super::inventory::{count_missing, find_missing, remove_unreferenced, slot_ranges};
use super::list::BlobListWriter;
use crate::catalog::tests::{catalog_with_backups, signing_key};
use crate::cipher::tests::RECIPIENT;
use crate::manifest::{BlobLists, ManifestPart, VERSION};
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
pub(crate) fn sample_blob(number: u8) -> (BlobEntry, Bytes) {
    let name = BlobName { id: Id([number; 16]), tenant: TenantId::new(7), bucket: TableId::new(3) };
    let bytes = Bytes::from(vec![number; sealed_size(300_000) as usize]);
    (BlobEntry { name, size: 300_000, hash: blake3::hash(&bytes).into() }, bytes)
}

pub(crate) fn sample_tag(number: u8) -> RecipientsTag {
    RecipientsTag::new(&[number.to_string()])
}

pub(crate) fn store_blob(
    catalog: &Catalog,
    (entry, bytes): (BlobEntry, Bytes),
    tag: RecipientsTag,
) -> std::io::Result<()> {
    let recipients = Recipients::parse(&[RECIPIENT.into()]).unwrap();
    BlobFolder(catalog).write(&entry, (tag, &recipients), &mut [Ok(bytes)].into_iter())
}

/// Stores a full backup that names these blobs.
fn store_full_backup(catalog: &Catalog, number: u64, blobs: &[u8], tag: RecipientsTag) -> Manifest {
    let name = || format!("c/eu/{number:010}.list");
    let mut list = BlobListWriter::new(&*catalog.store, &name);
    blobs.iter().for_each(|number| list.push(&sample_blob(*number).0).unwrap());
    let part = ManifestPart {
        blobs: BlobLists { full_state: list.finish().unwrap(), increment: None },
        ..ManifestPart::default()
    };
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
    manifest.store(&*catalog.store, &signing_key(1)).unwrap();
    manifest
}

fn stored_files(catalog: &Catalog) -> Vec<(u8, RecipientsTag)> {
    BlobFolder(catalog).list(0..=u8::MAX).unwrap().0.into_iter().map(|(name, tag)| (name.slot(), tag)).collect()
}

#[test]
fn manifest_without_blobs_omits_blob_fields() {
    let manifest = Manifest { parts: [("data-0".into(), ManifestPart::default())].into(), ..Manifest::default() };
    let json = serde_json::to_string(&manifest).unwrap();
    assert!(!json.contains("blobs") && !json.contains("recipients"), "{json}");
}

#[test]
fn blob_write_is_verified_and_idempotent() {
    let folder = tempfile::tempdir().unwrap();
    let catalog = catalog_with_backups(folder.path(), 0, &[]);
    let (entry, bytes) = sample_blob(1);
    store_full_backup(&catalog, 1, &[1], sample_tag(1));
    assert!(store_blob(&catalog, (entry, bytes.slice(1..)), sample_tag(1)).is_err());
    assert!(store_blob(&catalog, (entry, sample_blob(2).1), sample_tag(1)).is_err());
    assert_eq!(count_missing(&catalog, 1..=1).unwrap(), 1);
    (0..2).for_each(|_| store_blob(&catalog, sample_blob(1), sample_tag(1)).unwrap());
    assert_eq!(count_missing(&catalog, 1..=1).unwrap(), 0);
    let (for_others, _) = find_missing(&catalog, 1..=1, 0..=u8::MAX, Some(sample_tag(2))).unwrap();
    assert_eq!(Vec::from_iter(for_others.into_values()), [entry]);
}

#[test]
fn backup_cleanup_removes_only_unreferenced_blobs() {
    let folder = tempfile::tempdir().unwrap();
    let catalog = catalog_with_backups(folder.path(), 0, &[]);
    let old = sample_tag(1);
    let new = sample_tag(2);
    store_full_backup(&catalog, 1, &[1, 2, 3], old);
    store_full_backup(&catalog, 2, &[2, 3], new);
    for (number, tag) in [(1, old), (2, old), (3, old), (2, new)] {
        store_blob(&catalog, sample_blob(number), tag).unwrap();
    }
    assert_eq!(remove_unreferenced(&catalog, 1, new).unwrap(), 0);
    assert_eq!(remove_unreferenced(&catalog, 2, new).unwrap(), 2);
    assert_eq!(stored_files(&catalog), [(2, new), (3, old)], "the only file of a blob stays, whoever it is for");
    store_full_backup(&catalog, 3, &[2], new);
    std::fs::write(folder.path().join("c/eu/0000000003.list"), b"").unwrap();
    assert!(remove_unreferenced(&catalog, 3, new).unwrap_err().is_damage());
    assert_eq!(stored_files(&catalog).len(), 2);
}

#[test]
fn blob_inventory_is_split_into_ranges_without_gaps_or_overlaps() {
    let folder = tempfile::tempdir().unwrap();
    let mut full = store_full_backup(&catalog_with_backups(folder.path(), 0, &[]), 1, &[1], sample_tag(1));
    for (rows, count) in [(1, 1), (1_400_000, 3), (u64::MAX, 256)] {
        full.parts.values_mut().flat_map(|part| &mut part.blobs.full_state).for_each(|list| list.rows = rows);
        assert_eq!(slot_ranges(&full).len(), count);
        assert!(slot_ranges(&full).into_iter().flatten().eq(0..=u8::MAX));
    }
}

#[test]
fn incremental_backup_lists_blobs_of_newly_created_bucket() {
    let folder = tempfile::tempdir().unwrap();
    let catalog = catalog_with_backups(folder.path(), 0, &[]);
    let entry = sample_blob(1).0;
    let BlobName { id, tenant, bucket } = entry.name;
    let blob_info = row::Blob { size: entry.size, hash: entry.hash, tenant_key: id, wrapped_key: vec![9; 48] };
    let part = row::UploadedPart {
        id,
        upload: id,
        number: 1,
        order: 0,
        created_ms: 0,
        md5: [0; 16],
        checksum: None,
        blob: blob_info,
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
    let mut list = BlobListWriter::new(&*catalog.store, &name);
    list.push_row(&ControlState::default(), (keys::CHANGE, b"", Update::Put(&change))).unwrap();
    let list = list.finish().unwrap().unwrap();
    let mut entries = Vec::new();
    super::list::read(catalog.store.open(&list.file, None).unwrap(), &list, &mut |listed| entries.push(listed))
        .unwrap();
    assert_eq!(entries, [entry]);
}
