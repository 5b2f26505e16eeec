use super::*;
use proptest::prelude::*;

fn keys() -> FileCipher {
    encryption::testing::file_cipher(1)
}

fn letter(text: &str) -> DeadLetter {
    let raw = text.to_owned().into();
    let record = Record { source: SourceKind::Syslog, received_ms: 1, position: None, tenant: None, raw, fields: None };
    DeadLetter::of(2, &"parse".into(), &record, &Refusal::NoMatch)
}

fn texts(folder: &Path) -> Vec<String> {
    let (letters, unreadable) = list(folder, &keys()).unwrap();
    assert_eq!(unreadable, 0);
    let raw = |letter: DeadLetter| Record::try_from(letter.event).unwrap().raw;
    letters.into_iter().map(|(_, letter)| String::from_utf8(raw(letter).to_vec()).unwrap()).collect()
}

#[test]
fn letters_are_listed_dropped_and_replayed() {
    let folder = tempfile::tempdir().unwrap();
    let mut dead = DeadLetters::open(folder.path(), &keys(), BYTES_MAX).unwrap();
    dead.append(&[letter("a"), letter("b"), letter("c")]).unwrap();
    let (letters, _) = list(folder.path(), &keys()).unwrap();
    show(folder.path(), &keys(), &letters[1..2], "eve").unwrap();
    drop_letters(folder.path(), &keys(), &[letters[0].0], "ann").unwrap();
    assert_eq!(texts(folder.path()), ["b", "c"]);
    let sample = DeadLetter { is_sample: true, ..letter("s") };
    dead.append(&[sample]).unwrap();
    assert_eq!(replay(folder.path(), &keys(), &list(folder.path(), &keys()).unwrap().0, "bob").unwrap(), 2);
    assert_eq!(texts(folder.path()), ["s"]);
    assert_eq!(replays(folder.path(), &keys()).unwrap()[0].1.letters, [letter("b"), letter("c")]);
    let mut done = acts(folder.path(), &keys()).unwrap();
    done.sort();
    let done: Vec<_> = done.into_iter().map(|(_, act)| (act.doing, act.by, act.letters)).collect();
    let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
    assert_eq!(
        done,
        [
            (Doing::Drop, "ann".to_owned(), names(&["1-1"])),
            (Doing::Replay, "bob".to_owned(), names(&["1-2", "1-3"])),
            (Doing::View, "eve".to_owned(), names(&["1-2"])),
        ]
    );
}

#[test]
fn a_line_that_is_too_long_takes_no_other_with_it() {
    let folder = tempfile::tempdir().unwrap();
    let mut dead = DeadLetters::open(folder.path(), &keys(), BYTES_MAX).unwrap();
    dead.append(&[letter("a"), letter(&"x".repeat(LINE_BYTES_MAX as usize)), letter("b")]).unwrap();
    let (letters, unreadable) = list(folder.path(), &keys()).unwrap();
    assert_eq!((letters.len(), unreadable), (2, 1));
    assert_eq!(letters[1].0, LetterId { file: 1, line: 3 });
}

#[test]
fn the_oldest_file_goes_where_the_bound_is_met() {
    let folder = tempfile::tempdir().unwrap();
    let mut dead = DeadLetters::open(folder.path(), &keys(), 16 * 1024).unwrap();
    for number in 0..1_000 {
        dead.append(&[letter(&number.to_string())]).unwrap();
        assert!(dead.size_bytes() <= 16 * 1024);
    }
    assert!(dead.lost_files() > 0);
    assert_eq!(texts(folder.path()).last().unwrap(), "999");
    let newest = list(folder.path(), &keys()).unwrap().0.pop().unwrap().0;
    drop_letters(folder.path(), &keys(), &[LetterId { file: 1, line: 1 }, newest], "ann").unwrap();
    DeadLetters::open(folder.path(), &keys(), 16 * 1024).unwrap();
    assert_eq!(read_gone(folder.path()).unwrap(), BTreeSet::from([newest]));
}

#[test]
fn letters_from_before_keep_their_ids_and_become_encrypted() {
    let folder = tempfile::tempdir().unwrap();
    let mut dead = DeadLetters::open(folder.path(), &FileCipher::plain(), BYTES_MAX).unwrap();
    dead.append(&[letter("a"), letter("b")]).unwrap();
    let (before, _) = list(folder.path(), &FileCipher::plain()).unwrap();
    let shows = || std::fs::read(file_path(folder.path(), 1)).unwrap().windows(5).any(|part| part == b"parse");
    assert!(shows());
    DeadLetters::open(folder.path(), &keys(), BYTES_MAX).unwrap().append(&[letter("c")]).unwrap();
    let (after, _) = list(folder.path(), &keys()).unwrap();
    assert!(!shows() && after[..2] == before && after.len() == 3);
    assert!(list(folder.path(), &FileCipher::plain()).unwrap_err().to_string().contains("no root key"));
}

