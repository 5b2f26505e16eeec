//! The runtimes for work other than Raft, its links and the Core API, which must never run here.
//!
//! The archive, backups and recordings have a low priority, so the kernel gives them all the time that requests leave,
//! and little else. Detection has to keep up, so its threads get the same share as those that serve requests.

use node::host::NodeRuntimes;
use std::io;
use tokio::runtime::{Builder, Runtime};

/// The niceness that these threads have beyond that of the process. While all cores are busy, Linux gives such a thread
/// a tenth of the time of one that serves requests.
const NICENESS: i32 = 10;

/// The runtimes of these threads. They must be dropped outside of any other runtime.
pub struct Runtimes {
    background: Runtime,
    detection: Runtime,
    /// S3 has a runtime of its own, so that waiting clients do not queue behind the archive and backups.
    s3: Runtime,
}

impl Runtimes {
    pub fn start() -> io::Result<Self> {
        let detection = Builder::new_multi_thread().thread_name("detection").enable_all().build()?;
        Ok(Self {
            background: low_priority_runtime("background")?,
            detection,
            s3: low_priority_runtime(recordings::copies::THREAD_NAME)?,
        })
    }

    pub fn handles(&self) -> NodeRuntimes {
        let [background, detection, s3] =
            [&self.background, &self.detection, &self.s3].map(|runtime| runtime.handle().clone());
        NodeRuntimes { background, detection, s3 }
    }
}

fn low_priority_runtime(name: &str) -> io::Result<Runtime> {
    // Read here, because a thread inherits the priority of the one that starts it.
    let niceness = rustix::process::getpriority_process(None)? + NICENESS;
    let lower_priority = move || {
        // On Linux this is the calling thread. If it is refused, the work has the usual priority.
        let _ = rustix::process::setpriority_process(None, niceness);
    };
    Builder::new_multi_thread().thread_name(name).on_thread_start(lower_priority).enable_all().build()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rocksdb_background_threads_have_lower_priority() {
        let niceness = || rustix::process::getpriority_process(None).unwrap();
        let normal = niceness();
        let background = low_priority_runtime("test").unwrap();
        let task = background.spawn(async move { [niceness(), tokio::task::spawn_blocking(niceness).await.unwrap()] });
        assert_eq!(background.block_on(task).unwrap(), [(normal + NICENESS).min(19); 2]);
        assert_eq!(niceness(), normal);
    }
}
