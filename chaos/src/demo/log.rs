//! Sends the log of another machine, given or generated, as syslog over TCP.

use super::state::Demo;
use anyhow::{Context as _, Result};
use company::{Company, CompanyEvent, PROVIDER, scenarios};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

/// The span of the generated log.
const LOG_SPAN_S: u64 = 3 * 86_400;
const SEND_TIMEOUT: Duration = Duration::from_secs(20);

/// Sends the log. Returns its path and its number of lines.
pub(super) async fn replay(demo: &Demo) -> Result<(PathBuf, usize)> {
    let path = match &demo.log {
        Some(path) => path.clone(),
        None => {
            let path = demo.cluster.directory().join("auth.log");
            std::fs::write(&path, generate_log(now_s()))
                .with_context(|| format!("{}: cannot be written", path.display()))?;
            path
        }
    };
    let bytes = std::fs::read(&path).with_context(|| format!("{}: cannot be read", path.display()))?;
    let lines = send(demo, &bytes).await?;
    Ok((path, lines))
}

/// Sends the lines of a text, and returns their number.
pub(super) async fn send(demo: &Demo, bytes: &[u8]) -> Result<usize> {
    let lines: Vec<&[u8]> = bytes.split(|byte| *byte == b'\n').filter(|line| !line.trim_ascii().is_empty()).collect();
    let sending = async {
        let mut stream = TcpStream::connect(demo.syslog).await.context("cannot connect to the syslog port of eu-1")?;
        for line in &lines {
            stream.write_all(line.trim_ascii_end()).await?;
            stream.write_all(b"\n").await?;
        }
        stream.shutdown().await.context("cannot close the syslog connection")
    };
    tokio::time::timeout(SEND_TIMEOUT, sending).await.context("sending the log timed out")??;
    Ok(lines.len())
}

/// Joins the log lines among a company's events into one text.
pub(super) fn to_log_text(events: &[CompanyEvent]) -> String {
    events.iter().filter_map(CompanyEvent::log_line).flat_map(|line| [line, "\n"]).collect()
}

pub(super) fn now_s() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// Generates the log of the sample company's bastion: deployments, and then a break-in.
fn generate_log(now_s: u64) -> String {
    let mut events = Company { seed: 1, seats: 0, calls: 0 }.activity(now_s - LOG_SPAN_S..now_s - 60);
    events.retain(|event| event.tenant == PROVIDER);
    to_log_text(&events) + &to_log_text(&scenarios::break_in(now_s))
}
