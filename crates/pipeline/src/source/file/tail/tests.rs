//! Tests with rotation, truncation, crashes and lost batches in any order.

use super::super::MultilinePattern;
use super::super::open::FLUSH_AFTER;
use super::*;
use proptest::prelude::*;
use std::io::Write;

const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
const LINE_SIZE_BYTES_MAX: usize = 64 * 1024;

/// A folder with a log file, its writer and its reader.
struct TailFixture {
    folder: tempfile::TempDir,
    framing: Framing,
    joiner: Option<LineJoiner>,
    pattern: &'static str,
    tailer: Option<FileTailer>,
    now: Duration,
    rotations: u64,
    /// The number of lines written.
    lines_written: u64,
    /// The durable records by position.
    durable: BTreeMap<(Arc<str>, u64), String>,
    /// The records returned but not yet durable.
    pending: Vec<FileChunk>,
}

impl TailFixture {
    fn new(pattern: &'static str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let durable = BTreeMap::new();
        let pending = Vec::new();
        let now = Duration::ZERO;
        Self {
            folder,
            framing: Framing::Lines,
            joiner: None,
            pattern,
            tailer: None,
            now,
            rotations: 0,
            lines_written: 0,
            durable,
            pending,
        }
    }
    /// Returns a fixture in which a record begins with the line `header`.
    fn with_multiline() -> Self {
        Self { joiner: Some(MultilinePattern::Starts("^header".into()).compile().unwrap()), ..Self::new("log") }
    }
    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }
    fn tailer(&mut self) -> &mut FileTailer {
        let settings = TailSettings {
            name: "t".into(),
            patterns: vec![self.path(self.pattern).to_str().unwrap().to_owned()],
            framing: self.framing,
            joiner: self.joiner.clone(),
            from_end: false,
            idle_timeout: IDLE_TIMEOUT,
            checkpoint_path: self.path("checkpoint"),
            cipher: FileCipher::plain(),
        };
        self.tailer.get_or_insert_with(|| FileTailer::open(settings, 1).unwrap())
    }
    fn append(&mut self, bytes: &[u8]) {
        let path = self.path("log");
        File::options().append(true).create(true).open(path).unwrap().write_all(bytes).unwrap();
    }
    fn write_line(&mut self) {
        self.lines_written += 1;
        // All files begin with the same line, so that the content alone does not distinguish them.
        let line = format!("header\nline {}\n", self.lines_written);
        self.append(line.as_bytes());
    }
    /// Returns whether the reader has found the current file.
    fn is_tracked(&self) -> bool {
        let Ok(metadata) = std::fs::metadata(self.path("log")) else { return true };
        let stored = || FileCheckpoint::load(&self.path("checkpoint"), &FileCipher::plain(), 1).unwrap().0;
        let checkpoint = self.tailer.as_ref().map_or_else(stored, |tail| tail.checkpoint.clone());
        checkpoint.files.values().any(|entry| entry.inode == metadata.ino())
    }
    fn rename(&mut self) {
        if !self.is_tracked() {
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
        self.tailer().scan(now, u64::MAX);
        for _ in 0..chunks {
            match self.tailer().next_chunk().unwrap() {
                Some(chunk) => self.pending.push(chunk),
                None => break,
            }
        }
    }
    fn acknowledge_pending(&mut self) {
        for chunk in std::mem::take(&mut self.pending) {
            for record in chunk.records {
                let text = String::from_utf8(record.bytes.unwrap().to_vec()).unwrap();
                let position = (chunk.stream.clone(), record.offset);
                let previous = self.durable.insert(position.clone(), text.clone());
                assert!(previous.is_none_or(|previous| previous == text), "{position:?} was another line");
            }
            self.tailer().acknowledge(chunk.file, chunk.end);
        }
    }
    fn store(&mut self) {
        self.tailer().store_checkpoint().unwrap();
    }
    /// Simulates a crash. If `is_delivered` is set, the returned records became durable without an acknowledgement.
    fn crash(&mut self, is_delivered: bool) {
        if is_delivered {
            self.acknowledge_pending();
        }
        self.pending.clear();
        self.tailer = None;
    }
    fn reject_pending(&mut self) {
        let files: BTreeSet<u64> = self.pending.drain(..).map(|chunk| chunk.file).collect();
        files.into_iter().for_each(|file| self.tailer().rewind(file));
    }
    /// Reads until there are no new records.
    fn drain(&mut self) {
        // A truncated file first gets a new number and is read with the next check.
        for _ in 0..3 {
            self.read(usize::MAX);
            self.acknowledge_pending();
        }
        self.store();
    }
    /// Returns the numbers of all durable lines, including duplicates.
    fn durable_line_numbers(&self) -> Vec<u64> {
        let all_lines = self.durable.values().flat_map(|record| record.lines());
        let mut lines: Vec<u64> = all_lines.filter_map(|line| line.strip_prefix("line ")?.parse().ok()).collect();
        lines.sort_unstable();
        lines
    }
}

