//! Kills a writing process, or lets its disk fill up, and checks that no acknowledged write is lost.
//!
//! The writing process is this test binary again, running [`writer_process`] alone. Its data is encrypted, so that a
//! crash also hits the first pages of files.

use model::GroupId;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read};
use std::ops::Bound;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use storage::rocks::RocksOptions;
use storage::{Batch, Engine, Keyspace, LogWrite, RocksEngine};

const DIRECTORY_VARIABLE: &str = "HOLDFAST_STORAGE_TEST_DIRECTORY";
const GROUPS: [GroupId; 3] = [GroupId::new(0), GroupId::new(7), GroupId::CONTROL];
const KEYSPACES: [&str; 2] = ["rows", "meta"];
const ROWS: Keyspace = Keyspace(0);
const META: Keyspace = Keyspace(1);
/// Small enough that RocksDB also flushes on its own, at arbitrary moments.
const MEMTABLE_BYTES: usize = 64 << 10;
const ROW_BYTES: usize = 1000;
const IN_FLIGHT: usize = 16;
const SIGABRT: i32 = 6;

fn options() -> RocksOptions {
    RocksOptions { cipher: encryption::testing::file_cipher(1), ..RocksOptions::default() }
}

fn entry(group: GroupId, index: u64) -> Vec<u8> {
    // Some entries span several blocks of the write-ahead log.
    let size = if index.is_multiple_of(7) { 100_000 } else { 50 + index as usize % 400 };
    (0..size).map(|offset| (offset as u64 ^ index ^ u64::from(group.get())) as u8).collect()
}

/// The writing process. Does nothing unless another test of this file started it.
#[test]
fn writer_process() {
    #[expect(clippy::disallowed_methods, reason = "how a test talks to its own second process")]
    let Ok(directory) = std::env::var(DIRECTORY_VARIABLE) else { return };
    let engine = RocksEngine::open(&directory, RocksOptions { memtable_bytes: MEMTABLE_BYTES, ..options() });
    let engine = engine.expect("it opens");
    let store = engine.state_store("state", &KEYSPACES).expect("the store opens");
    let log = engine.log();
    let (sender, receiver) = mpsc::sync_channel(IN_FLIGHT);
    let mut next: BTreeMap<GroupId, u64> = BTreeMap::new();
    for group in GROUPS {
        next.insert(group, log.bounds(group).expect("readable").map_or(1, |(_, last)| last + 1));
    }
    let mut applied = store.get(META, b"applied").expect("readable").map_or(0, |bytes| decode_u64(&bytes));
    for round in 0_usize.. {
        let group = GROUPS[round % GROUPS.len()];
        let index = next[&group];
        next.insert(group, index + 1);
        let sender = sender.clone();
        let done = move |result: std::io::Result<()>| {
            println!("{} {} {index}", if result.is_ok() { "ack" } else { "refused" }, group.get());
            let _ = sender.try_send(());
        };
        let append = LogWrite::Append { group, entries: vec![(index, entry(group, index))] };
        let vote = LogWrite::Meta { group, key: "vote", value: index.to_be_bytes().to_vec() };
        log.submit(vec![append, vote], true, Box::new(done));
        if round >= IN_FLIGHT {
            receiver.recv().expect("callback runs");
        }
        applied += 1;
        let mut batch = Batch::default();
        batch.put(ROWS, applied.to_be_bytes(), vec![applied as u8; ROW_BYTES]);
        batch.put(META, "applied", applied.to_be_bytes());
        store.write(batch).expect("the store takes writes");
        if applied.is_multiple_of(150) {
            store.flush().expect("a flush");
            println!("flushed 0 {applied}");
        }
    }
}

fn decode_u64(bytes: &[u8]) -> u64 {
    u64::from_be_bytes(bytes.try_into().expect("eight bytes"))
}

/// The acknowledgements and flushes that the writing process has printed.
#[derive(Default)]
struct WriterReport {
    acknowledged: BTreeMap<u16, u64>,
    flushed: u64,
    refused: usize,
    lines: usize,
}

impl WriterReport {
    /// Parses one line and ignores a line that the kill cut off.
    fn parse_line(&mut self, line: &str) {
        let Some(line) = line.strip_suffix('\n') else { return };
        let words: Vec<&str> = line.split(' ').collect();
        let [kind, group, index] = words[..] else { return };
        let (Ok(group), Ok(index)) = (group.parse::<u16>(), index.parse::<u64>()) else { return };
        match kind {
            "ack" => drop(self.acknowledged.insert(group, index)),
            "flushed" => self.flushed = index,
            "refused" => self.refused += 1,
            _ => return,
        }
        self.lines += 1;
    }
}

