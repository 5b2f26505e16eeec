use super::*;
use proptest::prelude::*;

fn test_cipher() -> FileCipher {
    encryption::testing::file_cipher(1)
}

fn letter(text: &str) -> DeadLetter {
    let raw = text.to_owned().into();
    let record = Record { source: SourceKind::Syslog, received_ms: 1, position: None, tenant: None, raw, fields: None };
    DeadLetter::new(2, &"parse".into(), &record, &DeadLetterReason::NoMatch)
}

fn listed_texts(folder: &Path) -> Vec<String> {
    let (letters, unreadable) = list(folder, &test_cipher()).unwrap();
    assert_eq!(unreadable, 0);
    let raw = |letter: DeadLetter| Record::try_from(letter.event).unwrap().raw;
    letters.into_iter().map(|(_, letter)| String::from_utf8(raw(letter).to_vec()).unwrap()).collect()
}

#[test]
fn dead_letters_can_be_listed_dropped_and_replayed() {
    let folder = tempfile::tempdir().unwrap();
    let mut store = DeadLetterStore::open(folder.path(), &test_cipher(), BYTES_MAX).unwrap();
    store.append(&[letter("a"), letter("b"), letter("c")]).unwrap();
    let (letters, _) = list(folder.path(), &test_cipher()).unwrap();
    record_view(folder.path(), &test_cipher(), &letters[1..2], "eve").unwrap();
    drop_letters(folder.path(), &test_cipher(), &[letters[0].0], "ann").unwrap();
    assert_eq!(listed_texts(folder.path()), ["b", "c"]);
    let sample = DeadLetter { is_sample: true, ..letter("s") };
    store.append(&[sample]).unwrap();
    assert_eq!(
        replay(folder.path(), &test_cipher(), &list(folder.path(), &test_cipher()).unwrap().0, "bob").unwrap(),
        2
    );
    assert_eq!(listed_texts(folder.path()), ["s"]);
    assert_eq!(pending_replays(folder.path(), &test_cipher()).unwrap()[0].1.letters, [letter("b"), letter("c")]);
    let mut operations = pending_operations(folder.path(), &test_cipher()).unwrap();
    operations.sort();
    let operations: Vec<_> =
        operations.into_iter().map(|(_, operation)| (operation.kind, operation.by, operation.letters)).collect();
    let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
    assert_eq!(
        operations,
        [
            (LetterOperationKind::Drop, "ann".to_owned(), names(&["1-1"])),
            (LetterOperationKind::Replay, "bob".to_owned(), names(&["1-2", "1-3"])),
            (LetterOperationKind::View, "eve".to_owned(), names(&["1-2"])),
        ]
    );
}

#[test]
fn overlong_dead_letter_leaves_others_readable() {
    let folder = tempfile::tempdir().unwrap();
    let mut store = DeadLetterStore::open(folder.path(), &test_cipher(), BYTES_MAX).unwrap();
    store.append(&[letter("a"), letter(&"x".repeat(LINE_BYTES_MAX as usize)), letter("b")]).unwrap();
    let (letters, unreadable) = list(folder.path(), &test_cipher()).unwrap();
    assert_eq!((letters.len(), unreadable), (2, 1));
    assert_eq!(letters[1].0, LetterId { file: 1, line: 3 });
}

#[test]
fn dead_letter_store_deletes_oldest_file_at_size_limit() {
    let folder = tempfile::tempdir().unwrap();
    let mut store = DeadLetterStore::open(folder.path(), &test_cipher(), 16 * 1024).unwrap();
    for number in 0..1_000 {
        store.append(&[letter(&number.to_string())]).unwrap();
        assert!(store.size_bytes() <= 16 * 1024);
    }
    assert!(store.evicted_file_count() > 0);
    assert_eq!(listed_texts(folder.path()).last().unwrap(), "999");
    let newest = list(folder.path(), &test_cipher()).unwrap().0.pop().unwrap().0;
    drop_letters(folder.path(), &test_cipher(), &[LetterId { file: 1, line: 1 }, newest], "ann").unwrap();
    DeadLetterStore::open(folder.path(), &test_cipher(), 16 * 1024).unwrap();
    assert_eq!(read_removed_ids(folder.path()).unwrap(), BTreeSet::from([newest]));
}

#[test]
fn encrypting_plaintext_dead_letters_preserves_their_ids() {
    let folder = tempfile::tempdir().unwrap();
    let mut store = DeadLetterStore::open(folder.path(), &FileCipher::plain(), BYTES_MAX).unwrap();
    store.append(&[letter("a"), letter("b")]).unwrap();
    let (before, _) = list(folder.path(), &FileCipher::plain()).unwrap();
    let has_plaintext = || std::fs::read(file_path(folder.path(), 1)).unwrap().windows(5).any(|part| part == b"parse");
    assert!(has_plaintext());
    DeadLetterStore::open(folder.path(), &test_cipher(), BYTES_MAX).unwrap().append(&[letter("c")]).unwrap();
    let (after, _) = list(folder.path(), &test_cipher()).unwrap();
    assert!(!has_plaintext() && after[..2] == before && after.len() == 3);
    assert!(list(folder.path(), &FileCipher::plain()).unwrap_err().to_string().contains("no root key"));
}