#[derive(Clone, Debug)]
enum TailAction {
    Write(u8),
    Partial,
    Rename,
    Truncate,
    Read(usize),
    Acknowledge,
    Store,
    Reject,
    Crash { is_delivered: bool },
    Wait,
}

fn arbitrary_steps() -> impl Strategy<Value = Vec<TailAction>> {
    let step = prop_oneof![
        6 => (1..40_u8).prop_map(TailAction::Write),
        1 => Just(TailAction::Partial),
        2 => Just(TailAction::Rename),
        2 => Just(TailAction::Truncate),
        4 => (1..4_usize).prop_map(TailAction::Read),
        3 => Just(TailAction::Acknowledge),
        2 => Just(TailAction::Store),
        1 => Just(TailAction::Reject),
        2 => any::<bool>().prop_map(|is_delivered| TailAction::Crash { is_delivered }),
        1 => Just(TailAction::Wait),
    ];
    proptest::collection::vec(step, 1..60)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]
    #[test]
    fn tailed_lines_arrive_once_despite_rotation_and_crashes(steps in arbitrary_steps()) {
        let mut fixture = TailFixture::new("log");
        for step in steps {
            match step {
                TailAction::Write(count) => (0..count).for_each(|_| fixture.write_line()),
                // The end of the line is written later, or to another file.
                TailAction::Partial => {
                    fixture.append(b"half ");
                    fixture.read(1);
                    fixture.append(b"whole\n");
                }
                TailAction::Rename => fixture.rename(),
                TailAction::Truncate => {
                    // Copying and truncating loses unread lines, so the reader reads all of them first.
                    fixture.drain();
                    fixture.truncate();
                    if fixture.lines_written.is_multiple_of(2) {
                        // Restores the old length immediately, so that the size does not reveal the truncation.
                        fixture.write_line();
                    }
                }
                TailAction::Read(chunks) => fixture.read(chunks),
                TailAction::Acknowledge => fixture.acknowledge_pending(),
                TailAction::Store => fixture.store(),
                TailAction::Reject => fixture.reject_pending(),
                TailAction::Crash { is_delivered } => {
                    // The reader finds a file by its inode, even if it was renamed twice in the meantime.
                    fixture.crash(is_delivered);
                }
                TailAction::Wait => fixture.now += IDLE_TIMEOUT / 3,
            }
        }
        fixture.drain();
        let lines = fixture.durable_line_numbers();
        prop_assert_eq!(lines, (1..=fixture.lines_written).collect::<Vec<_>>());
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, ..ProptestConfig::default() })]
    #[test]
    fn multiline_records_arrive_once_despite_rotation_and_crashes(steps in arbitrary_steps()) {
        let mut fixture = TailFixture::with_multiline();
        for step in steps {
            match step {
                TailAction::Write(count) => (0..count).for_each(|_| fixture.write_line()),
                // The last record goes on, perhaps after it was returned.
                TailAction::Partial | TailAction::Truncate => {
                    fixture.lines_written += 1;
                    fixture.append(format!("line {}\n", fixture.lines_written).as_bytes());
                }
                TailAction::Rename => fixture.rename(),
                TailAction::Read(chunks) => fixture.read(chunks),
                TailAction::Acknowledge => fixture.acknowledge_pending(),
                TailAction::Store => fixture.store(),
                TailAction::Reject => fixture.reject_pending(),
                TailAction::Crash { is_delivered } => fixture.crash(is_delivered),
                TailAction::Wait => {
                    fixture.now += FLUSH_AFTER;
                    fixture.read(1);
                }
            }
        }
        // Each stored end takes a round.
        for _ in 0..3 {
            fixture.drain();
            fixture.now += FLUSH_AFTER;
        }
        prop_assert_eq!(fixture.durable_line_numbers(), (1..=fixture.lines_written).collect::<Vec<_>>());
    }
}

