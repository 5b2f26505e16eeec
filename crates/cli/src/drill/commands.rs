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
pub struct InterruptGuard([unix::Signal; 3]);

impl InterruptGuard {
    pub fn listen() -> Result<Self> {
        let [sigint, sigterm, sighup] = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];
        Ok(Self([unix::signal(sigint)?, unix::signal(sigterm)?, unix::signal(sighup)?]))
    }

    /// Runs work until a signal comes, or not at all if one came since the last call.
    pub async fn run_interruptible<T>(&mut self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let [sigint, sigterm, sighup] = &mut self.0;
        tokio::select! {
            biased;
            _ = sigint.recv() => {}
            _ = sigterm.recv() => {}
            _ = sighup.recv() => {}
            result = work => return result,
        }
        bail!("the drill was interrupted")
    }
}

/// Prints progress. Unlike `eprintln!` it does not panic when the terminal is gone.
pub fn print_progress(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// Returns the commands for one node. Other text in braces stays, because shells and `nft` use it.
pub fn expand_templates(templates: &[Vec<String>], node: &ListedNode, nodes: &[ListedNode]) -> Vec<Vec<String>> {
    let others: Vec<&str> = nodes.iter().filter(|other| other.region != node.region).map(node_host).collect();
    let others = others.join(",");
    let expand = |word: &String| {
        let word = word.replace("{node}", &node.name).replace("{region}", &node.region);
        word.replace("{host}", node_host(node)).replace("{others}", &others)
    };
    templates.iter().map(|argv| argv.iter().map(expand).collect()).collect()
}

fn node_host(node: &ListedNode) -> &str {
    let address = node.url.trim_start_matches("https://");
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}

/// Runs the commands of a node in order, up to the first that fails.
pub async fn inject(commands: Vec<Vec<String>>, timeout: Duration) -> Result<()> {
    for argv in &commands {
        execute(argv, timeout).await?;
    }
    Ok(())
}

/// Runs all commands of a node in order. One may fail because only a part of the fault was injected.
pub async fn heal(commands: Vec<Vec<String>>, timeout: Duration) -> Result<()> {
    let mut failures = Vec::new();
    for argv in &commands {
        failures.extend(execute(argv, timeout).await.err().map(|error| format!("{error:#}")));
    }
    ensure!(failures.is_empty(), "{}", failures.join("; "));
    Ok(())
}

async fn execute(argv: &[String], timeout: Duration) -> Result<()> {
    let (binary, arguments) = argv.split_first().context("a command is empty")?;
    let mut command = tokio::process::Command::new(binary);
    // In a group of its own, the command does not get the terminal's Ctrl-C, and its children can be killed with it.
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::null()).process_group(0);
    let mut child = command.spawn().with_context(|| format!("{argv:?} cannot be started"))?;
    let Ok(status) = tokio::time::timeout(timeout, child.wait()).await else {
        if let Some(group) = child.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            let _ = kill_process_group(group, Signal::KILL);
        }
        bail!("{argv:?} has not ended within {timeout:?}, and was killed");
    };
    let status = status?;
    ensure!(status.success(), "{argv:?} has failed with {status}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_commands(lines: &[&str]) -> Vec<Vec<String>> {
        lines.iter().map(|line| line.split(' ').map(String::from).collect()).collect()
    }

    #[test]
    fn drill_commands_expand_only_known_placeholders() {
        let nodes = [("eu-1", "[::1]"), ("eu-2", "b"), ("us-1", "c"), ("ap-1", "d")].map(|(name, host)| ListedNode {
            name: name.into(),
            region: name[..2].into(),
            url: format!("https://{host}:7401"),
        });
        let expanded =
            expand_templates(&parse_commands(&["ssh {host} {region}/{node} {{others}} {x}"]), &nodes[0], &nodes);
        assert_eq!(expanded, parse_commands(&["ssh ::1 eu/eu-1 {c,d} {x}"]));
    }

    #[tokio::test]
    async fn failed_command_stops_fault_injection_but_not_cleanup() {
        let folder = tempfile::tempdir().unwrap();
        let timeout = Duration::from_secs(30);
        let file = folder.path().join("done");
        let commands = parse_commands(&["false", &format!("touch {}", file.display())]);
        assert!(inject(commands.clone(), timeout).await.is_err() && !file.exists());
        assert!(heal(commands, timeout).await.is_err() && file.exists());
        let error = inject(parse_commands(&["sleep 60"]), Duration::from_millis(1)).await.unwrap_err();
        assert!(error.to_string().contains("was killed"), "{error}");
    }
}
