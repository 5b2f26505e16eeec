//! A lock that allows one drill at a time on a machine, because concurrent drills would distort each other's
//! measurements.

use anyhow::{Context as _, Result};
use std::fs::{File, TryLockError};

/// The lock, held while a drill runs. It is released when dropped, or by the kernel when the process dies.
#[derive(Debug)]
pub struct MachineLock {
    _file: File,
}

impl MachineLock {
    /// Takes the lock. Waits while another drill has it.
    pub fn acquire() -> Result<Self> {
        let path = std::env::temp_dir().join("holdfast-drill.lock");
        let file = File::options()
            .create(true)
            .truncate(false)
            .write(true)
            .open(&path)
            .with_context(|| format!("{}: cannot be opened", path.display()))?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                eprintln!("another drill runs on this machine; waiting for it to end");
                file.lock().with_context(|| format!("{}: cannot be locked", path.display()))?;
            }
            Err(TryLockError::Error(error)) => return Err(error).context("the lock of drills cannot be taken"),
        }
        Ok(Self { _file: file })
    }
}
