//! The products that take turns in a comparison.

use crate::etcd::Wire;
use crate::holdfast::Holdfast;
use crate::postgres::Postgres;
use anyhow::Result;
use std::path::{Path, PathBuf};

pub struct Lineup<'a> {
    /// The names and programs of Holdfast's builds.
    pub builds: Vec<(&'static str, &'a Path)>,
    pub rules: Option<&'a Path>,
    /// The folder with PostgreSQL's programs, if it takes part.
    pub postgres: Option<PathBuf>,
    pub etcd: &'a Path,
    /// The variants of etcd that take part.
    pub wires: Vec<Wire>,
}

impl Lineup<'_> {
    /// Starts all products but etcd, which each workload starts for itself.
    pub async fn start(&self, home: &Path, tenants: usize) -> Result<(Vec<Holdfast>, Option<Postgres>)> {
        let mut ours = Vec::new();
        for &(name, program) in &self.builds {
            say(&format!("starting one region of three nodes: {name}"));
            let folder = home.join(format!("holdfast-{}", ours.len()));
            ours.push(Holdfast::start(name, program, &folder, tenants, self.rules).await?);
        }
        let Some(programs) = &self.postgres else { return Ok((ours, None)) };
        say("starting PostgreSQL with two standbys");
        Ok((ours, Some(Postgres::start(programs, &home.join("postgres")).await?)))
    }
}

/// Prints the next step.
pub fn say(what: &str) {
    eprintln!("==> {what}");
}