#[test]
fn multiline_record_is_resent_unchanged_after_crash() {
    let mut fixture = TailFixture::with_multiline();
    fixture.append(b"header\n a\nheader\n b\n");
    fixture.drain();
    assert_eq!(fixture.durable.len(), 1, "the second record may continue");
    fixture.now += FLUSH_AFTER;
    fixture.read(9);
    fixture.crash(true);
    fixture.append(b" c\nheader\n");
    fixture.drain();
    let texts: Vec<&str> = fixture.durable.values().map(String::as_str).collect();
    assert_eq!(texts, ["header\n a", "header\n b", " c"]);
}

#[test]
fn incomplete_multiline_record_survives_file_truncation() {
    let mut fixture = TailFixture::with_multiline();
    for text in ["header\n a\n", "header\n b\nheader\n c\n"] {
        fixture.append(text.as_bytes());
        fixture.drain();
        fixture.truncate();
    }
    fixture.drain();
    let texts: Vec<&str> = fixture.durable.values().map(String::as_str).collect();
    assert_eq!(texts, ["header\n a", "header\n b", "header\n c"]);
    assert_eq!(fixture.tailer().lost_files, 0);
}

#[test]
fn tailer_treats_same_length_overwrite_as_new_file() {
    let mut fixture = TailFixture::new("log");
    fixture.append(b"header\nfirst\n");
    fixture.drain();
    fixture.truncate();
    fixture.append(b"header\nother\n");
    fixture.drain();
    let texts: Vec<&str> = fixture.durable.values().map(String::as_str).collect();
    assert_eq!(texts, ["header", "first", "header", "other"]);
}

#[test]
fn tailer_flushes_unterminated_line_of_idle_renamed_file() {
    let mut fixture = TailFixture::new("log");
    fixture.append(b"a\nb");
    fixture.drain();
    fixture.rename();
    fixture.drain();
    assert_eq!(fixture.durable.len(), 1);
    fixture.now += IDLE_TIMEOUT;
    fixture.drain();
    let texts: Vec<&str> = fixture.durable.values().map(String::as_str).collect();
    assert_eq!(texts, ["a", "b"]);
    assert_eq!(fixture.tailer().open_count(), 0, "a finished file is closed");
}

#[test]
fn tailer_resends_unterminated_line_once_it_is_completed() {
    let mut fixture = TailFixture::new("log");
    fixture.append(b"a\nb");
    fixture.drain();
    assert_eq!(fixture.durable.len(), 1, "somebody may be writing it");
    fixture.now += FLUSH_AFTER;
    fixture.drain();
    // The record is not lost, even after a restart.
    fixture.crash(false);
    fixture.append(b"c");
    fixture.drain();
    fixture.append(b"d\ne\n");
    fixture.drain();
    let texts: Vec<&str> = fixture.durable.values().map(String::as_str).collect();
    assert_eq!(texts, ["a", "b", "bcd", "e"]);
    fixture.append(b"f");
    fixture.drain();
    fixture.now += FLUSH_AFTER;
    fixture.drain();
    fixture.append(b"\r\ng\n");
    fixture.drain();
    let texts: Vec<&str> = fixture.durable.values().skip(4).map(String::as_str).collect();
    assert_eq!(texts, ["f", "g"]);
}

#[test]
fn tailer_splits_utf_16_files_into_lines() {
    for (to_bytes, bom) in
        [(u16::to_le_bytes as fn(u16) -> [u8; 2], "\u{feff}"), (u16::to_be_bytes, "\u{feff}"), (u16::to_le_bytes, "")]
    {
        let mut fixture = TailFixture::new("log");
        let text = format!("{bom}first Müller\r\nsecond 😀 ").encode_utf16().flat_map(to_bytes).collect::<Vec<u8>>();
        fixture.append(&text[..text.len() - 1]);
        fixture.drain();
        fixture.append(&text[text.len() - 1..]);
        fixture.append(&"line\n".encode_utf16().flat_map(to_bytes).collect::<Vec<u8>>());
        fixture.drain();
        let texts: Vec<&str> = fixture.durable.values().map(String::as_str).collect();
        assert_eq!(texts, [format!("{bom}first Müller").as_str(), "second 😀 line"]);
        let second = 2 * format!("{bom}first Müller\r\n").encode_utf16().count() as u64;
        assert_eq!(fixture.durable.keys().nth(1).unwrap().1, second);
    }
}

