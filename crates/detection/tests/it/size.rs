//! Memory and time that a large compiled pack needs, measured in a process of its own.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::support;

use detection::matcher::RuleMatcher;
use detection::rules::load_tree;
use detection::sigma::Pipeline;
use std::process::Command;
use support::unpack_archive;

const PACK_ARCHIVE: &str = "sigma/sigmahq-rules.tar.gz";
const RULES_BYTES_MAX: u64 = 150 * 1024 * 1024;
/// The arguments for a process that runs only the test below. Other tests would add to the memory.
const SOLO_RUN_ARGS: [&str; 4] = ["size::large_public_pack_fits_memory_budget", "--exact", "--ignored", "--nocapture"];

/// Returns the private memory of this process.
fn memory_bytes() -> u64 {
    let text = std::fs::read_to_string("/proc/self/smaps_rollup").expect("the kernel has /proc/self/smaps_rollup");
    let line = text.lines().find(|line| line.starts_with("Private_Dirty:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() * 1_024
}

/// Returns the processor time of this thread in milliseconds.
fn thread_cpu_ms() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    Some(text.split(' ').next()?.parse::<u64>().ok()? / 1_000_000)
}

#[test]
#[ignore = "needs HOLDFAST_TEST_DATA"]
fn large_public_pack_fits_memory_budget() {
    if !std::env::args().skip(1).eq(SOLO_RUN_ARGS) {
        let finished = Command::new(std::env::current_exe().unwrap()).args(SOLO_RUN_ARGS).output().unwrap();
        let output_text = String::from_utf8_lossy(&finished.stdout) + String::from_utf8_lossy(&finished.stderr);
        assert!(finished.status.success() && output_text.contains("1 passed"), "{output_text}");
        return;
    }
    let archive = unpack_archive(PACK_ARCHIVE);
    let before = memory_bytes();
    let (rules, errors) = load_tree(&archive.path().join("rules"), &Pipeline::default());
    assert!(errors.is_empty(), "{errors:?}");
    let used_bytes = memory_bytes().saturating_sub(before);
    let started = thread_cpu_ms();
    let matcher = RuleMatcher::compile(rules.rules(), rules.field_names(), &Default::default());
    let compile_ms = started.zip(thread_cpu_ms()).map(|(started, finished)| finished - started);
    eprintln!("{used_bytes} bytes, {compile_ms:?} ms to compile, {:?}", matcher.size());
    assert!(used_bytes < RULES_BYTES_MAX, "{used_bytes}");
    assert!(rules.rules().len() > 3_000);
}
