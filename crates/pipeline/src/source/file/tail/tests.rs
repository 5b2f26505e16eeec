//! Tests with rotation, truncation, crashes and lost batches in any order.

use super::super::Join;
use super::super::open::FLUSH_AFTER;
use super::*;
use proptest::prelude::*;
use std::io::Write;

const QUIET: Duration = Duration::from_secs(10);
const LINE_SIZE_BYTES_MAX: usize = 64 * 1024;

/// A folder with a log file, its writer and its reader.
struct World {
    folder: tempfile::TempDir,
    framing: Framing,
    join: Option<Joiner>,
    pattern: &'static str,
    tail: Option<Tail>,
    now: Duration,
    rotations: u64,
    /// The number of lines written.
    written: u64,
    /// The durable records by position.
    taken: BTreeMap<(Arc<str>, u64), String>,
    /// The records returned but not yet durable.
    pending: Vec<Chunk>,
}

impl World {
    fn new(pattern: &'static str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let taken = BTreeMap::new();
        let pending = Vec::new();
        let now = Duration::ZERO;
        Self {
            folder,
            framing: Framing::Lines,
            join: None,
            pattern,
            tail: None,
            now,
            rotations: 0,
            written: 0,
            taken,
            pending,
        }
    }
    /// Returns a fixture in which a record begins with the line `header`.
    fn joining() -> Self {
        Self { join: Some(Join::Starts("^header".into()).compile().unwrap()), ..Self::new("log") }
    }
    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }
    fn tail(&mut self) -> &mut Tail {
        let settings = Settings {
            name: "t".into(),
            patterns: vec![self.path(self.pattern).to_str().unwrap().to_owned()],
            framing: self.framing,
            join: self.join.clone(),
            from_end: false,
            quiet: QUIET,
            checkpoint: self.path("checkpoint"),
            files: FileCipher::plain(),
        };
        self.tail.get_or_insert_with(|| Tail::open(settings, 1).unwrap())
    }
    fn append(&mut self, bytes: &[u8]) {
        let path = self.path("log");
        File::options().append(true).create(true).open(path).unwrap().write_all(bytes).unwrap();
    }
    fn line(&mut self) {
        self.written += 1;
        // All files begin with the same line, so that the content alone does not distinguish them.
        let line = format!("header\nline {}\n", self.written);
        self.append(line.as_bytes());
    }
    /// Returns whether the reader has found the current file.
    fn is_known(&self) -> bool {
        let Ok(metadata) = std::fs::metadata(self.path("log")) else { return true };
        let stored = || Checkpoint::load(&self.path("checkpoint"), &FileCipher::plain(), 1).unwrap().0;
        let state = self.tail.as_ref().map_or_else(stored, |tail| tail.state.clone());
        state.files.values().any(|mark| mark.inode == metadata.ino())
    }
    fn rename(&mut self) {
        if !self.is_known() {
            // A file must exist long enough for the reader to find it before it is renamed.
            self.read(0);
            self.store();
        }
        self.rotations += 1;
        let _ = std::fs::rename(self.path("log"), self.path(&format!("old.{}", self.rotations)));
    }
    fn truncate(&mut self) {
        if let Ok(file) = File::options().write(true).open(self.path("log")) {
            file.set_len(0).unwrap();
        }
    }
    fn read(&mut self, chunks: usize) {
        let now = self.now;
        self.tail().scan(now, u64::MAX);
        for _ in 0..chunks {
            match self.tail().next().unwrap() {
                Some(chunk) => self.pending.push(chunk),
                None => break,
            }
        }
    }
    fn take(&mut self) {
        for chunk in std::mem::take(&mut self.pending) {
            for record in chunk.records {
                let text = String::from_utf8(record.bytes.unwrap().to_vec()).unwrap();
                let position = (chunk.stream.clone(), record.offset);
                let before = self.taken.insert(position.clone(), text.clone());
                assert!(before.is_none_or(|before| before == text), "{position:?} was another line");
            }
            self.tail().acknowledge(chunk.file, chunk.end);
        }
    }
    fn store(&mut self) {
        self.tail().store().unwrap();
    }
    /// Simulates a crash. If `reached` is set, the returned records became durable without an acknowledgement.
    fn crash(&mut self, reached: bool) {
        if reached {
            self.take();
        }
        self.pending.clear();
        self.tail = None;
    }
    fn refuse(&mut self) {
        let files: BTreeSet<u64> = self.pending.drain(..).map(|chunk| chunk.file).collect();
        files.into_iter().for_each(|file| self.tail().rewind(file));
    }
    /// Reads until there are no new records.
    fn drain(&mut self) {
        // A truncated file first gets a new number and is read with the next check.
        for _ in 0..3 {
            self.read(usize::MAX);
            self.take();
        }
        self.store();
    }
    /// Returns the numbers of all durable lines, including duplicates.
    fn lines(&self) -> Vec<u64> {
        let all = self.taken.values().flat_map(|record| record.lines());
        let mut lines: Vec<u64> = all.filter_map(|line| line.strip_prefix("line ")?.parse().ok()).collect();
        lines.sort_unstable();
        lines
    }
}