#[test]
fn tailer_reads_multiline_or_large_json_as_one_record() {
    let mut fixture = TailFixture::new("log");
    fixture.framing = Framing::Json;
    let record = format!("{{\"a\":\"{}\"}}", "x".repeat(1000));
    let large = format!("{{\"Records\":[{}]}}\n", vec![record; 3000].join(","));
    fixture.append(large.as_bytes());
    fixture.append(b"{\n  \"b\": {\n");
    fixture.drain();
    fixture.append(b"}\n}\n");
    fixture.drain();
    let texts: Vec<&str> = fixture.durable.values().map(String::as_str).collect();
    assert_eq!(texts, [large.trim_end(), "{\n  \"b\": {\n}\n}"]);
}

#[test]
fn tailer_keeps_skipping_overlong_line_after_restart() {
    let mut fixture = TailFixture::new("log");
    fixture.append(b"a\n");
    fixture.append(&vec![b'x'; 5 * LINE_SIZE_BYTES_MAX]);
    fixture.read(9);
    let records = fixture.pending.iter().flat_map(|chunk| &chunk.records);
    let is_valid: Vec<bool> = records.map(|record| record.bytes.is_ok()).collect();
    assert_eq!(is_valid, [true, false]);
    let ends: Vec<(u64, FileCursor)> = fixture.pending.drain(..).map(|chunk| (chunk.file, chunk.end)).collect();
    ends.into_iter().for_each(|(file, end)| fixture.tailer().acknowledge(file, end));
    fixture.store();
    fixture.crash(false);
    fixture.append(b"still x\nb\n");
    fixture.drain();
    let texts: Vec<&str> = fixture.durable.values().map(String::as_str).collect();
    assert_eq!(texts, ["b"]);
    assert_eq!(fixture.durable.keys().next().unwrap().1, (5 * LINE_SIZE_BYTES_MAX + 10) as u64);
}

#[test]
fn tailer_rejects_only_csv_line_with_unclosed_quote() {
    let mut fixture = TailFixture::new("log");
    fixture.framing = Framing::Csv { delimiter: b',' };
    fixture.append(b"time,badge\n1,\"open\n");
    let row = b"2,b\n";
    (0..=LINE_SIZE_BYTES_MAX / row.len()).for_each(|_| fixture.append(row));
    fixture.read(usize::MAX);
    let records: Vec<&FileRecord> = fixture.pending.iter().flat_map(|chunk| &chunk.records).collect();
    assert_eq!((records[0].line, records[1].line, records[2].line), (1, 2, 3));
    assert!(records[1].bytes.is_err() && records[2].bytes.is_ok());
    assert!(fixture.pending[0].beginning.starts_with(b"time,badge\n1,\"open\n2,b\n"));
}

#[test]
fn tailing_from_end_starts_at_next_complete_line() {
    let mut fixture = TailFixture::new("log");
    fixture.append(b"old\nhal");
    let patterns = fixture.tailer().settings.patterns.clone();
    fixture.tailer = None;
    let settings = TailSettings {
        name: "t".into(),
        patterns,
        framing: Framing::Lines,
        joiner: None,
        from_end: true,
        idle_timeout: IDLE_TIMEOUT,
        checkpoint_path: fixture.path("other"),
        cipher: FileCipher::plain(),
    };
    fixture.tailer = Some(FileTailer::open(settings, 1).unwrap());
    fixture.read(9);
    fixture.append(b"f\nnew\n");
    fixture.drain();
    let texts: Vec<&str> = fixture.durable.values().map(String::as_str).collect();
    assert_eq!(texts, ["new"]);
}

#[test]
fn tailer_reads_symlinked_file_once() {
    let mut fixture = TailFixture::new("*");
    fixture.append(b"a\n");
    std::os::unix::fs::symlink(fixture.path("log"), fixture.path("link")).unwrap();
    fixture.read(9);
    assert_eq!(fixture.pending.iter().flat_map(|chunk| &chunk.records).count(), 1);
}

