//! Stores the finished parts of a run. A run takes hours, so an interrupted one can be resumed.

use anyhow::{Context as _, Result, ensure};
use serde::{Deserialize, Serialize};
use std::path::Path;

#[derive(Debug, Serialize, Deserialize)]
pub struct Journal {
    /// The command, the build and the processor, which all figures must share.
    conditions: String,
    heading: String,
    pub parts: Vec<Finished>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Finished {
    pub name: String,
    pub tables: String,
    pub readings: serde_json::Value,
}

impl Journal {
    pub fn new(conditions: String, heading: String) -> Self {
        Self { conditions, heading, parts: Vec::new() }
    }

    /// Returns the journal in this file, if it was written under the same conditions.
    pub fn resume(self, path: &Path, now: &str) -> Result<Self> {
        let mut earlier: Self = serde_json::from_slice(&std::fs::read(path)?)?;
        ensure!(earlier.conditions == self.conditions, "it measured {}, not {}", earlier.conditions, self.conditions);
        earlier.heading += &format!("Resumed {now}, with {} of its parts done.\n", earlier.parts.len());
        Ok(earlier)
    }

    pub fn save(&self, path: &Path) -> Result<()> {
        std::fs::write(path, serde_json::to_string_pretty(self)?).with_context(|| path.display().to_string())
    }

    pub fn markdown(&self) -> String {
        self.parts.iter().fold(self.heading.clone(), |text, part| text + &part.tables)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_resumes_only_under_its_conditions_and_says_so() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut first = Journal::new("one build".into(), "First.\n".into());
        first.parts.push(Finished { name: "Idle".into(), tables: "table".into(), readings: 1.into() });
        first.save(file.path()).unwrap();
        let resume = |build: &str| Journal::new(build.into(), "Second.\n".into()).resume(file.path(), "at noon");
        assert_eq!(
            resume("one build").unwrap().markdown(),
            "First.\nResumed at noon, with 1 of its parts done.\ntable"
        );
        assert_eq!(resume("another").unwrap_err().to_string(), "it measured one build, not another");
    }
}