#[derive(Clone, Debug)]
enum Step {
    Write(u8),
    Partial,
    Rename,
    Truncate,
    Read(usize),
    Take,
    Store,
    Refuse,
    Crash { reached: bool },
    Wait,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        6 => (1..40_u8).prop_map(Step::Write),
        1 => Just(Step::Partial),
        2 => Just(Step::Rename),
        2 => Just(Step::Truncate),
        4 => (1..4_usize).prop_map(Step::Read),
        3 => Just(Step::Take),
        2 => Just(Step::Store),
        1 => Just(Step::Refuse),
        2 => any::<bool>().prop_map(|reached| Step::Crash { reached }),
        1 => Just(Step::Wait),
    ];
    proptest::collection::vec(step, 1..60)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]
    #[test]
    fn every_line_is_taken_at_one_position_whatever_happens_to_files_and_readers(steps in steps()) {
        let mut world = World::new("log");
        for step in steps {
            match step {
                Step::Write(count) => (0..count).for_each(|_| world.line()),
                // The end of the line is written later, or to another file.
                Step::Partial => {
                    world.append(b"half ");
                    world.read(1);
                    world.append(b"whole\n");
                }
                Step::Rename => world.rename(),
                Step::Truncate => {
                    // Copying and truncating loses unread lines, so the reader reads all of them first.
                    world.drain();
                    world.truncate();
                    if world.written.is_multiple_of(2) {
                        // Restores the old length immediately, so that the size does not reveal the truncation.
                        world.line();
                    }
                }
                Step::Read(chunks) => world.read(chunks),
                Step::Take => world.take(),
                Step::Store => world.store(),
                Step::Refuse => world.refuse(),
                Step::Crash { reached } => {
                    // The reader finds a file by its inode, even if it was renamed twice in the meantime.
                    world.crash(reached);
                }
                Step::Wait => world.now += QUIET / 3,
            }
        }
        world.drain();
        let lines = world.lines();
        prop_assert_eq!(lines, (1..=world.written).collect::<Vec<_>>());
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, ..ProptestConfig::default() })]
    #[test]
    fn every_joined_line_is_taken_once_whatever_happens_to_files_and_readers(steps in steps()) {
        let mut world = World::joining();
        for step in steps {
            match step {
                Step::Write(count) => (0..count).for_each(|_| world.line()),
                // The last record goes on, perhaps after it was returned.
                Step::Partial | Step::Truncate => {
                    world.written += 1;
                    world.append(format!("line {}\n", world.written).as_bytes());
                }
                Step::Rename => world.rename(),
                Step::Read(chunks) => world.read(chunks),
                Step::Take => world.take(),
                Step::Store => world.store(),
                Step::Refuse => world.refuse(),
                Step::Crash { reached } => world.crash(reached),
                Step::Wait => {
                    world.now += FLUSH_AFTER;
                    world.read(1);
                }
            }
        }
        // Each stored end takes a round.
        for _ in 0..3 {
            world.drain();
            world.now += FLUSH_AFTER;
        }
        prop_assert_eq!(world.lines(), (1..=world.written).collect::<Vec<_>>());
    }
}