fn spawn_writer(directory: &Path, mut command: Command) -> Child {
    command.env(DIRECTORY_VARIABLE, directory).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.spawn().expect("the writer starts")
}

fn test_binary() -> std::path::PathBuf {
    std::env::current_exe().expect("a test has a binary")
}

const WRITER_ARGUMENTS: [&str; 3] = ["writer_process", "--exact", "--nocapture"];

/// Opens the remaining data and compares it with the reports.
fn check_recovered_data(directory: &Path, report: &WriterReport) {
    let engine = RocksEngine::open(directory, options()).expect("a killed node opens again");
    let log = engine.log();
    for group in GROUPS {
        let Some(acknowledged) = report.acknowledged.get(&group.get()) else { continue };
        let (first, last) = log.bounds(group).expect("readable").expect("there are entries");
        assert!(first == 1 && last >= *acknowledged, "{group}: {acknowledged} was acknowledged, {last} is there");
        let entries = log.entries(group, 0, u64::MAX, usize::MAX).expect("readable");
        assert!(entries.iter().map(|(index, _)| *index).eq(1..=last), "{group} has no hole");
        assert!(entries.iter().all(|(index, bytes)| *bytes == entry(group, *index)));
        let vote = log.meta(group, "vote").expect("readable").expect("there is a vote");
        assert_eq!(decode_u64(&vote), last, "what is written together is there together");
    }
    let store = engine.state_store("state", &KEYSPACES).expect("the store opens");
    let applied = store.get(META, b"applied").expect("readable").map_or(0, |bytes| decode_u64(&bytes));
    assert!(applied >= report.flushed, "{} was flushed, {applied} is there", report.flushed);
    let rows = store.scan(ROWS, Bound::Unbounded, Bound::Unbounded, false, usize::MAX).expect("readable");
    assert!(rows.iter().map(|(key, _)| decode_u64(key)).eq(1..=applied), "keyspaces were flushed together");
}

// Invariant (durability): An acknowledged write survives kill −9 of the process.
#[test]
fn killed_writer_loses_no_acknowledged_write() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut report = WriterReport::default();
    for kill_after in [3, 40, 111, 160, 200, 333] {
        let mut command = Command::new(test_binary());
        command.args(WRITER_ARGUMENTS);
        let mut child = spawn_writer(directory.path(), command);
        let mut output = BufReader::new(child.stdout.take().expect("piped"));
        let target_lines = report.lines + kill_after;
        let mut line = String::new();
        while report.lines < target_lines {
            line.clear();
            assert!(output.read_line(&mut line).expect("readable") > 0, "the writer ended by itself");
            report.parse_line(&line);
        }
        child.kill().expect("a SIGKILL");
        loop {
            line.clear();
            if output.read_line(&mut line).expect("readable") == 0 {
                break;
            }
            report.parse_line(&line);
        }
        child.wait().expect("it ended");
        check_recovered_data(directory.path(), &report);
    }
}

// Invariant (durability): A full disk stops the process and loses nothing acknowledged.
#[test]
fn full_disk_aborts_without_losing_acknowledged_writes() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut command = Command::new("sh");
    // A file size limit makes writes fail as they do on a full disk.
    command.args(["-c", "trap '' XFSZ; ulimit -f 2000; ulimit -c 0; exec \"$0\" \"$@\""]);
    command.arg(test_binary()).args(WRITER_ARGUMENTS);
    let mut child = spawn_writer(directory.path(), command);
    let mut report = WriterReport::default();
    let mut output = BufReader::new(child.stdout.take().expect("piped"));
    let mut line = String::new();
    while output.read_line(&mut line).expect("readable") > 0 {
        report.parse_line(&line);
        line.clear();
    }
    let mut errors = String::new();
    child.stderr.take().expect("piped").read_to_string(&mut errors).expect("readable");
    let status = child.wait().expect("it ended");
    assert_eq!(status.signal(), Some(SIGABRT), "{errors}");
    assert!(errors.contains("this node stops"), "{errors}");
    assert!(report.lines > 0 && report.refused == 0, "nothing is reported after the error");
    check_recovered_data(directory.path(), &report);
}
