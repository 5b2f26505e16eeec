//! `holdfast controls template`: the files of the sample company, for a real one to edit.

use crate::terminal::show::now_ms;
use anyhow::{Context as _, Result, ensure};
use clap::Args;
use controls::registers::dates;
use model::duration::DAY_MS;
use std::path::PathBuf;

macro_rules! files {
    ($($name:literal: $path:literal),*) => {
        [$(($name, include_str!(concat!("../../../../cluster/controls/", $path)))),*]
    };
}

const FILES: [(&str, &str); 12] = files![
    "bia.toml": "../bia.toml",
    "company.toml": "sample/company.toml",
    "approvals.toml": "sample/approvals.toml",
    "evidence.csv": "sample/evidence.csv",
    "customer.toml": "sample/customer.toml",
    "customer.csv": "sample/customer.csv",
    "handbook.txt": "sample/platform/handbook.txt",
    "events.ndjson": "sample/platform/events.ndjson",
    "calls.csv": "sample/customer/calls.csv",
    "scan.sarif": "sample/reports/scan.sarif",
    "qa.xml": "sample/reports/qa.xml",
    "staging.xml": "sample/reports/staging.xml"
];
/// Placeholder dates in the files, each with the number of days from now that replaces it. They are the dates of the
/// evidence, the exceptions and the certificate.
const DATES: [(&str, u64); 3] = [("2000-01-01", 0), ("2000-01-31", 30), ("2000-12-31", 1_000)];

#[derive(Args)]
pub struct TemplateArgs {
    /// The folder. No file in it is replaced.
    folder: PathBuf,
}

pub fn run(TemplateArgs { folder }: &TemplateArgs) -> Result<()> {
    let existing = Vec::from_iter(FILES.into_iter().map(|(name, _)| name).filter(|name| folder.join(name).exists()));
    ensure!(existing.is_empty(), "{} already has {}: name another folder", folder.display(), existing.join(", "));
    std::fs::create_dir_all(folder).with_context(|| folder.display().to_string())?;
    for (name, _) in FILES {
        std::fs::write(folder.join(name), file_text(name)).with_context(|| folder.join(name).display().to_string())?;
    }
    println!("{} has the files of a sample company. Edit them, and follow `holdfast controls next`.", folder.display());
    Ok(())
}

/// Returns the text of one of the files.
pub fn file_text(name: &str) -> String {
    let text = FILES.into_iter().find(|(file_name, _)| *file_name == name).map_or("", |(_, text)| text);
    DATES
        .iter()
        .fold(text.to_owned(), |text, (date, days)| text.replace(date, &dates::format_day(now_ms() + days * DAY_MS)))
}