#[test]
fn a_joined_record_that_waited_has_the_same_lines_after_a_crash() {
    let mut world = World::joining();
    world.append(b"header\n a\nheader\n b\n");
    world.drain();
    assert_eq!(world.taken.len(), 1, "the second record may continue");
    world.now += FLUSH_AFTER;
    world.read(9);
    world.crash(true);
    world.append(b" c\nheader\n");
    world.drain();
    let texts: Vec<&str> = world.taken.values().map(String::as_str).collect();
    assert_eq!(texts, ["header\n a", "header\n b", " c"]);
}

#[test]
fn lines_that_wait_to_be_joined_outlast_a_truncation() {
    let mut world = World::joining();
    for text in ["header\n a\n", "header\n b\nheader\n c\n"] {
        world.append(text.as_bytes());
        world.drain();
        world.truncate();
    }
    world.drain();
    let texts: Vec<&str> = world.taken.values().map(String::as_str).collect();
    assert_eq!(texts, ["header\n a", "header\n b", "header\n c"]);
    assert_eq!(world.tail().lost, 0);
}

#[test]
fn a_file_written_over_to_the_same_length_is_another_file() {
    let mut world = World::new("log");
    world.append(b"header\nfirst\n");
    world.drain();
    world.truncate();
    world.append(b"header\nother\n");
    world.drain();
    let texts: Vec<&str> = world.taken.values().map(String::as_str).collect();
    assert_eq!(texts, ["header", "first", "header", "other"]);
}

#[test]
fn the_last_line_of_a_renamed_file_needs_no_newline_once_nobody_writes() {
    let mut world = World::new("log");
    world.append(b"a\nb");
    world.drain();
    world.rename();
    world.drain();
    assert_eq!(world.taken.len(), 1);
    world.now += QUIET;
    world.drain();
    let texts: Vec<&str> = world.taken.values().map(String::as_str).collect();
    assert_eq!(texts, ["a", "b"]);
    assert_eq!(world.tail().count(), 0, "a finished file is closed");
}

#[test]
fn the_last_line_of_a_file_counts_once_nobody_writes_and_whole_if_it_goes_on() {
    let mut world = World::new("log");
    world.append(b"a\nb");
    world.drain();
    assert_eq!(world.taken.len(), 1, "somebody may be writing it");
    world.now += FLUSH_AFTER;
    world.drain();
    // The record is not lost, even after a restart.
    world.crash(false);
    world.append(b"c");
    world.drain();
    world.append(b"d\ne\n");
    world.drain();
    let texts: Vec<&str> = world.taken.values().map(String::as_str).collect();
    assert_eq!(texts, ["a", "b", "bcd", "e"]);
    world.append(b"f");
    world.drain();
    world.now += FLUSH_AFTER;
    world.drain();
    world.append(b"\r\ng\n");
    world.drain();
    let texts: Vec<&str> = world.taken.values().skip(4).map(String::as_str).collect();
    assert_eq!(texts, ["f", "g"]);
}

#[test]
fn files_in_utf_16_are_read_line_by_line() {
    for (unit, mark) in
        [(u16::to_le_bytes as fn(u16) -> [u8; 2], "\u{feff}"), (u16::to_be_bytes, "\u{feff}"), (u16::to_le_bytes, "")]
    {
        let mut world = World::new("log");
        let text = format!("{mark}first Müller\r\nsecond 😀 ").encode_utf16().flat_map(unit).collect::<Vec<u8>>();
        world.append(&text[..text.len() - 1]);
        world.drain();
        world.append(&text[text.len() - 1..]);
        world.append(&"line\n".encode_utf16().flat_map(unit).collect::<Vec<u8>>());
        world.drain();
        let texts: Vec<&str> = world.taken.values().map(String::as_str).collect();
        assert_eq!(texts, [format!("{mark}first Müller").as_str(), "second 😀 line"]);
        let second = 2 * format!("{mark}first Müller\r\n").encode_utf16().count() as u64;
        assert_eq!(world.taken.keys().nth(1).unwrap().1, second);
    }
}

