//! The tests that both stores must pass, and those of their crashes.

use super::{Counted, Disk, Drift, Files, Memory};
use crate::{BlobName, Id};
use model::time::Clock;
use model::{TableId, TenantId};
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

struct Stopped;

impl Clock for Stopped {
    fn wall_ms(&self) -> u64 {
        1_000
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }
}

fn name(slot: u8, rest: u8) -> BlobName {
    let mut id = Id([rest; 16]);
    id.0[0] = slot;
    BlobName { id, tenant: TenantId::new(7), bucket: TableId::new(3) }
}

fn put(files: &dyn Files, name: BlobName, bytes: &[u8], syncs: bool) {
    let mut file = files.create(name, None).unwrap();
    bytes.chunks(1 << 20).for_each(|piece| file.write(piece).unwrap());
    file.commit(syncs).unwrap();
}

fn get(files: &dyn Files, name: BlobName) -> Option<Vec<u8>> {
    files.open(name).unwrap().map(|file| file.read_at(0, file.size() as usize).unwrap().to_vec())
}

fn is_full<T>(result: io::Result<T>) -> bool {
    result.is_err_and(|error| error.kind() == ErrorKind::StorageFull)
}

fn suite(files: &dyn Files) {
    let one = name(9, 1);
    let two = name(9, 2);
    let large = vec![5; 5 << 20];
    put(files, two, &large, true);
    put(files, name(10, 1), b"another slot", true);
    let mut file = files.create(one, Some(5)).unwrap();
    file.write(b"first").unwrap();
    assert_eq!((get(files, one), files.list(9).unwrap().len()), (None, 1));
    file.commit(true).unwrap();
    let listed: Vec<_> = files.list(9).unwrap().iter().map(|it| (it.name, it.size, it.written_ms > 0)).collect();
    assert_eq!(listed, [(one, 5, true), (two, 5 << 20, true)]);
    assert!(get(files, two) == Some(large) && files.list(11).unwrap().is_empty());

    let opened = files.open(one).unwrap().unwrap();
    files.create(one, None).unwrap().write(b"dropped").unwrap();
    assert_eq!(get(files, one).unwrap(), b"first");
    put(files, one, b"second", true);
    assert_eq!(get(files, one).unwrap(), b"second");
    files.remove(one).unwrap();
    files.remove(one).unwrap();
    assert_eq!(get(files, one), None);
    assert_eq!(opened.read_at(1, 3).unwrap().to_vec(), b"irs");
    assert!(opened.read_at(3, 3).is_err());

    // The margins are wide, because other programs use the disk too.
    let most = Some(files.room().unwrap() / 3 * 2);
    let announced = files.create(one, most).unwrap();
    assert!(is_full(files.create(two, most)) && is_full(files.create(two, Some(u64::MAX))));
    drop(announced);
    assert!(files.create(two, most).is_ok());
}

#[test]
fn a_disk_passes_the_suite_keeps_its_reserve_and_removes_unfinished_files() {
    let data = tempfile::tempdir().unwrap();
    let folder = data.path().join("recordings");
    let unfinished = || std::fs::read_dir(folder.join("incoming")).unwrap().count();
    let disk = Disk::open(&folder, Some(0)).unwrap();
    suite(&disk);
    assert_eq!(unfinished(), 0);
    std::fs::remove_dir_all(folder.join("09")).unwrap();
    put(&disk, name(9, 1), b"kept", true);
    std::mem::forget(disk.create(name(9, 2), None).unwrap());
    assert_eq!(unfinished(), 1);

    let disk = Disk::open(&folder, Some(u64::MAX)).unwrap();
    assert_eq!((unfinished(), disk.room().unwrap()), (0, 0));
    assert_eq!(get(&disk, name(9, 1)).unwrap(), b"kept");
    assert!(is_full(disk.create(name(9, 2), None)));
}

#[test]
fn memory_passes_the_suite_and_a_crash_keeps_only_synced_files() {
    suite(&Memory::new(Arc::new(Stopped)));
    let memory = Memory::new(Arc::new(Stopped));
    put(&memory, name(1, 1), b"abc", true);
    put(&memory, name(1, 2), b"unsynced", false);
    memory.set_room(4);
    let mut open = memory.create(name(1, 3), None).unwrap();
    open.write(b"four").unwrap();
    assert!(is_full(open.write(b"!")));
    memory.crash();
    assert!(open.commit(true).is_err());
    memory.damage(name(1, 1));
    assert_eq!((memory.contents(), memory.room().unwrap()), (vec![(name(1, 1), b"acc".to_vec())], 12));
}

#[test]
fn only_changes_behind_the_store_are_drift_and_its_own_next_change_does_not_hide_them() {
    let memory = Memory::new(Arc::new(Stopped));
    put(&memory, name(1, 1), b"one", true);
    let counted = Counted::new(Arc::new(memory.clone()));
    assert_eq!(counted.drift().unwrap(), Drift::default());
    put(&counted, name(1, 2), b"second", true);
    counted.remove(name(1, 1)).unwrap();
    assert_eq!(counted.drift().unwrap(), Drift::default());

    memory.remove(name(1, 2)).unwrap();
    put(&counted, name(1, 3), b"a later one", true);
    put(&memory, name(2, 1), b"back", true);
    assert_eq!(counted.drift().unwrap(), Drift { lost_bytes: 6, gained_bytes: 4 });
    assert_eq!(counted.drift().unwrap(), Drift::default());
}

#[test]
fn a_stub_keeps_the_size_of_its_file_and_a_file_replaces_it() {
    let folder = tempfile::tempdir().unwrap();
    let stores: [Arc<dyn Files>; 2] =
        [Arc::new(Disk::open(folder.path(), Some(0)).unwrap()), Arc::new(Memory::new(Arc::new(Stopped)))];
    for files in stores.map(Counted::new) {
        let listed = || Vec::from_iter(files.list(1).unwrap().iter().map(|entry| (entry.size, entry.is_stub)));
        put(&files, name(1, 1), b"bytes", true);
        assert_eq!(listed(), [(5, false)]);
        files.put_stub(name(1, 1), 5).unwrap();
        files.put_stub(name(1, 2), 5 << 30).unwrap();
        assert_eq!(listed(), [(5, true), (5 << 30, true)]);
        let stub = files.open(name(1, 1)).unwrap().unwrap();
        assert!(stub.is_stub() && stub.size() == 5 && stub.read_at(0, 1).is_err());
        put(&files, name(1, 1), b"bytes", true);
        files.remove(name(1, 2)).unwrap();
        assert_eq!((listed(), get(&files, name(1, 1)).unwrap()), (vec![(5, false)], b"bytes".to_vec()));
        assert_eq!(files.drift().unwrap(), Drift::default());
    }
}
