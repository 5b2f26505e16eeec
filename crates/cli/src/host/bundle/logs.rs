//! The allow-list of the log. Messages and errors may quote anything, so most lines keep only their source location.

use super::documents::filter;
use anyhow::{Context as _, Result};
use serde_json::{Value, json};
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::Path;

/// The size of the end of a log that is read. Earlier lines are left out.
const TAIL_BYTES_MAX: u64 = 32 << 20;

const MEMBERS: &str = "* timestamp level target";

/// The modules whose messages are about nodes, regions and Raft groups alone, and the members of their lines.
const CLUSTER_MODULES: [&str; 3] = ["node::host::monitor", "consensus::", "transport::"];
const CLUSTER_MEMBERS: &str = "* timestamp level target message group node name leader peer after";

/// Returns the allowed parts of the end of a log.
pub(super) fn read(path: &Path) -> Result<String> {
    let tail = read_tail(path).with_context(|| path.display().to_string())?;
    Ok(String::from_utf8_lossy(&tail).lines().filter_map(filter_line).map(|line| format!("{line}\n")).collect())
}

fn read_tail(path: &Path) -> std::io::Result<Vec<u8>> {
    let mut file = std::fs::File::open(path)?;
    let mut bytes = Vec::new();
    // A pipe has no size, and cannot seek.
    if let Some(start) = file.metadata()?.len().checked_sub(TAIL_BYTES_MAX) {
        file.seek(SeekFrom::Start(start))?;
    }
    file.take(TAIL_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn filter_line(line: &str) -> Option<Value> {
    let Ok(entry) = serde_json::from_str::<Value>(line) else { return panic_location(line) };
    let target = entry["target"].as_str().filter(|target| is_made_of(target, "_:") && entry["level"].is_string())?;
    let is_about_cluster = CLUSTER_MODULES.iter().any(|module| target.starts_with(module));
    Some(filter(&entry, if is_about_cluster { CLUSTER_MEMBERS } else { MEMBERS }))
}

/// Returns the source location of a panic, whose message is in the next line.
fn panic_location(line: &str) -> Option<Value> {
    let (_, location) = line.strip_prefix("thread ")?.split_once(" panicked at ")?;
    (location.contains(".rs:") && is_made_of(location, "_:/.-")).then(|| json!({"level": "PANIC", "target": location}))
}

fn is_made_of(text: &str, symbols: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphanumeric() || symbols.contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn support_bundle_log_keeps_source_location_and_drops_messages() {
        let line = r#"{"level": "WARN", "target": "iam::a", "line_number": 7, "message": "marked", "name": "marked"}"#;
        assert_eq!(filter_line(line), Some(json!({"level": "WARN", "target": "iam::a", "line_number": 7})));
        let panic = filter_line("thread 'marked' (7) panicked at crates/a/src/b.rs:1:2:");
        assert_eq!(panic, Some(json!({"level": "PANIC", "target": "crates/a/src/b.rs:1:2:"})));
        for foreign in ["marked", "41790000000", r#"{"phone": 41790000000}"#, "thread 'a' panicked at marked"] {
            assert_eq!(filter_line(foreign), None, "{foreign}");
        }
    }
}
