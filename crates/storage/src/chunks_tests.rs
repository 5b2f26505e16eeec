use super::*;
use crate::{Engine as _, MemoryEngine};
use proptest::prelude::*;
use proptest::sample::Index;

const OTHER: Keyspace = Keyspace(0);
const LOG: Keyspace = Keyspace(1);
const LOGS: LogKeyspaces = &[(LOG, 2)];

fn new_store() -> Arc<dyn StateStore> {
    MemoryEngine::new().state_store("rows", &["other", "log"]).unwrap()
}

fn all_rows(store: &dyn StateStore) -> Vec<Row> {
    store.scan(LOG, Bound::Unbounded, Bound::Unbounded, false, usize::MAX).unwrap()
}

fn batch_of_rows(numbers: std::ops::Range<u16>, size_bytes: usize) -> Batch {
    let mut batch = Batch::default();
    numbers.for_each(|number| batch.put(LOG, number.to_be_bytes(), vec![number as u8; size_bytes]));
    batch
}

#[derive(Clone, Debug)]
enum Step {
    /// Rows after a gap: its size, their number, and the size of each.
    Append(u16, u16, usize),
    Delete(Index),
    DeleteRange(Index, Index),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (0..3_u16, 1..120_u16, prop::sample::select(&[0, 9, 9, 2_000][..])).prop_map(|(gap, count, size)| Step::Append(gap, count, size)),
        1 => Just(Step::Append(0, 2, CHUNK_BYTES_MAX)),
        2 => any::<Index>().prop_map(Step::Delete),
        2 => any::<(Index, Index)>().prop_map(|(from, to)| Step::DeleteRange(from, to)),
    ]
}

fn bound() -> impl Strategy<Value = Bound<[u8; 2]>> {
    let key = || (0..400_u16).prop_map(u16::to_be_bytes);
    prop_oneof![Just(Bound::Unbounded), key().prop_map(Bound::Included), key().prop_map(Bound::Excluded)]
}

proptest! {
    #[test]
    fn chunked_store_matches_plain_store(
        batches in prop::collection::vec(prop::collection::vec(step(), 1..4), 1..5),
        rows_min in 2..20_usize,
        scans in prop::collection::vec((bound(), bound(), any::<bool>(), 0..300_usize, prop::option::of(1..9_000_usize)), 20),
    ) {
        let plain = new_store();
        let chunked = ChunkedStore::wrap(new_store(), LOGS);
        let mut next = 0_u16;
        for steps in batches {
            let mut batch = Batch::default();
            batch.put(OTHER, [1, 2, 3], [next as u8]);
            for step in steps {
                let key = move |index: Index| (index.index(usize::from(next) + 2) as u16).to_be_bytes();
                match step {
                    Step::Append(gap, count, size_bytes) => {
                        batch.append(batch_of_rows(next + gap..next + gap + count, size_bytes).as_bytes()).unwrap();
                        next += gap + count;
                    }
                    Step::Delete(index) => batch.delete(LOG, key(index)),
                    Step::DeleteRange(from, to) => batch.delete_range(LOG, key(from), key(to)),
                }
            }
            plain.write(batch.clone()).unwrap();
            chunked.write(pack(batch, LOGS, rows_min).unwrap()).unwrap();
        }
        prop_assert!(all_rows(&*chunked.frozen_view().unwrap()) == all_rows(&*plain));
        prop_assert_eq!(chunked.get(OTHER, &[1, 2, 3]).unwrap(), plain.get(OTHER, &[1, 2, 3]).unwrap());
        let keys: Vec<Vec<u8>> = (0..=next).map(|number| number.to_be_bytes().to_vec()).collect();
        prop_assert!(chunked.get_many(LOG, &keys, usize::MAX).unwrap() == plain.get_many(LOG, &keys, usize::MAX).unwrap());
        for (from, to, reverse, limit, bytes_max) in scans {
            let from = from.as_ref().map(|key| &key[..]);
            let to = to.as_ref().map(|key| &key[..]);
            let scan = |store: &dyn StateStore| store.scan_bounded(LOG, from, to, reverse, limit, bytes_max.unwrap_or(usize::MAX)).unwrap();
            prop_assert!(scan(&*chunked) == scan(&*plain), "{from:?} {to:?} {reverse} {limit} {bytes_max:?}");
        }
    }

    #[test]
    fn chunk_unpacking_never_panics_on_arbitrary_bytes(bytes: Vec<u8>) {
        let _ = unpack(&[&[FORMAT], &bytes[..]].concat());
        let _ = unpack(&[&[FORMAT], &zstd::bulk::compress(&bytes, 1).unwrap()[..]].concat());
    }
}

#[test]
fn row_chunk_ends_at_size_limit_or_key_prefix_change() {
    let keys = |batch| pack(batch, LOGS, 4).unwrap().writes().map(|(_, key, _)| key.to_vec()).collect::<Vec<_>>();
    assert_eq!(keys(batch_of_rows(250..262, 1)), [[0, 255, 250], [1, 5, 0]]);
    assert_eq!(keys(batch_of_rows(254..260, 1)), [&[0, 254][..], &[0, 255], &[1, 3, 0]]);
    assert_eq!(keys(batch_of_rows(0..8, CHUNK_BYTES_MAX / 4 - 7)), [[0, 3, 0], [0, 7, 4]]);
}

