//! Runs the operator's commands, and defers signals so that none ends the process between a fault and its healing.

use anyhow::{Context as _, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process_group};
use std::io::Write as _;
use std::process::Stdio;
use std::time::Duration;
use tokio::signal::unix::{self, SignalKind};
use topology::types::ListedNode;

/// Catches SIGINT, SIGTERM and SIGHUP. Once this exists, they cancel only work that runs in
/// [`Self::run_interruptible`].
pub struct Interrupt([unix::Signal; 3]);

impl Interrupt {
    pub fn listen() -> Result<Self> {
        let [one, two, three] = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];
        Ok(Self([unix::signal(one)?, unix::signal(two)?, unix::signal(three)?]))
    }

    /// Runs work until a signal comes, or not at all if one came since the last call.
    pub async fn unless<T>(&mut self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let [one, two, three] = &mut self.0;
        tokio::select! {
            biased;
            _ = one.recv() => {}
            _ = two.recv() => {}
            _ = three.recv() => {}
            result = work => return result,
        }
        bail!("the drill was interrupted")
    }
}

/// Prints progress. Unlike `eprintln!` it does not panic when the terminal is gone.
pub fn say(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// Returns the commands for one node. Other text in braces stays, because shells and `nft` use it.
pub fn fill(templates: &[Vec<String>], node: &ListedNode, all: &[ListedNode]) -> Vec<Vec<String>> {
    let others: Vec<&str> = all.iter().filter(|other| other.region != node.region).map(host).collect();
    let others = others.join(",");
    let fill = |word: &String| {
        let word = word.replace("{node}", &node.name).replace("{region}", &node.region);
        word.replace("{host}", host(node)).replace("{others}", &others)
    };
    templates.iter().map(|words| words.iter().map(fill).collect()).collect()
}

fn host(node: &ListedNode) -> &str {
    let address = node.url.trim_start_matches("https://");
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}

/// Runs the commands of a node in order, up to the first that fails.
pub async fn inject(commands: Vec<Vec<String>>, limit: Duration) -> Result<()> {
    for words in &commands {
        execute(words, limit).await?;
    }
    Ok(())
}

/// Runs all commands of a node in order. One may fail because only a part of the fault was injected.
pub async fn heal(commands: Vec<Vec<String>>, limit: Duration) -> Result<()> {
    let mut failures = Vec::new();
    for words in &commands {
        failures.extend(execute(words, limit).await.err().map(|error| format!("{error:#}")));
    }
    ensure!(failures.is_empty(), "{}", failures.join("; "));
    Ok(())
}

async fn execute(words: &[String], limit: Duration) -> Result<()> {
    let (program, arguments) = words.split_first().context("a command is empty")?;
    let mut command = tokio::process::Command::new(program);
    // In a group of its own, the command does not get the terminal's Ctrl-C, and its children can be killed with it.
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::null()).process_group(0);
    let mut child = command.spawn().with_context(|| format!("{words:?} cannot be started"))?;
    let Ok(status) = tokio::time::timeout(limit, child.wait()).await else {
        if let Some(group) = child.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            let _ = kill_process_group(group, Signal::KILL);
        }
        bail!("{words:?} has not ended within {limit:?}, and was killed");
    };
    let status = status?;
    ensure!(status.success(), "{words:?} has failed with {status}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(lines: &[&str]) -> Vec<Vec<String>> {
        lines.iter().map(|line| line.split(' ').map(String::from).collect()).collect()
    }

    #[test]
    fn placeholders_are_filled_and_other_braces_stay() {
        let all = [("eu-1", "[::1]"), ("eu-2", "b"), ("us-1", "c"), ("ap-1", "d")].map(|(name, host)| ListedNode {
            name: name.into(),
            region: name[..2].into(),
            url: format!("https://{host}:7401"),
        });
        let filled = fill(&lines(&["ssh {host} {region}/{node} {{others}} {x}"]), &all[0], &all);
        assert_eq!(filled, lines(&["ssh ::1 eu/eu-1 {c,d} {x}"]));
    }

    #[tokio::test]
    async fn a_failure_ends_an_injection_but_not_a_healing() {
        let folder = tempfile::tempdir().unwrap();
        let limit = Duration::from_secs(30);
        let file = folder.path().join("done");
        let commands = lines(&["false", &format!("touch {}", file.display())]);
        assert!(inject(commands.clone(), limit).await.is_err() && !file.exists());
        assert!(heal(commands, limit).await.is_err() && file.exists());
        let late = inject(lines(&["sleep 60"]), Duration::from_millis(1)).await.unwrap_err();
        assert!(late.to_string().contains("was killed"), "{late}");
    }
}
