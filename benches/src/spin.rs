//! Keeps every core awake with idle-priority work, which yields to everything else.
//!
//! An idle virtual machine wakes slowly: a single fsync took 4 ms with sleeping cores and 0.1 ms with awake ones. All
//! products are measured with the same spinners, so that none pays for the host's sleep.

use anyhow::{Context as _, Result};
use std::process::{Child, Command, Stdio};

/// The number of loop turns between two checks whether the bench still runs.
const SPINS_PER_CHECK: u32 = 10_000_000;

/// One idle-priority process per core. Dropping this ends them.
pub struct Spinners(Vec<Child>);

impl Spinners {
    /// Starts the processes with SCHED_IDLE, through util-linux' `chrt`.
    pub fn start() -> Result<Self> {
        let mut spinners = Self(Vec::new());
        let binary = std::env::current_exe()?;
        for _ in 0..std::thread::available_parallelism()?.get() {
            let mut command = Command::new("chrt");
            command.args(["--idle", "0", "setpriv", "--pdeathsig", "KILL", "--"]).arg(&binary).arg("spin");
            let child = command.stdin(Stdio::null()).spawn().context("chrt (util-linux) cannot be started")?;
            spinners.0.push(child);
        }
        Ok(spinners)
    }
}

impl Drop for Spinners {
    fn drop(&mut self) {
        for child in &mut self.0 {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Spins until the parent process ends.
pub fn spin() {
    let parent = std::os::unix::process::parent_id();
    while std::os::unix::process::parent_id() == parent {
        for _ in 0..SPINS_PER_CHECK {
            std::hint::spin_loop();
        }
    }
}
