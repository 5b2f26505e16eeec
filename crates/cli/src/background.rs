//! Threads for the work that no client waits for: detection, the archive and backups.
//!
//! They have a low priority, so the kernel gives them all the time that requests leave, and little else. Raft and the
//! links to other nodes must never run here.

use std::io;
use tokio::runtime::{Builder, Handle, Runtime};

/// The niceness that these threads have beyond that of the process. While all cores are busy, Linux gives such a thread
/// a tenth of the time of one that serves requests.
const NICENESS: i32 = 10;

/// The runtime of these threads. Dropping it ends its tasks.
pub(crate) struct Background(Option<Runtime>);

impl Background {
    /// Starts the threads.
    pub(crate) fn start() -> io::Result<(Self, Handle)> {
        // Read here, because a thread inherits the priority of the one that starts it.
        let niceness = rustix::process::getpriority_process(None)? + NICENESS;
        let lower = move || {
            // On Linux this is the calling thread. If it is refused, the work has the usual priority.
            let _ = rustix::process::setpriority_process(None, niceness);
        };
        let runtime =
            Builder::new_multi_thread().thread_name("background").on_thread_start(lower).enable_all().build()?;
        let handle = runtime.handle().clone();
        Ok((Self(Some(runtime)), handle))
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        // Waits for the threads, so that none is inside RocksDB when the process ends.
        tokio::task::block_in_place(|| drop(self.0.take()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn tasks_and_their_blocking_work_have_a_lower_priority_than_requests() {
        let niceness = || rustix::process::getpriority_process(None).unwrap();
        let usual = niceness();
        let (_threads, background) = Background::start().unwrap();
        let both = async move { [niceness(), tokio::task::spawn_blocking(niceness).await.unwrap()] };
        assert_eq!(background.spawn(both).await.unwrap(), [(usual + NICENESS).min(19); 2]);
        assert_eq!(tokio::spawn(async move { niceness() }).await.unwrap(), usual);
    }
}