impl TailFixture {
    /// Writes `count` files of one line without a newline, as a telephone system does for calls, dated a second apart.
    fn write_call_files(&mut self, count: usize) {
        for _ in 0..count {
            self.lines_written += 1;
            let mut file = File::create(self.path(&format!("{}.log", self.lines_written))).unwrap();
            write!(file, "line {}", self.lines_written).unwrap();
            file.set_modified(std::time::UNIX_EPOCH + Duration::from_secs(self.lines_written)).unwrap();
        }
    }
    /// Reads until no file waits. Returns the number of records, including duplicates.
    fn catch_up(&mut self) -> usize {
        let mut records = 0;
        let mut idle = 0;
        while idle < 4 {
            self.now += FLUSH_AFTER;
            self.read(usize::MAX);
            assert!(self.tailer().open_count() <= FILES_MAX as u64);
            idle = if self.pending.is_empty() { idle + 1 } else { 0 };
            records += self.pending.iter().map(|chunk| chunk.records.len()).sum::<usize>();
            self.acknowledge_pending();
        }
        self.store();
        records
    }
}

#[test]
fn tailer_reads_many_files_once_and_oldest_first() {
    let mut fixture = TailFixture::new("**/*.log");
    fixture.write_call_files(SCAN_STEPS_MAX);
    for round in 0..40 {
        fixture.now += FLUSH_AFTER;
        fixture.read(100);
        if round % 9 == 6 { fixture.crash(round % 2 == 0) } else { fixture.acknowledge_pending() }
    }
    let lines = fixture.durable_line_numbers();
    assert!(lines.len() > FILES_MAX && lines.iter().all(|line| *line as usize <= lines.len() + FILES_MAX));
    assert!(fixture.tailer().unread_count() > 0);
    fixture.catch_up();
    fixture.crash(false);
    fixture.write_call_files(3);
    assert_eq!((fixture.catch_up(), fixture.tailer().unread_count(), fixture.tailer().lost_files), (3, 0, 0));
    assert_eq!(fixture.durable_line_numbers(), (1..=fixture.lines_written).collect::<Vec<_>>());
}

#[test]
fn tailer_resumes_closed_file_even_after_rotation() {
    let mut fixture = TailFixture::new("*.log");
    fixture.write_call_files(2 * FILES_MAX);
    fixture.catch_up();
    fixture.crash(false);
    for (name, appended) in [("1.log", "\nline 513\n"), ("2.log", "\nline 514\n")] {
        File::options().append(true).open(fixture.path(name)).unwrap().write_all(appended.as_bytes()).unwrap();
    }
    std::fs::rename(fixture.path("2.log"), fixture.path("2.old")).unwrap();
    std::fs::write(fixture.path("3.log"), "line 515\n").unwrap();
    assert_eq!((fixture.catch_up(), fixture.catch_up()), (3, 0));
    assert_eq!(fixture.durable_line_numbers(), (1..=515).collect::<Vec<_>>());
}

#[test]
fn tailing_from_end_skips_content_of_existing_files() {
    let mut fixture = TailFixture::new("*.log");
    fixture.write_call_files(3 * FILES_MAX);
    fixture.tailer().settings.from_end = true;
    assert_eq!(fixture.catch_up(), 0);
    fixture.write_call_files(1);
    assert_eq!(fixture.catch_up(), 1);
    (1..=fixture.lines_written).for_each(|call| std::fs::remove_file(fixture.path(&format!("{call}.log"))).unwrap());
    for _ in 0..3 {
        fixture.catch_up();
        fixture.now += Duration::from_secs(24 * 3600);
    }
    assert_eq!(std::fs::read_dir(fixture.path("checkpoint.closed")).unwrap().count(), 0);
}

#[test]
fn file_tailer_reports_file_that_it_cannot_open() {
    let mut fixture = TailFixture::new("*.log");
    std::os::unix::fs::symlink("loop.log", fixture.path("loop.log")).unwrap();
    fixture.drain();
    assert_eq!(fixture.tailer().unread_count(), 1);
}

#[test]
fn copytruncate_rotation_loses_no_unread_lines() {
    for is_down in [false, true] {
        let mut fixture = TailFixture::new("log");
        fixture.write_line();
        fixture.drain();
        if is_down {
            fixture.crash(false);
        }
        fixture.write_line();
        std::fs::copy(fixture.path("log"), fixture.path("log.1")).unwrap();
        fixture.truncate();
        fixture.write_line();
        fixture.drain();
        assert_eq!((fixture.durable_line_numbers(), fixture.tailer().lost_files), (vec![1, 2, 3], 0));
    }
}