#[test]
fn an_object_over_many_lines_or_megabytes_is_one_record() {
    let mut world = World::new("log");
    world.framing = Framing::Json;
    let record = format!("{{\"a\":\"{}\"}}", "x".repeat(1000));
    let large = format!("{{\"Records\":[{}]}}\n", vec![record; 3000].join(","));
    world.append(large.as_bytes());
    world.append(b"{\n  \"b\": {\n");
    world.drain();
    world.append(b"}\n}\n");
    world.drain();
    let texts: Vec<&str> = world.taken.values().map(String::as_str).collect();
    assert_eq!(texts, [large.trim_end(), "{\n  \"b\": {\n}\n}"]);
}

#[test]
fn a_line_too_long_is_rejected_alone_and_over_a_restart() {
    let mut world = World::new("log");
    world.append(b"a\n");
    world.append(&vec![b'x'; 5 * LINE_SIZE_BYTES_MAX]);
    world.read(9);
    let records = world.pending.iter().flat_map(|chunk| &chunk.records);
    let reasons: Vec<bool> = records.map(|record| record.bytes.is_ok()).collect();
    assert_eq!(reasons, [true, false]);
    let ends: Vec<(u64, Cursor)> = world.pending.drain(..).map(|chunk| (chunk.file, chunk.end)).collect();
    ends.into_iter().for_each(|(file, end)| world.tail().acknowledge(file, end));
    world.store();
    world.crash(false);
    world.append(b"still x\nb\n");
    world.drain();
    let texts: Vec<&str> = world.taken.values().map(String::as_str).collect();
    assert_eq!(texts, ["b"]);
    assert_eq!(world.taken.keys().next().unwrap().1, (5 * LINE_SIZE_BYTES_MAX + 10) as u64);
}

#[test]
fn a_quote_that_is_never_closed_costs_one_line() {
    let mut world = World::new("log");
    world.framing = Framing::Csv { delimiter: b',' };
    world.append(b"time,badge\n1,\"open\n");
    let row = b"2,b\n";
    (0..=LINE_SIZE_BYTES_MAX / row.len()).for_each(|_| world.append(row));
    world.read(usize::MAX);
    let records: Vec<&Record> = world.pending.iter().flat_map(|chunk| &chunk.records).collect();
    assert_eq!((records[0].line, records[1].line, records[2].line), (1, 2, 3));
    assert!(records[1].bytes.is_err() && records[2].bytes.is_ok());
    assert!(world.pending[0].beginning.starts_with(b"time,badge\n1,\"open\n2,b\n"));
}

#[test]
fn reading_from_the_end_begins_with_the_next_whole_line() {
    let mut world = World::new("log");
    world.append(b"old\nhal");
    let patterns = world.tail().settings.patterns.clone();
    world.tail = None;
    let settings = Settings {
        name: "t".into(),
        patterns,
        framing: Framing::Lines,
        join: None,
        from_end: true,
        quiet: QUIET,
        checkpoint: world.path("other"),
        files: FileCipher::plain(),
    };
    world.tail = Some(Tail::open(settings, 1).unwrap());
    world.read(9);
    world.append(b"f\nnew\n");
    world.drain();
    let texts: Vec<&str> = world.taken.values().map(String::as_str).collect();
    assert_eq!(texts, ["new"]);
}

#[test]
fn two_patterns_and_a_link_to_one_file_read_it_once() {
    let mut world = World::new("*");
    world.append(b"a\n");
    std::os::unix::fs::symlink(world.path("log"), world.path("link")).unwrap();
    world.read(9);
    assert_eq!(world.pending.iter().flat_map(|chunk| &chunk.records).count(), 1);
}

