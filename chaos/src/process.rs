//! A node as a separate process, which can be started, killed, stopped, continued and wiped.
//!
//! Dropping a [`NodeProcess`] kills its process, unless it was detached.

use anyhow::{Context as _, Result, bail};
use std::fs::File;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// The length of the log excerpt that is shown when a node fails, in bytes.
const LOG_TAIL_BYTES: usize = 2_000;

/// The stored state with which a node starts.
#[derive(Clone, Copy, Debug)]
pub enum StartMode<'a> {
    /// No data, in a new cluster. The path names the file with the first administrator's credentials.
    Bootstrap(&'a Path),
    /// The data that it had stored.
    Restart,
    /// No data, because its disk was lost.
    Rejoin,
}

/// A node's process and its files.
#[derive(Debug)]
pub struct NodeProcess {
    name: String,
    binary: PathBuf,
    config: PathBuf,
    data: PathBuf,
    log: PathBuf,
    child: Option<Child>,
    /// Further arguments of each start.
    pub arguments: Vec<String>,
    /// Further environment variables of each start.
    pub environment: Vec<(&'static str, String)>,
    /// The network namespace that it runs in, if not in this program's.
    pub namespace: Option<String>,
    /// A folder whose files it sees in place of those with the same names in `/etc`.
    pub etc_overlay: Option<PathBuf>,
}

impl NodeProcess {
    /// Creates the process of a node in a cluster's folder, without starting it.
    pub fn new(binary: &Path, directory: &Path, name: &str) -> Self {
        let node_directory = directory.join("nodes").join(name);
        Self {
            name: name.to_owned(),
            binary: binary.to_owned(),
            config: node_directory.join("node.toml"),
            data: node_directory.join("data"),
            log: directory.join("logs").join(format!("{name}.log")),
            child: None,
            arguments: Vec::new(),
            environment: Vec::new(),
            namespace: None,
            etc_overlay: None,
        }
    }

    pub fn start(&mut self, mode: StartMode<'_>) -> Result<()> {
        if self.child.is_some() {
            bail!("{} is already running", self.name);
        }
        let log = File::options().create(true).append(true).open(&self.log);
        let log = log.with_context(|| format!("{}: cannot be opened", self.log.display()))?;
        let mut command = Command::new(&self.binary);
        if let Some(namespace) = &self.namespace {
            // `ip` replaces itself by the program, so the child is the node.
            command = Command::new("ip");
            command.args(["netns", "exec"]).arg(namespace).arg(&self.binary);
        }
        if let Some(folder) = &self.etc_overlay {
            let script = r#"for file in "$0"/*; do mount --bind "$file" "/etc/${file##*/}" || exit; done; exec "$@""#;
            command = Command::new("unshare");
            command.args(["--mount", "sh", "-c", script]).arg(folder).arg(&self.binary);
        }
        command.arg("start").arg("--config").arg(&self.config).args(&self.arguments).envs(self.environment.clone());
        match mode {
            StartMode::Bootstrap(bootstrap) => drop(command.arg("--first").arg("--bootstrap").arg(bootstrap)),
            StartMode::Restart => {}
            StartMode::Rejoin => drop(command.arg("--rejoin")),
        }
        // In its own process group the node does not get an interrupt from the terminal. Only this program does, and
        // cleans up in order.
        command.process_group(0).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let child = command.spawn().with_context(|| format!("{}: cannot be started", self.binary.display()))?;
        self.child = Some(child);
        Ok(())
    }

    /// Replaces the program, as an installation of another version does. The process must not run.
    pub fn install(&mut self, binary: &Path) -> Result<()> {
        if self.child.is_some() {
            bail!("{} is running: its binary cannot be replaced", self.name);
        }
        binary.clone_into(&mut self.binary);
        Ok(())
    }

