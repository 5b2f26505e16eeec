//! Server processes that are started, measured through `/proc`, and always stopped.
//!
//! Dropping a [`ServerProcess`] kills its process, and the kernel kills it if this program dies.

use anyhow::{Context as _, Result, bail};
use rustix::process::{Pid, Signal, kill_process};
use std::collections::BTreeMap;
use std::fs::File;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// The ticks of `/proc/PID/stat` in a second, fixed by Linux' interface to programs (`USER_HZ`).
const TICKS_PER_SECOND: f64 = 100.0;
/// The length of the log excerpt that is shown when a server fails, in bytes.
const LOG_TAIL_BYTES: usize = 2_000;

/// A running server.
pub struct ServerProcess {
    name: String,
    child: Child,
    log: PathBuf,
}

impl ServerProcess {
    /// Starts a program with its output in `log`.
    pub fn start(name: &str, binary: &Path, arguments: &[String], log: &Path) -> Result<Self> {
        let file = File::create(log).with_context(|| log.display().to_string())?;
        // setpriv replaces itself by the program, so the process id is the program's. The kernel kills it when this
        // program dies.
        let child = Command::new("setpriv")
            .args(["--pdeathsig", "KILL", "--"])
            .arg(binary)
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file)
            .spawn()
            .with_context(|| format!("{} cannot be started", binary.display()))?;
        Ok(Self { name: name.to_owned(), child, log: log.to_owned() })
    }

    /// Returns the process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns whether a server that was asked to stop has done so, or an error if it failed.
    pub fn has_stopped(&mut self) -> Result<bool> {
        match self.child.try_wait()? {
            Some(status) if !status.success() => self.check_running().map(|()| true),
            status => Ok(status.is_some()),
        }
    }

    /// Returns an error with the tail of the log if the server has exited.
    pub fn check_running(&mut self) -> Result<()> {
        let Some(status) = self.child.try_wait()? else { return Ok(()) };
        let log = std::fs::read(&self.log).unwrap_or_default();
        let tail = String::from_utf8_lossy(&log[log.len().saturating_sub(LOG_TAIL_BYTES)..]).into_owned();
        bail!("{} exited unexpectedly ({status}); tail of its log:\n{tail}", self.name)
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Sends a signal to a process.
pub fn send_signal(pid: u32, signal: Signal) -> Result<()> {
    Ok(kill_process(Pid::from_raw(pid.cast_signed()).context("invalid process id")?, signal)?)
}

/// Figures of `/proc/PID/stat`.
struct ProcessStat {
    parent_pid: u32,
    /// The processor seconds of the process, including its threads.
    cpu_s: f64,
    /// The processor seconds of its children that have exited.
    exited_children_cpu_s: f64,
}

fn read_stat(pid: &str) -> Result<ProcessStat> {
    let path = format!("/proc/{pid}/stat");
    let text = std::fs::read_to_string(&path).with_context(|| path.clone())?;
    // The second field is the program's name. It may contain any character, but ends at the last parenthesis.
    let fields: Vec<&str> =
        text.rsplit_once(')').map(|(_, rest)| rest.split_ascii_whitespace().collect()).unwrap_or_default();
    let ticks = |index: usize| fields.get(index)?.parse::<f64>().ok();
    let seconds = |user_index: usize| Some((ticks(user_index)? + ticks(user_index + 1)?) / TICKS_PER_SECOND);
    let parsed = || {
        Some(ProcessStat {
            parent_pid: fields.get(1)?.parse().ok()?,
            cpu_s: seconds(11)?,
            exited_children_cpu_s: seconds(13)?,
        })
    };
    parsed().with_context(|| format!("{path}: cannot be parsed"))
}

/// Returns the processor seconds that a process has used so far, including its threads.
pub fn cpu_seconds(pid: &str) -> Result<f64> {
    Ok(read_stat(pid)?.cpu_s)
}

/// Returns the processor seconds that several processes and their children have used so far. PostgreSQL has a child for
/// each connection, and Holdfast one for each query in SQL.
pub fn cpu_seconds_with_children(pids: &[u32]) -> Result<f64> {
    let parents = || pids.iter().map(|pid| read_stat(&pid.to_string())).collect::<Result<Vec<ProcessStat>>>();
    loop {
        let before = parents()?;
        let names = std::fs::read_dir("/proc")?.flatten().filter_map(|entry| entry.file_name().into_string().ok());
        let all_stats = names.filter(|name| name.parse::<u32>().is_ok()).filter_map(|name| read_stat(&name).ok());
        let children: Vec<ProcessStat> = all_stats.filter(|stat| pids.contains(&stat.parent_pid)).collect();
        // A child that has ended meanwhile may be missing from both lists.
        if parents()?
            .iter()
            .zip(&before)
            .all(|(current, previous)| current.exited_children_cpu_s <= previous.exited_children_cpu_s)
        {
            return Ok(before.iter().chain(&children).map(|stat| stat.cpu_s + stat.exited_children_cpu_s).sum());
        }
    }
}

/// Returns the processor seconds that all processes of this machine have used so far.
pub fn busy_seconds() -> Result<f64> {
    let text = std::fs::read_to_string("/proc/stat").context("/proc/stat")?;
    // The columns are user, nice, system, idle, iowait, irq and softirq.
    let ticks = |column: usize| text.split_ascii_whitespace().nth(column)?.parse::<f64>().ok();
    let busy: Option<f64> = [1, 2, 3, 6, 7].into_iter().map(ticks).sum();
    Ok(busy.context("/proc/stat: cannot be parsed")? / TICKS_PER_SECOND)
}

/// Returns the processor seconds for which the host of this virtual machine has kept its cores waiting so far.
pub fn stolen_seconds() -> Result<f64> {
    let text = std::fs::read_to_string("/proc/stat").context("/proc/stat")?;
    let ticks = text.split_ascii_whitespace().nth(8).and_then(|ticks| ticks.parse::<f64>().ok());
    Ok(ticks.context("/proc/stat: cannot be parsed")? / TICKS_PER_SECOND)
}

/// Returns how often the running threads of a process have been given a core so far.
pub fn wake_ups(pid: u32) -> Result<f64> {
    let path = format!("/proc/{pid}/task");
    let thread_wake_ups = |thread: std::fs::DirEntry| {
        let text = std::fs::read_to_string(thread.path().join("schedstat")).ok()?;
        text.split_ascii_whitespace().nth(2)?.parse::<f64>().ok()
    };
    Ok(std::fs::read_dir(&path).context(path)?.flatten().filter_map(thread_wake_ups).sum())
}

/// Returns the resident memory of a process in bytes.
pub fn resident_bytes(pid: u32) -> Result<u64> {
    let path = format!("/proc/{pid}/status");
    let text = std::fs::read_to_string(&path).with_context(|| path.clone())?;
    let line = text.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kibibytes = line.and_then(|line| line.split_ascii_whitespace().next()?.parse::<u64>().ok());
    Ok(kibibytes.with_context(|| format!("{path}: has no VmRSS"))? * 1024)
}

/// Returns free ports. All are held until the last is chosen, so that none is chosen twice.
pub fn free_ports(count: usize) -> Result<Vec<u16>> {
    let listeners: Vec<TcpListener> = (0..count).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<_, _>>()?;
    listeners.iter().map(|listener| Ok(listener.local_addr()?.port())).collect()
}

/// Returns the metrics of a server as text.
pub async fn fetch_metrics(address: &str) -> Result<String> {
    let url = format!("http://{address}/metrics");
    Ok(reqwest::get(&url).await.with_context(|| url.clone())?.error_for_status()?.text().await?)
}

/// Sums a metric's samples whose labels include `label`, or all samples if it is empty.
pub fn sum_samples(text: &str, name: &str, label: &str) -> f64 {
    let samples = text.lines().filter_map(|line| {
        let rest = line.strip_prefix(name)?;
        // Excludes longer names with the same beginning.
        (rest.starts_with([' ', '{']) && rest.contains(label)).then(|| rest.rsplit(' ').next()?.parse::<f64>().ok())?
    });
    samples.sum()
}

/// Returns the bytes that some processes have written to files so far.
pub fn written_bytes(pids: &[u32]) -> Result<u64> {
    let written = |pid: &u32| {
        let text = std::fs::read_to_string(format!("/proc/{pid}/io"))?;
        let bytes = text.lines().find_map(|line| line.strip_prefix("write_bytes: ")?.parse::<u64>().ok());
        bytes.context("the kernel does not count written bytes")
    };
    pids.iter().map(written).sum()
}

/// Returns the processor seconds that the running threads of some processes have used so far, by their names.
pub fn cpu_seconds_by_thread(pids: &[u32]) -> BTreeMap<String, f64> {
    let mut seconds = BTreeMap::new();
    for pid in pids {
        for thread in std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten() {
            let name = std::fs::read_to_string(thread.path().join("comm")).unwrap_or_default();
            *seconds.entry(name.trim().to_owned()).or_default() +=
                cpu_seconds(&format!("{pid}/task/{}", thread.file_name().display())).unwrap_or(0.0);
        }
    }
    seconds
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prometheus_samples_are_summed_by_name_and_label() {
        let text = "# HELP a x\na{what=\"syncs\"} 3\na{what=\"bytes\"} 5\na_total 7\nab 1\nb 2.5e1\n";
        assert_eq!(sum_samples(text, "a", "what=\"syncs\""), 3.0);
        assert_eq!(sum_samples(text, "a", ""), 8.0);
        assert_eq!(sum_samples(text, "b", ""), 25.0);
        assert_eq!(sum_samples(text, "c", ""), 0.0);
    }

    #[test]
    fn memory_and_cpu_time_of_current_process_are_readable() {
        assert!(resident_bytes(std::process::id()).unwrap() > 100_000);
        assert!(cpu_seconds("self").unwrap() >= 0.0);
    }
}
