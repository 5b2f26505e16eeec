//! Tests of the contract that the disk and memory stores share, and of their behaviour after a crash.

use super::{CountingFiles, DiskFiles, Drift, Files, MemoryFiles};
use crate::{BlobName, Id};
use model::time::Clock;
use model::{TableId, TenantId};
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

struct FixedClock;

impl Clock for FixedClock {
    fn wall_ms(&self) -> u64 {
        1_000
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }
}

fn blob_name(slot: u8, fill_byte: u8) -> BlobName {
    let mut id = Id([fill_byte; 16]);
    id.0[0] = slot;
    BlobName { id, tenant: TenantId::new(7), bucket: TableId::new(3) }
}

fn put(files: &dyn Files, name: BlobName, bytes: &[u8], sync: bool) {
    let mut file = files.create(name, None).unwrap();
    bytes.chunks(1 << 20).for_each(|piece| file.write(piece).unwrap());
    file.commit(sync).unwrap();
}

fn get(files: &dyn Files, name: BlobName) -> Option<Vec<u8>> {
    files.open(name).unwrap().map(|file| file.read_at(0, file.size() as usize).unwrap().to_vec())
}

fn is_storage_full<T>(result: io::Result<T>) -> bool {
    result.is_err_and(|error| error.kind() == ErrorKind::StorageFull)
}

fn check_store_contract(files: &dyn Files) {
    let first = blob_name(9, 1);
    let second = blob_name(9, 2);
    let large = vec![5; 5 << 20];
    put(files, second, &large, true);
    put(files, blob_name(10, 1), b"another slot", true);
    let mut file = files.create(first, Some(5)).unwrap();
    file.write(b"first").unwrap();
    assert_eq!((get(files, first), files.list(9).unwrap().len()), (None, 1));
    file.commit(true).unwrap();
    let listed: Vec<_> =
        files.list(9).unwrap().iter().map(|entry| (entry.name, entry.size, entry.written_ms > 0)).collect();
    assert_eq!(listed, [(first, 5, true), (second, 5 << 20, true)]);
    assert!(get(files, second) == Some(large) && files.list(11).unwrap().is_empty());

    let opened = files.open(first).unwrap().unwrap();
    files.create(first, None).unwrap().write(b"dropped").unwrap();
    assert_eq!(get(files, first).unwrap(), b"first");
    put(files, first, b"second", true);
    assert_eq!(get(files, first).unwrap(), b"second");
    files.remove(first).unwrap();
    files.remove(first).unwrap();
    assert_eq!(get(files, first), None);
    assert_eq!(opened.read_at(1, 3).unwrap().to_vec(), b"irs");
    assert!(opened.read_at(3, 3).is_err());

    // The margins are wide, because other programs use the disk too.
    let two_thirds = Some(files.free_bytes().unwrap() / 3 * 2);
    let preallocated = files.create(first, two_thirds).unwrap();
    assert!(is_storage_full(files.create(second, two_thirds)) && is_storage_full(files.create(second, Some(u64::MAX))));
    drop(preallocated);
    assert!(files.create(second, two_thirds).is_ok());
}

#[test]
fn disk_blob_store_removes_unfinished_files_on_restart() {
    let data = tempfile::tempdir().unwrap();
    let folder = data.path().join("recordings");
    let temp_file_count = || std::fs::read_dir(folder.join("incoming")).unwrap().count();
    let disk = DiskFiles::open(&folder, Some(0)).unwrap();
    check_store_contract(&disk);
    assert_eq!(temp_file_count(), 0);
    std::fs::remove_dir_all(folder.join("09")).unwrap();
    put(&disk, blob_name(9, 1), b"kept", true);
    std::mem::forget(disk.create(blob_name(9, 2), None).unwrap());
    assert_eq!(temp_file_count(), 1);

    let disk = DiskFiles::open(&folder, Some(u64::MAX)).unwrap();
    assert_eq!((temp_file_count(), disk.free_bytes().unwrap()), (0, 0));
    assert_eq!(get(&disk, blob_name(9, 1)).unwrap(), b"kept");
    assert!(is_storage_full(disk.create(blob_name(9, 2), None)));
}

#[test]
fn memory_store_keeps_only_synced_files_after_crash() {
    check_store_contract(&MemoryFiles::new(Arc::new(FixedClock)));
    let memory = MemoryFiles::new(Arc::new(FixedClock));
    put(&memory, blob_name(1, 1), b"abc", true);
    put(&memory, blob_name(1, 2), b"unsynced", false);
    memory.set_free_bytes(4);
    let mut uncommitted = memory.create(blob_name(1, 3), None).unwrap();
    uncommitted.write(b"four").unwrap();
    assert!(is_storage_full(uncommitted.write(b"!")));
    memory.crash();
    assert!(uncommitted.commit(true).is_err());
    memory.damage(blob_name(1, 1));
    assert_eq!((memory.contents(), memory.free_bytes().unwrap()), (vec![(blob_name(1, 1), b"acc".to_vec())], 12));
}

#[test]
fn blob_usage_tracking_detects_files_added_or_removed_externally() {
    let memory = MemoryFiles::new(Arc::new(FixedClock));
    put(&memory, blob_name(1, 1), b"one", true);
    let counted = CountingFiles::new(Arc::new(memory.clone()));
    assert_eq!(counted.take_drift().unwrap(), Drift::default());
    put(&counted, blob_name(1, 2), b"second", true);
    counted.remove(blob_name(1, 1)).unwrap();
    assert_eq!(counted.take_drift().unwrap(), Drift::default());

    memory.remove(blob_name(1, 2)).unwrap();
    put(&counted, blob_name(1, 3), b"a later one", true);
    put(&memory, blob_name(2, 1), b"back", true);
    assert_eq!(counted.take_drift().unwrap(), Drift { lost_bytes: 6, gained_bytes: 4 });
    assert_eq!(counted.take_drift().unwrap(), Drift::default());
}

#[test]
fn blob_stub_reports_size_of_original_file() {
    let folder = tempfile::tempdir().unwrap();
    let stores: [Arc<dyn Files>; 2] =
        [Arc::new(DiskFiles::open(folder.path(), Some(0)).unwrap()), Arc::new(MemoryFiles::new(Arc::new(FixedClock)))];
    for files in stores.map(CountingFiles::new) {
        let listed = || Vec::from_iter(files.list(1).unwrap().iter().map(|entry| (entry.size, entry.is_stub)));
        put(&files, blob_name(1, 1), b"bytes", true);
        assert_eq!(listed(), [(5, false)]);
        files.put_stub(blob_name(1, 1), 5).unwrap();
        files.put_stub(blob_name(1, 2), 5 << 30).unwrap();
        assert_eq!(listed(), [(5, true), (5 << 30, true)]);
        let stub = files.open(blob_name(1, 1)).unwrap().unwrap();
        assert!(stub.is_stub() && stub.size() == 5 && stub.read_at(0, 1).is_err());
        put(&files, blob_name(1, 1), b"bytes", true);
        files.remove(blob_name(1, 2)).unwrap();
        assert_eq!((listed(), get(&files, blob_name(1, 1)).unwrap()), (vec![(5, false)], b"bytes".to_vec()));
        assert_eq!(files.take_drift().unwrap(), Drift::default());
    }
}
