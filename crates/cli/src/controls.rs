//! The commands about the measures of the specification, and `holdfast controls` itself.

pub mod bia;
pub mod deliveries;
mod probes;
mod readers;
pub mod registers;
pub mod releases;
pub mod reports;
mod scan;
pub mod sites;
mod status;
pub mod subjects;

use crate::connection::Remote;
use anyhow::Result;
use clap::Subcommand;

#[derive(Subcommand)]
#[command(after_help = "Examples:\n  \
    holdfast controls setup\n  \
    holdfast controls status\n  \
    holdfast controls explain 4.7.2\n  \
    holdfast controls export report --tenant acme -o report.html")]
pub enum Command {
    /// Show which measures hold, which lack evidence and which fail, with the next step for each.
    Status(status::Status),
    /// Show a measure: its demand, its checks, and their findings.
    Explain(status::Explain),
    #[command(flatten)]
    Probes(probes::Command),
    /// Write a report, a spreadsheet, OSCAL, or evidence that can be verified offline.
    Export(reports::Export),
    /// Verify exported evidence, without a cluster.
    Verify(reports::Verify),
}

pub async fn run(remote: &Remote, command: Command) -> Result<()> {
    match command {
        Command::Status(arguments) => status::status(remote, arguments).await,
        Command::Explain(arguments) => status::explain(remote, arguments).await,
        Command::Probes(command) => probes::run(remote, command).await,
        Command::Export(arguments) => reports::export(remote, arguments).await,
        Command::Verify(arguments) => reports::verify(remote, &arguments),
    }
}
