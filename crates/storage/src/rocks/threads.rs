//! RocksDB's threads for flushes and compactions, which all databases of the process share.
//!
//! Replicas write the same rows, so they all flush at the same time. At normal priority that would delay requests.

use rustix::process::{getpriority_process, setpriority_process};
use std::sync::Once;

/// The niceness that these threads have beyond that of the process. While all cores are busy, Linux gives each a third of
/// the time of a thread that serves requests. With much less they would fall behind, and RocksDB would stop all writes.
const NICENESS: i32 = 5;

/// Starts the threads, unless that was done before.
pub(super) fn start() {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| {
        // Threads inherit the priority of the one that starts them, and RocksDB itself offers only the lowest.
        let start_threads = || {
            setpriority_process(None, getpriority_process(None).ok()? + NICENESS).ok()?;
            let mut env = rocksdb::Env::new().ok()?;
            env.set_high_priority_background_threads(1);
            env.set_low_priority_background_threads(1);
            Some(())
        };
        // After a failure, the first database starts them with the usual priority.
        let _ = std::thread::Builder::new().spawn(start_threads).map(std::thread::JoinHandle::join);
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::process::Pid;

    #[test]
    fn rocksdb_background_threads_have_lower_priority() {
        let folder = tempfile::tempdir().unwrap();
        let _engine = crate::rocks::RocksEngine::open(folder.path(), crate::rocks::RocksOptions::default()).unwrap();
        let threads = std::fs::read_dir("/proc/self/task").unwrap().map(|thread| thread.unwrap().path());
        let is_rocksdb_thread = |name: String| ["rocksdb:high", "rocksdb:low"].contains(&name.trim());
        let niceness: Vec<i32> = threads
            .filter(|thread| std::fs::read_to_string(thread.join("comm")).is_ok_and(is_rocksdb_thread))
            .map(|thread| Pid::from_raw(thread.file_name().unwrap().to_str().unwrap().parse().unwrap()))
            .map(|thread| getpriority_process(thread).unwrap())
            .collect();
        assert_eq!(niceness, [(getpriority_process(None).unwrap() + NICENESS).min(19); 2]);
    }
}
