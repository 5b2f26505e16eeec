use super::*;
use crate::{Engine as _, MemoryEngine};
use proptest::prelude::*;
use proptest::sample::Index;

const OTHER: Keyspace = Keyspace(0);
const LOG: Keyspace = Keyspace(1);
const LOGS: Logs = &[(LOG, 2)];

fn space() -> Arc<dyn StateStore> {
    MemoryEngine::new().space("rows", &["other", "log"]).unwrap()
}

fn all(space: &dyn StateStore) -> Vec<Row> {
    space.scan(LOG, Bound::Unbounded, Bound::Unbounded, false, usize::MAX).unwrap()
}

fn rows(numbers: std::ops::Range<u16>, size_bytes: usize) -> Batch {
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
    fn a_store_with_chunks_behaves_as_one_without(
        batches in prop::collection::vec(prop::collection::vec(step(), 1..4), 1..5),
        rows_min in 2..20_usize,
        scans in prop::collection::vec((bound(), bound(), any::<bool>(), 0..300_usize, prop::option::of(1..9_000_usize)), 20),
    ) {
        let plain = space();
        let chunked = Chunked::over(space(), LOGS);
        let mut next = 0_u16;
        for steps in batches {
            let mut batch = Batch::default();
            batch.put(OTHER, [1, 2, 3], [next as u8]);
            for step in steps {
                let key = move |at: Index| (at.index(usize::from(next) + 2) as u16).to_be_bytes();
                match step {
                    Step::Append(gap, count, size_bytes) => {
                        batch.append(rows(next + gap..next + gap + count, size_bytes).as_bytes()).unwrap();
                        next += gap + count;
                    }
                    Step::Delete(at) => batch.delete(LOG, key(at)),
                    Step::DeleteRange(from, to) => batch.delete_range(LOG, key(from), key(to)),
                }
            }
            plain.write(batch.clone()).unwrap();
            chunked.write(pack(batch, LOGS, rows_min).unwrap()).unwrap();
        }
        prop_assert!(all(&*chunked.frozen().unwrap()) == all(&*plain));
        prop_assert_eq!(chunked.get(OTHER, &[1, 2, 3]).unwrap(), plain.get(OTHER, &[1, 2, 3]).unwrap());
        let keys: Vec<Vec<u8>> = (0..=next).map(|number| number.to_be_bytes().to_vec()).collect();
        prop_assert!(chunked.get_many(LOG, &keys, usize::MAX).unwrap() == plain.get_many(LOG, &keys, usize::MAX).unwrap());
        for (from, to, reverse, limit, bytes_max) in scans {
            let from = from.as_ref().map(|key| &key[..]);
            let to = to.as_ref().map(|key| &key[..]);
            let scan = |space: &dyn StateStore| space.scan_within(LOG, from, to, reverse, limit, bytes_max.unwrap_or(usize::MAX)).unwrap();
            prop_assert!(scan(&*chunked) == scan(&*plain), "{from:?} {to:?} {reverse} {limit} {bytes_max:?}");
        }
    }

    #[test]
    fn arbitrary_bytes_never_panic(bytes: Vec<u8>) {
        let _ = unpack(&[&[FORMAT], &bytes[..]].concat());
        let _ = unpack(&[&[FORMAT], &zstd::bulk::compress(&bytes, 1).unwrap()[..]].concat());
    }
}

#[test]
fn a_chunk_ends_with_its_size_and_before_another_byte_of_the_key_changes() {
    let keys = |batch| pack(batch, LOGS, 4).unwrap().writes().map(|(_, key, _)| key.to_vec()).collect::<Vec<_>>();
    assert_eq!(keys(rows(250..262, 1)), [[0, 255, 250], [1, 5, 0]]);
    assert_eq!(keys(rows(254..260, 1)), [&[0, 254][..], &[0, 255], &[1, 3, 0]]);
    assert_eq!(keys(rows(0..8, CHUNK_BYTES_MAX / 4 - 7)), [[0, 3, 0], [0, 7, 4]]);
}