proptest! {
    #[test]
    fn a_kill_at_any_byte_loses_only_what_was_being_written(count in 1..6_usize, at: proptest::sample::Index) {
        let folder = tempfile::tempdir().unwrap();
        let mut dead = DeadLetters::open(folder.path(), &keys(), BYTES_MAX).unwrap();
        let mut ends = Vec::new();
        for number in 0..count {
            dead.append(&[letter(&number.to_string())]).unwrap();
            ends.push(dead.size_bytes() as usize);
        }
        drop(dead);
        let path = file_path(folder.path(), 1);
        let bytes = std::fs::read(&path).unwrap();
        let cut = at.index(bytes.len() + 1);
        std::fs::write(&path, &bytes[..cut]).unwrap();
        let mut dead = DeadLetters::open(folder.path(), &keys(), BYTES_MAX).unwrap();
        dead.append(&[letter("after")]).unwrap();
        let mut expect: Vec<String> = (0..count).filter(|n| ends[*n] <= cut).map(|n| n.to_string()).collect();
        expect.push("after".into());
        prop_assert_eq!(texts(folder.path()), expect);
    }
    #[test]
    fn arbitrary_files_never_panic(bytes: Vec<u8>, gone in "\\PC*") {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(file_path(folder.path(), 1), bytes).unwrap();
        std::fs::write(folder.path().join(GONE), gone).unwrap();
        let _ = list(folder.path(), &keys()).unwrap();
        DeadLetters::open(folder.path(), &keys(), BYTES_MAX).unwrap().append(&[letter("x")]).unwrap();
    }
}

#[test]
fn a_tenant_that_floods_the_folder_loses_only_its_own_letters() {
    let folder = tempfile::tempdir().unwrap();
    let keys = FileCipher::plain();
    let of = |tenant: &str, at_ms| {
        let mut letter = DeadLetter::of_damage(at_ms, &"sink".into(), &Refusal::Damaged { bytes: 1, records: 1 });
        letter.event.tenant = Some(tenant.into());
        letter
    };
    let mut ids = BTreeMap::new();
    for round in 0..8 {
        let mut letters = DeadLetters::open(folder.path(), &keys, 16_000).unwrap();
        letters.append(&[of("noisy", round), of("quiet", round)]).unwrap();
        // The last batch exceeds the limit by itself.
        for size in [30, 30, 30, 30, 200] {
            letters.append(&vec![of("noisy", round); size]).unwrap();
            assert!(letters.size_bytes() <= 16_000);
            let (all, _) = list(folder.path(), &keys).unwrap();
            assert_eq!(count(folder.path()).unwrap(), all.len() as u64);
            let quiet = all.iter().filter(|(_, letter)| letter.event.tenant.as_deref() == Some("quiet"));
            assert!(quiet.map(|(_, letter)| letter.at_ms).eq(0..=round));
            assert!(all.iter().all(|(id, letter)| ids.entry(*id).or_insert_with(|| letter.clone()) == letter));
        }
    }
}

#[test]
fn expired_letters_leave_the_disk_and_the_others_keep_their_ids() {
    let folder = tempfile::tempdir().unwrap();
    let of = |tenant: &str, at_ms, text: &str| {
        let mut letter = DeadLetter { at_ms, ..letter(text) };
        letter.event.tenant = Some(tenant.into());
        letter
    };
    let mut dead = DeadLetters::open(folder.path(), &keys(), BYTES_MAX).unwrap();
    dead.append(&[of("acme", 1, "old"), of("acme", 5, "new"), of("bolt", 1, "kept")]).unwrap();
    let before = dead.size_bytes();
    for cutoff_ms in [0, 5] {
        dead.expire(|tenant| if tenant == "acme" { cutoff_ms } else { 0 }).unwrap();
    }
    assert_eq!((texts(folder.path()), count(folder.path()).unwrap()), (vec!["kept".into(), "new".into()], 2));
    assert_eq!(list(folder.path(), &keys()).unwrap().0[1].0, LetterId { file: 1, line: 2 });
    assert!(dead.size_bytes() < before);
    assert_eq!(acts(folder.path(), &keys()).unwrap()[0].1.letters, ["1-1"]);
    for _ in 0..2 {
        dead.append(&[of("acme", 9, "late")]).unwrap();
        dead.expire(|_| u64::MAX).unwrap();
        assert_eq!(texts(folder.path()), [""; 0]);
    }
}
