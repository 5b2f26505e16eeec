//! Keeps one `holdfast-search` process started, so that the next SQL query does not wait for its start-up. Like any
//! other, it serves one query and exits.

use model::sql;
use parking_lot::Mutex;
use std::io;
use std::path::Path;
use std::process::{Child, Command, Stdio};

#[derive(Default)]
pub(super) struct SpareProcess(Mutex<Option<Child>>);

impl SpareProcess {
    /// Returns the spare process, or starts a new one.
    pub(super) fn take_or_spawn(&self, path: &Path) -> io::Result<Child> {
        self.take_if_running().map_or_else(|| spawn(path), Ok)
    }

    fn take_if_running(&self) -> Option<Child> {
        let mut child = self.0.lock().take()?;
        matches!(child.try_wait(), Ok(None)).then_some(child)
    }

    /// Starts a spare process if there is none. A failure is ignored: the next query reports it.
    pub(super) fn refill(&self, path: &Path) {
        let mut spare = self.0.lock();
        *spare = spare.take().or_else(|| spawn(path).ok());
    }
}

impl Drop for SpareProcess {
    fn drop(&mut self) {
        if let Some(mut child) = self.take_if_running() {
            let _ = child.kill().and_then(|()| child.wait());
        }
    }
}

fn spawn(path: &Path) -> io::Result<Child> {
    let mut command = Command::new(path);
    // The message of a panic could quote a value, which must not be in the node's log.
    command.arg(sql::SUBCOMMAND).env_clear().stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()
}