#[test]
fn a_stored_chunk_is_golden() {
    // The header of a frame with 12 bytes, and that of its only block, which is not compressed; then two rows.
    let frame = [0x28, 0xb5, 0x2f, 0xfd, 0x20, 12, 0x61, 0, 0, 1, 2, 2, 0, 7, b'a', 1, 2, 2, 0, 9, b'b'];
    let inner = space();
    let mut batch = Batch::default();
    batch.put(LOG, [0, 9, 7], [&[1], &frame[..]].concat());
    inner.write(batch).unwrap();
    assert_eq!(all(&*Chunked::over(inner, LOGS)), [(vec![0, 7], b"a".to_vec()), (vec![0, 9], b"b".to_vec())]);
}

#[test]
fn a_damaged_chunk_is_an_error_and_no_gap() {
    let huge = zstd::bulk::compress(rows(0..2, CHUNK_BYTES_MAX).as_bytes(), 1).unwrap();
    for damaged in [vec![], vec![FORMAT + 1], vec![FORMAT, 1, 2], [&[FORMAT], &huge[..]].concat()] {
        let inner = space();
        let mut batch = Batch::default();
        batch.put(LOG, [0, 1, 0], damaged);
        inner.write(batch).unwrap();
        let chunked = Chunked::over(inner, LOGS);
        let scan = chunked.scan(LOG, Bound::Unbounded, Bound::Unbounded, false, 9);
        for error in [scan.unwrap_err(), chunked.get(LOG, &[0, 1]).unwrap_err()] {
            assert!(error.to_string().starts_with("a chunk of rows is damaged"), "{error}");
        }
    }
}

#[test]
fn a_deleted_row_is_in_no_chunk_any_more() {
    let inner = space();
    let chunked = Chunked::over(Arc::clone(&inner), LOGS);
    chunked.write(pack(rows(0..300, 1), LOGS, 4).unwrap()).unwrap();
    let mut batch = Batch::default();
    batch.delete(LOG, [0, 7]);
    chunked.write(batch).unwrap();
    let stored: Vec<Vec<u8>> = all(&*inner).into_iter().map(|(key, _)| key).collect();
    let singles = (0..=255).filter(|last| *last != 7).map(|last| vec![0, last]);
    assert_eq!(stored, singles.chain([vec![1, 43, 0]]).collect::<Vec<_>>());
}

/// A store that returns one stored row per scan, and then splits it if it is a chunk, as a concurrent erasure would.
struct Cutting(Arc<dyn StateStore>);

impl StateStore for Cutting {
    fn scan_within(
        &self,
        keyspace: Keyspace,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        reverse: bool,
        _: usize,
        bytes_max: usize,
    ) -> io::Result<Vec<Row>> {
        let piece = self.0.scan_within(keyspace, from, to, reverse, 1, bytes_max)?;
        if let Some((key, _)) = piece.first().filter(|(key, _)| key.len() > 2) {
            let mut batch = Batch::default();
            batch.delete(LOG, [key[0], key[2] + 1]);
            Chunked::over(Arc::clone(&self.0), LOGS).write(batch)?;
        }
        Ok(piece)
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
    fn frozen(&self) -> io::Result<Arc<dyn StateStore>> {
        self.0.frozen()
    }
    fn install(&self) -> io::Result<Box<dyn Install>> {
        self.0.install()
    }
    fn size_bytes(&self) -> u64 {
        self.0.size_bytes()
    }
}

#[test]
fn a_chunk_that_is_cut_during_a_scan_gives_its_rows_once() {
    for reverse in [false, true] {
        let inner = space();
        inner.write(pack(rows(250..520, 1), LOGS, 4).unwrap()).unwrap();
        let chunked = Chunked::over(Arc::new(Cutting(Arc::clone(&inner))), LOGS);
        let found = chunked.scan(LOG, Bound::Unbounded, Bound::Unbounded, reverse, usize::MAX).unwrap();
        let mut numbers: Vec<u16> = found.iter().map(|(key, _)| u16::from_be_bytes([key[0], key[1]])).collect();
        if reverse {
            numbers.reverse();
        }
        assert_eq!(numbers, (250..520).collect::<Vec<_>>(), "reverse: {reverse}");
        assert_eq!(all(&*inner).len(), 270 - 3, "each of the three chunks was split");
    }
}
