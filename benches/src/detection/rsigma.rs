//! Runs rsigma for comparison. It is built from crates.io in its own folder and runs in its own process, and is never
//! part of this workspace.

use super::agreement::MatchedRules;
use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

const MANIFEST: &str = include_str!("../../rsigma/manifest.toml");
const DRIVER: &str = include_str!("../../rsigma/driver.rs");
/// The matching mode in which a rule's log source is as strict as in Holdfast.
const STRICT_MODE: &str = "strict";

/// The driver's first message, sent once it has read the rules and events.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct DriverHello {
    pub(super) rules: usize,
    pub(super) load_ms: f64,
    pub(super) rules_bytes: Option<u64>,
    /// The available matching modes.
    pub(super) modes: Vec<String>,
}

/// The measurement of one pass over all events.
#[derive(Clone, Copy, Debug, Deserialize)]
pub(super) struct RoundResult {
    pub(super) events: usize,
    pub(super) hits: u64,
    pub(super) seconds: f64,
}

/// The running process. Dropping this ends it.
pub(super) struct RsigmaProcess {
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    pub(super) hello: DriverHello,
    _events: tempfile::NamedTempFile,
}

impl RsigmaProcess {
    /// Builds rsigma in a folder below `cache`, or uses an earlier build.
    pub(super) fn build(cache: &Path) -> Result<PathBuf> {
        let folder = cache.join("rsigma-0.23");
        std::fs::create_dir_all(&folder).with_context(|| folder.display().to_string())?;
        for (name, text) in [("Cargo.toml", MANIFEST), ("driver.rs", DRIVER)] {
            let path = folder.join(name);
            // Unchanged files are not written again, so that cargo does not rebuild them.
            if std::fs::read_to_string(&path).ok().as_deref() != Some(text) {
                std::fs::write(&path, text).with_context(|| path.display().to_string())?;
            }
        }
        let target = folder.join("target");
        let mut cargo = Command::new("cargo");
        cargo.args(["build", "--release", "--quiet"]).current_dir(&folder).env("CARGO_TARGET_DIR", &target);
        let status = cargo.stdin(Stdio::null()).status().context("cargo")?;
        ensure!(status.success(), "rsigma does not build in {}", folder.display());
        Ok(target.join("release/rsigma-beside"))
    }

    /// Starts rsigma with the same rules and the same events.
    pub(super) fn start(binary: &Path, rules: &Path, lines: &str) -> Result<Self> {
        let mut events = tempfile::NamedTempFile::new()?;
        events.write_all(lines.as_bytes())?;
        let mut command = Command::new(binary);
        command.arg(rules).arg(events.path()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().with_context(|| binary.display().to_string())?;
        let input = child.stdin.take().context("rsigma has no stdin")?;
        let mut output = BufReader::new(child.stdout.take().context("rsigma has no stdout")?);
        let hello = read_response(&mut output)?;
        Ok(Self { child, input, output, hello, _events: events })
    }

    /// Matches all events once.
    pub(super) fn run_round(&mut self, mode: &str) -> Result<RoundResult> {
        writeln!(self.input, "round {mode}")?;
        read_response(&mut self.output)
    }

    /// Returns the ids of the rules that match each event.
    pub(super) fn match_each_event(&mut self) -> Result<Vec<MatchedRules>> {
        writeln!(self.input, "matches {STRICT_MODE}")?;
        let mut matches = Vec::new();
        loop {
            let line = read_line(&mut self.output)?;
            if line == "end" {
                return Ok(matches);
            }
            let ids: Vec<Option<String>> = serde_json::from_str(&line).context("cannot parse rsigma's matches")?;
            matches.push(ids.into_iter().map(|id| id.unwrap_or_else(|| "(a rule without id)".to_owned())).collect());
        }
    }
}

impl Drop for RsigmaProcess {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn read_line(output: &mut BufReader<ChildStdout>) -> Result<String> {
    let mut line = String::new();
    ensure!(output.read_line(&mut line)? > 0, "rsigma has exited");
    Ok(line.trim_end().to_owned())
}

fn read_response<T: DeserializeOwned>(output: &mut BufReader<ChildStdout>) -> Result<T> {
    let line = read_line(output)?;
    serde_json::from_str(&line).with_context(|| format!("cannot parse rsigma's response: {line}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A script that responds as the driver would.
    const FAKE_DRIVER: &str = r#"echo '{"rules":2,"load_ms":1.5,"rules_bytes":null,"modes":["strict"]}'
while read verb mode; do
  case $verb in
    round) echo "{\"events\":$(wc -l <"$1"),\"hits\":1,\"seconds\":0.5}" ;;
    matches) echo '["a","b"]'; echo '[]'; echo end ;;
  esac
done
"#;

    #[test]
    fn rsigma_subprocess_responses_are_parsed() {
        let folder = tempfile::tempdir().unwrap();
        // The shell takes the first path as its script, as the driver takes it as the rules.
        let script = folder.path().join("fake-driver");
        std::fs::write(&script, FAKE_DRIVER).unwrap();
        let mut rsigma = RsigmaProcess::start(Path::new("/bin/sh"), &script, "{}\n{}\n").unwrap();
        assert_eq!((rsigma.hello.rules, rsigma.hello.modes.clone()), (2, vec!["strict".to_owned()]));
        let round = rsigma.run_round("strict").unwrap();
        assert_eq!((round.events, round.hits, round.seconds), (2, 1, 0.5));
        let matched = rsigma.match_each_event().unwrap();
        assert_eq!(matched[0].iter().map(String::as_str).collect::<Vec<_>>(), ["a", "b"]);
        assert!(matched[1].is_empty());
        rsigma.child.kill().unwrap();
        rsigma.child.wait().unwrap();
        assert!(rsigma.run_round("strict").is_err());
    }
}
