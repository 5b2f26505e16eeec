//! The products that take turns in a comparison.

use crate::etcd::EtcdSecurity;
use crate::holdfast::Holdfast;
use crate::postgres::Postgres;
use anyhow::Result;
use std::path::{Path, PathBuf};

pub struct Lineup<'a> {
    /// The names and programs of Holdfast's builds.
    pub builds: Vec<(&'static str, &'a Path)>,
    pub rules: Option<&'a Path>,
    /// The folder with PostgreSQL's programs, if it takes part.
    pub postgres_bin: Option<PathBuf>,
    pub etcd_binary: &'a Path,
    /// The variants of etcd that take part.
    pub etcd_variants: Vec<EtcdSecurity>,
}

impl Lineup<'_> {
    /// Starts all products but etcd, which each workload starts for itself.
    pub async fn start(&self, work_folder: &Path, tenants: usize) -> Result<(Vec<Holdfast>, Option<Postgres>)> {
        let mut clusters = Vec::new();
        for &(name, binary) in &self.builds {
            print_step(&format!("starting one region of three nodes: {name}"));
            let folder = work_folder.join(format!("holdfast-{}", clusters.len()));
            clusters.push(Holdfast::start(name, binary, &folder, tenants, self.rules).await?);
        }
        let Some(postgres_bin) = &self.postgres_bin else { return Ok((clusters, None)) };
        print_step("starting PostgreSQL with two standbys");
        Ok((clusters, Some(Postgres::start(postgres_bin, &work_folder.join("postgres")).await?)))
    }
}

/// Prints the next step.
pub fn print_step(message: &str) {
    eprintln!("==> {message}");
}