proptest! {
    #[test]
    fn crash_loses_only_partly_written_dead_letter(count in 1..6_usize, cut_index: proptest::sample::Index) {
        let folder = tempfile::tempdir().unwrap();
        let mut store = DeadLetterStore::open(folder.path(), &test_cipher(), BYTES_MAX).unwrap();
        let mut ends = Vec::new();
        for number in 0..count {
            store.append(&[letter(&number.to_string())]).unwrap();
            ends.push(store.size_bytes() as usize);
        }
        drop(store);
        let path = file_path(folder.path(), 1);
        let bytes = std::fs::read(&path).unwrap();
        let cut = cut_index.index(bytes.len() + 1);
        std::fs::write(&path, &bytes[..cut]).unwrap();
        let mut store = DeadLetterStore::open(folder.path(), &test_cipher(), BYTES_MAX).unwrap();
        store.append(&[letter("after")]).unwrap();
        let mut expected: Vec<String> = (0..count).filter(|n| ends[*n] <= cut).map(|n| n.to_string()).collect();
        expected.push("after".into());
        prop_assert_eq!(listed_texts(folder.path()), expected);
    }
    #[test]
    fn dead_letter_store_never_panics_on_arbitrary_files(bytes: Vec<u8>, removed_ids in "\\PC*") {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(file_path(folder.path(), 1), bytes).unwrap();
        std::fs::write(folder.path().join(REMOVED_FILE), removed_ids).unwrap();
        let _ = list(folder.path(), &test_cipher()).unwrap();
        DeadLetterStore::open(folder.path(), &test_cipher(), BYTES_MAX).unwrap().append(&[letter("x")]).unwrap();
    }
}

#[test]
fn noisy_tenant_evicts_only_its_own_dead_letters() {
    let folder = tempfile::tempdir().unwrap();
    let cipher = FileCipher::plain();
    let tenant_letter = |tenant: &str, at_ms| {
        let mut letter =
            DeadLetter::from_damage(at_ms, &"sink".into(), &DeadLetterReason::Damaged { bytes: 1, records: 1 });
        letter.event.tenant = Some(tenant.into());
        letter
    };
    let mut ids = BTreeMap::new();
    for round in 0..8 {
        let mut store = DeadLetterStore::open(folder.path(), &cipher, 16_000).unwrap();
        store.append(&[tenant_letter("noisy", round), tenant_letter("quiet", round)]).unwrap();
        // The last batch exceeds the limit by itself.
        for size in [30, 30, 30, 30, 200] {
            store.append(&vec![tenant_letter("noisy", round); size]).unwrap();
            assert!(store.size_bytes() <= 16_000);
            let (listed, _) = list(folder.path(), &cipher).unwrap();
            assert_eq!(count(folder.path()).unwrap(), listed.len() as u64);
            let quiet = listed.iter().filter(|(_, letter)| letter.event.tenant.as_deref() == Some("quiet"));
            assert!(quiet.map(|(_, letter)| letter.at_ms).eq(0..=round));
            assert!(listed.iter().all(|(id, letter)| ids.entry(*id).or_insert_with(|| letter.clone()) == letter));
        }
    }
}

#[test]
fn dead_letter_expiry_frees_disk_and_preserves_remaining_ids() {
    let folder = tempfile::tempdir().unwrap();
    let tenant_letter = |tenant: &str, at_ms, text: &str| {
        let mut letter = DeadLetter { at_ms, ..letter(text) };
        letter.event.tenant = Some(tenant.into());
        letter
    };
    let mut store = DeadLetterStore::open(folder.path(), &test_cipher(), BYTES_MAX).unwrap();
    store
        .append(&[tenant_letter("acme", 1, "old"), tenant_letter("acme", 5, "new"), tenant_letter("bolt", 1, "kept")])
        .unwrap();
    let before = store.size_bytes();
    for cutoff_ms in [0, 5] {
        store.expire(|tenant| if tenant == "acme" { cutoff_ms } else { 0 }).unwrap();
    }
    assert_eq!((listed_texts(folder.path()), count(folder.path()).unwrap()), (vec!["kept".into(), "new".into()], 2));
    assert_eq!(list(folder.path(), &test_cipher()).unwrap().0[1].0, LetterId { file: 1, line: 2 });
    assert!(store.size_bytes() < before);
    assert_eq!(pending_operations(folder.path(), &test_cipher()).unwrap()[0].1.letters, ["1-1"]);
    for _ in 0..2 {
        store.append(&[tenant_letter("acme", 9, "late")]).unwrap();
        store.expire(|_| u64::MAX).unwrap();
        assert_eq!(listed_texts(folder.path()), [""; 0]);
    }
}
