//! Stores the finished parts of a run. A run takes hours, so an interrupted one can be resumed.

use anyhow::{Context as _, Result, ensure};
use serde::{Deserialize, Serialize};
use std::path::Path;

#[derive(Debug, Serialize, Deserialize)]
pub struct Journal {
    /// The command, the build and the processor, which all figures must share.
    conditions: String,
    heading: String,
    pub parts: Vec<FinishedPart>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct FinishedPart {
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
        let mut saved: Self = serde_json::from_slice(&std::fs::read(path)?)?;
        ensure!(saved.conditions == self.conditions, "it measured {}, not {}", saved.conditions, self.conditions);
        saved.heading += &format!("Resumed {now}, with {} of its parts done.\n", saved.parts.len());
        Ok(saved)
    }

    pub fn save(&self, path: &Path) -> Result<()> {
        std::fs::write(path, serde_json::to_string_pretty(self)?).with_context(|| path.display().to_string())
    }

    pub fn to_markdown(&self) -> String {
        self.parts.iter().fold(self.heading.clone(), |text, part| text + &part.tables)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn benchmark_run_resumes_only_under_same_conditions() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut first = Journal::new("one build".into(), "First.\n".into());
        first.parts.push(FinishedPart { name: "Idle".into(), tables: "table".into(), readings: 1.into() });
        first.save(file.path()).unwrap();
        let resume = |build: &str| Journal::new(build.into(), "Second.\n".into()).resume(file.path(), "at noon");
        assert_eq!(
            resume("one build").unwrap().to_markdown(),
            "First.\nResumed at noon, with 1 of its parts done.\ntable"
        );
        assert_eq!(resume("another").unwrap_err().to_string(), "it measured one build, not another");
    }
}
