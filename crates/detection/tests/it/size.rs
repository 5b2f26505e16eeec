//! Memory and time that a large compiled pack needs, measured in a process of its own.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::support;

use detection::program::Program;
use detection::rules::load_tree;
use detection::sigma::Pipeline;
use std::process::Command;
use support::unpacked;

const PACK: &str = "sigma/sigmahq-rules.tar.gz";
const RULES_BYTES_MAX: u64 = 150 * 1024 * 1024;
/// The arguments for a process that runs only the test below. Other tests would add to the memory.
const ALONE: [&str; 4] = ["size::large_public_pack_fits_memory_budget", "--exact", "--ignored", "--nocapture"];

/// Returns the private memory of this process.
fn memory_bytes() -> u64 {
    let text = std::fs::read_to_string("/proc/self/smaps_rollup").expect("the kernel has /proc/self/smaps_rollup");
    let line = text.lines().find(|line| line.starts_with("Private_Dirty:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() * 1_024
}

/// Returns the processor time of this thread in milliseconds.
fn thread_ms() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    Some(text.split(' ').next()?.parse::<u64>().ok()? / 1_000_000)
}

#[test]
#[ignore = "needs HOLDFAST_TEST_DATA"]
fn large_public_pack_fits_memory_budget() {
    if !std::env::args().skip(1).eq(ALONE) {
        let ended = Command::new(std::env::current_exe().unwrap()).args(ALONE).output().unwrap();
        let said = String::from_utf8_lossy(&ended.stdout) + String::from_utf8_lossy(&ended.stderr);
        assert!(ended.status.success() && said.contains("1 passed"), "{said}");
        return;
    }
    let archive = unpacked(PACK);
    let before = memory_bytes();
    let (rules, errors) = load_tree(&archive.path().join("rules"), &Pipeline::default());
    assert!(errors.is_empty(), "{errors:?}");
    let taken = memory_bytes().saturating_sub(before);
    let begun = thread_ms();
    let program = Program::compile(rules.rules(), rules.names(), &Default::default());
    let compile_ms = begun.zip(thread_ms()).map(|(begun, ended)| ended - begun);
    eprintln!("{taken} bytes, {compile_ms:?} ms to compile, {:?}", program.size());
    assert!(taken < RULES_BYTES_MAX, "{taken}");
    assert!(rules.rules().len() > 3_000);
}