impl World {
    /// Writes `count` files of one line without a newline, as a telephone system does for calls, dated a second apart.
    fn calls(&mut self, count: usize) {
        for _ in 0..count {
            self.written += 1;
            let mut file = File::create(self.path(&format!("{}.log", self.written))).unwrap();
            write!(file, "line {}", self.written).unwrap();
            file.set_modified(std::time::UNIX_EPOCH + Duration::from_secs(self.written)).unwrap();
        }
    }
    /// Reads until no file waits. Returns the number of records, including duplicates.
    fn catch_up(&mut self) -> usize {
        let mut records = 0;
        let mut idle = 0;
        while idle < 4 {
            self.now += FLUSH_AFTER;
            self.read(usize::MAX);
            assert!(self.tail().count() <= FILES_MAX as u64);
            idle = if self.pending.is_empty() { idle + 1 } else { 0 };
            records += self.pending.iter().map(|chunk| chunk.records.len()).sum::<usize>();
            self.take();
        }
        self.store();
        records
    }
}

#[test]
fn a_file_for_each_call_is_read_once_and_oldest_first_across_crashes() {
    let mut world = World::new("**/*.log");
    world.calls(STEPS_MAX);
    for round in 0..40 {
        world.now += FLUSH_AFTER;
        world.read(100);
        if round % 9 == 6 { world.crash(round % 2 == 0) } else { world.take() }
    }
    let lines = world.lines();
    assert!(lines.len() > FILES_MAX && lines.iter().all(|line| *line as usize <= lines.len() + FILES_MAX));
    assert!(world.tail().unread() > 0);
    world.catch_up();
    world.crash(false);
    world.calls(3);
    assert_eq!((world.catch_up(), world.tail().unread(), world.tail().lost), (3, 0, 0));
    assert_eq!(world.lines(), (1..=world.written).collect::<Vec<_>>());
}

#[test]
fn a_closed_file_goes_on_where_it_ended_even_if_it_was_rotated() {
    let mut world = World::new("*.log");
    world.calls(2 * FILES_MAX);
    world.catch_up();
    world.crash(false);
    for (name, more) in [("1.log", "\nline 513\n"), ("2.log", "\nline 514\n")] {
        File::options().append(true).open(world.path(name)).unwrap().write_all(more.as_bytes()).unwrap();
    }
    std::fs::rename(world.path("2.log"), world.path("2.old")).unwrap();
    std::fs::write(world.path("3.log"), "line 515\n").unwrap();
    assert_eq!((world.catch_up(), world.catch_up()), (3, 0));
    assert_eq!(world.lines(), (1..=515).collect::<Vec<_>>());
}

#[test]
fn all_files_of_the_first_start_are_skipped_from_the_end_and_forgotten_once_they_are_gone() {
    let mut world = World::new("*.log");
    world.calls(3 * FILES_MAX);
    world.tail().settings.from_end = true;
    assert_eq!(world.catch_up(), 0);
    world.calls(1);
    assert_eq!(world.catch_up(), 1);
    (1..=world.written).for_each(|call| std::fs::remove_file(world.path(&format!("{call}.log"))).unwrap());
    for _ in 0..3 {
        world.catch_up();
        world.now += Duration::from_secs(24 * 3600);
    }
    assert_eq!(std::fs::read_dir(world.path("checkpoint.closed")).unwrap().count(), 0);
}

#[test]
fn a_path_that_cannot_be_read_counts_as_unread() {
    let mut world = World::new("*.log");
    std::os::unix::fs::symlink("loop.log", world.path("loop.log")).unwrap();
    world.drain();
    assert_eq!(world.tail().unread(), 1);
}

#[test]
fn unread_lines_are_read_from_the_copy_after_a_truncation() {
    for is_down in [false, true] {
        let mut world = World::new("log");
        world.line();
        world.drain();
        if is_down {
            world.crash(false);
        }
        world.line();
        std::fs::copy(world.path("log"), world.path("log.1")).unwrap();
        world.truncate();
        world.line();
        world.drain();
        assert_eq!((world.lines(), world.tail().lost), (vec![1, 2, 3], 0));
    }
}