    /// Asks the process to end (SIGTERM), and waits until it has.
    pub async fn stop(&mut self, timeout: Duration) -> Result<()> {
        self.send_signal(libc::SIGTERM)?;
        let deadline = Instant::now() + timeout;
        while let Some(child) = self.child.as_mut() {
            match child.try_wait().context("cannot read the process's status")? {
                Some(status) if status.success() => self.child = None,
                Some(status) => bail!("{} did not end cleanly ({status}):\n{}", self.name, self.log_tail()),
                None if Instant::now() >= deadline => {
                    bail!("{} still runs after {timeout:?}:\n{}", self.name, self.log_tail())
                }
                None => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
        Ok(())
    }

    /// Kills the process without a warning (SIGKILL). Does not wait for its end.
    pub fn kill(&mut self) -> Result<()> {
        let child = self.child.as_mut().with_context(|| format!("{} does not run", self.name))?;
        child.kill().with_context(|| format!("{} cannot be killed", self.name))
    }

    /// Waits for the end of a killed process.
    pub fn reap(&mut self) -> Result<()> {
        match self.child.take() {
            Some(mut child) => child.wait().map(drop).with_context(|| format!("{} cannot be waited for", self.name)),
            None => Ok(()),
        }
    }

    /// Suspends the process (SIGSTOP). Its connections stay open, but it does not respond.
    pub fn pause(&self) -> Result<()> {
        self.send_signal(libc::SIGSTOP)
    }

    /// Continues a stopped process (SIGCONT).
    pub fn resume(&self) -> Result<()> {
        self.send_signal(libc::SIGCONT)
    }

    /// Removes everything that the node stored. The process must not run.
    pub fn wipe(&self) -> Result<()> {
        if self.child.is_some() {
            bail!("{} is running: its data cannot be wiped", self.name);
        }
        std::fs::remove_dir_all(&self.data).with_context(|| format!("{}: cannot be removed", self.data.display()))
    }

    /// Returns the exit code if the process has exited. The exit then does not count as unexpected.
    pub fn exit_code(&mut self) -> Option<i32> {
        let status = self.child.as_mut()?.try_wait().ok()??;
        self.child = None;
        Some(status.code().unwrap_or(-1))
    }

    /// Whether the process runs or is stopped. Returns an error with the end of the log if it ended without being
    /// killed.
    pub fn check_running(&mut self) -> Result<bool> {
        let Some(child) = self.child.as_mut() else { return Ok(false) };
        match child.try_wait().context("cannot read the process's status")? {
            None => Ok(true),
            Some(status) => {
                self.child = None;
                bail!(
                    "{} exited unexpectedly ({status}); tail of {}:\n{}",
                    self.name,
                    self.log.display(),
                    self.log_tail()
                )
            }
        }
    }

    /// Whether the process was started and not waited for since.
    pub fn is_started(&self) -> bool {
        self.child.is_some()
    }

    /// Lets the process outlive this program, and returns its id.
    pub fn detach(&mut self) -> Option<u32> {
        self.child.take().map(|child| child.id())
    }

    pub fn log_path(&self) -> &Path {
        &self.log
    }

    /// Returns the end of the node's log.
    pub fn log_tail(&self) -> String {
        let bytes = std::fs::read(&self.log).unwrap_or_default();
        String::from_utf8_lossy(&bytes[bytes.len().saturating_sub(LOG_TAIL_BYTES)..]).into_owned()
    }

    fn send_signal(&self, signal: libc::c_int) -> Result<()> {
        let child = self.child.as_ref().with_context(|| format!("{} does not run", self.name))?;
        let pid = libc::pid_t::try_from(child.id()).context("process id does not fit pid_t")?;
        #[expect(unsafe_code, reason = "the standard library can only kill")]
        // SAFETY: `kill` takes two numbers; the child has not been waited for, so its id is still its own.
        let result = unsafe { libc::kill(pid, signal) };
        if result == 0 { Ok(()) } else { Err(std::io::Error::last_os_error()).context("cannot send the signal") }
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            // The process may have ended already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// The interval of polling.
pub const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use super::*;

    fn sleeping_process() -> (tempfile::TempDir, NodeProcess) {
        let folder = tempfile::tempdir().unwrap();
        let binary = folder.path().join("sleeper");
        // Another process writes the file. If this one had it open for writing while another test forks, the file could
        // not be executed.
        let script = "printf '#!/bin/sh\\nexec sleep 600\\n' >\"$0\" && chmod 755 \"$0\"";
        let status = std::process::Command::new("sh").args(["-c", script]).arg(&binary).status().unwrap();
        assert!(status.success());
        std::fs::create_dir_all(folder.path().join("logs")).unwrap();
        std::fs::create_dir_all(folder.path().join("nodes/eu-1/data/x")).unwrap();
        let process = NodeProcess::new(&binary, folder.path(), "eu-1");
        (folder, process)
    }

    fn process_state(pid: u32) -> Option<char> {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        stat.rsplit_once(") ")?.1.chars().next()
    }

    #[test]
    fn dropping_node_handle_kills_its_process() {
        let (_folder, mut process) = sleeping_process();
        process.start(StartMode::Restart).unwrap();
        let pid = process.child.as_ref().unwrap().id();
        assert!(process.check_running().unwrap());
        drop(process);
        assert_eq!(process_state(pid), None);
    }

    #[test]
    fn node_data_can_be_wiped_only_after_process_stops() {
        let (folder, mut process) = sleeping_process();
        process.start(StartMode::Restart).unwrap();
        assert!(process.wipe().is_err());
        process.kill().unwrap();
        process.reap().unwrap();
        process.wipe().unwrap();
        assert!(!folder.path().join("nodes/eu-1/data").exists());
        assert!(!process.check_running().unwrap());
    }

    #[test]
    fn process_liveness_check_reports_unexpected_exit() {
        let (_folder, mut process) = sleeping_process();
        process.start(StartMode::Restart).unwrap();
        process.kill().unwrap();
        let pid = process.child.as_ref().unwrap().id();
        while process_state(pid) != Some('Z') {
            std::thread::yield_now();
        }
        let error = process.check_running().err();
        assert!(error.is_some_and(|error| error.to_string().contains("exited unexpectedly")));
    }
}