#[test]
fn golden_compressed_chunk_decodes_to_expected_rows() {
    // The header of a frame with 12 bytes, and that of its only block, which is not compressed; then two rows.
    let frame = [0x28, 0xb5, 0x2f, 0xfd, 0x20, 12, 0x61, 0, 0, 1, 2, 2, 0, 7, b'a', 1, 2, 2, 0, 9, b'b'];
    let inner = new_store();
    let mut batch = Batch::default();
    batch.put(LOG, [0, 9, 7], [&[1], &frame[..]].concat());
    inner.write(batch).unwrap();
    assert_eq!(all_rows(&*ChunkedStore::wrap(inner, LOGS)), [(vec![0, 7], b"a".to_vec()), (vec![0, 9], b"b".to_vec())]);
}

#[test]
fn reading_damaged_row_chunk_returns_error() {
    let huge = zstd::bulk::compress(batch_of_rows(0..2, CHUNK_BYTES_MAX).as_bytes(), 1).unwrap();
    for damaged in [vec![], vec![FORMAT + 1], vec![FORMAT, 1, 2], [&[FORMAT], &huge[..]].concat()] {
        let inner = new_store();
        let mut batch = Batch::default();
        batch.put(LOG, [0, 1, 0], damaged);
        inner.write(batch).unwrap();
        let chunked = ChunkedStore::wrap(inner, LOGS);
        let scan = chunked.scan(LOG, Bound::Unbounded, Bound::Unbounded, false, 9);
        for error in [scan.unwrap_err(), chunked.get(LOG, &[0, 1]).unwrap_err()] {
            assert!(error.to_string().starts_with("a chunk of rows is damaged"), "{error}");
        }
    }
}

#[test]
fn deleting_one_row_splits_its_chunk_into_single_rows() {
    let inner = new_store();
    let chunked = ChunkedStore::wrap(Arc::clone(&inner), LOGS);
    chunked.write(pack(batch_of_rows(0..300, 1), LOGS, 4).unwrap()).unwrap();
    let mut batch = Batch::default();
    batch.delete(LOG, [0, 7]);
    chunked.write(batch).unwrap();
    let stored: Vec<Vec<u8>> = all_rows(&*inner).into_iter().map(|(key, _)| key).collect();
    let singles = (0..=255).filter(|last| *last != 7).map(|last| vec![0, last]);
    assert_eq!(stored, singles.chain([vec![1, 43, 0]]).collect::<Vec<_>>());
}

/// A store that returns one stored row per scan, and then splits it if it is a chunk, as a concurrent erasure would.
struct SplittingStore(Arc<dyn StateStore>);

impl StateStore for SplittingStore {
    fn scan_bounded(
        &self,
        keyspace: Keyspace,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        reverse: bool,
        _: usize,
        bytes_max: usize,
    ) -> io::Result<Vec<Row>> {
        let page = self.0.scan_bounded(keyspace, from, to, reverse, 1, bytes_max)?;
        if let Some((key, _)) = page.first().filter(|(key, _)| key.len() > 2) {
            let mut batch = Batch::default();
            batch.delete(LOG, [key[0], key[2] + 1]);
            ChunkedStore::wrap(Arc::clone(&self.0), LOGS).write(batch)?;
        }
        Ok(page)
    }
    fn get(&self, keyspace: Keyspace, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.0.get(keyspace, key)
    }
    fn write(&self, batch: Batch) -> io::Result<()> {
        self.0.write(batch)
    }
    fn flush(&self) -> io::Result<()> {
        self.0.flush()
    }
    fn checkpoint(&self) -> io::Result<Arc<dyn Checkpoint>> {
        self.0.checkpoint()
    }
    fn frozen_view(&self) -> io::Result<Arc<dyn StateStore>> {
        self.0.frozen_view()
    }
    fn start_install(&self) -> io::Result<Box<dyn CheckpointInstaller>> {
        self.0.start_install()
    }
    fn size_bytes(&self) -> u64 {
        self.0.size_bytes()
    }
}

#[test]
fn scan_returns_rows_once_if_chunk_is_split_concurrently() {
    for reverse in [false, true] {
        let inner = new_store();
        inner.write(pack(batch_of_rows(250..520, 1), LOGS, 4).unwrap()).unwrap();
        let chunked = ChunkedStore::wrap(Arc::new(SplittingStore(Arc::clone(&inner))), LOGS);
        let scanned = chunked.scan(LOG, Bound::Unbounded, Bound::Unbounded, reverse, usize::MAX).unwrap();
        let mut numbers: Vec<u16> = scanned.iter().map(|(key, _)| u16::from_be_bytes([key[0], key[1]])).collect();
        if reverse {
            numbers.reverse();
        }
        assert_eq!(numbers, (250..520).collect::<Vec<_>>(), "reverse: {reverse}");
        assert_eq!(all_rows(&*inner).len(), 270 - 3, "each of the three chunks was split");
    }
}
