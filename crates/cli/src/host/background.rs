//! Threads for the work that no client waits for. Raft and the links to other nodes must never run here.
//!
//! The archive and backups have a low priority, so the kernel gives them all the time that requests leave, and little
//! else. Detection has to keep up, so its threads get the same share as those that serve requests.

use std::io;
use tokio::runtime::{Builder, Runtime};

/// The niceness that these threads have beyond that of the process. While all cores are busy, Linux gives such a thread
/// a tenth of the time of one that serves requests.
const NICENESS: i32 = 10;

/// Starts the threads of detection.
pub fn detection() -> io::Result<Runtime> {
    Builder::new_multi_thread().thread_name("detection").enable_all().build()
}

/// Starts the threads of low priority.
pub fn runtime() -> io::Result<Runtime> {
    // Read here, because a thread inherits the priority of the one that starts it.
    let niceness = rustix::process::getpriority_process(None)? + NICENESS;
    let lower = move || {
        // On Linux this is the calling thread. If it is refused, the work has the usual priority.
        let _ = rustix::process::setpriority_process(None, niceness);
    };
    Builder::new_multi_thread().thread_name("background").on_thread_start(lower).enable_all().build()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_and_their_blocking_work_have_a_lower_priority_than_the_process() {
        let niceness = || rustix::process::getpriority_process(None).unwrap();
        let (usual, background) = (niceness(), runtime().unwrap());
        let both = background.spawn(async move { [niceness(), tokio::task::spawn_blocking(niceness).await.unwrap()] });
        assert_eq!(background.block_on(both).unwrap(), [(usual + NICENESS).min(19); 2]);
        assert_eq!(niceness(), usual);
    }
}
