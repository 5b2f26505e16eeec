//! The commands about the measures of the specification, and `holdfast controls` itself.

mod attest;
pub mod bia;
pub mod deliveries;
pub mod inbox;
mod probes;
mod readers;
pub mod registers;
pub mod releases;
pub mod reports;
mod scan;
pub mod sites;
mod status;
pub mod subjects;
pub mod template;

use crate::connection::Remote;
use anyhow::Result;
use clap::Subcommand;

#[derive(Subcommand)]
#[command(after_help = "Examples:\n  \
    holdfast controls setup\n  \
    holdfast controls next\n  \
    holdfast controls status\n  \
    holdfast controls explain 4.7.2\n  \
    holdfast controls export report --tenant acme -o report.html")]
pub enum Command {
    /// Show which measures hold, which lack evidence and which fail, with the next step for each.
    Status(status::MeasureStatusArgs),
    /// Print the next steps, in an order that works.
    Next(status::NextArgs),
    /// Write the files for the set-up of a company and a customer into a folder. It contacts no node.
    Template(template::TemplateArgs),
    /// Record the evidence of a CSV file, for entries of any kind and for people.
    Attest(attest::AttestFileArgs),
    /// Show a measure: its demand, its checks, and their findings.
    Explain(status::ExplainArgs),
    #[command(flatten)]
    Probes(probes::Command),
    /// Write a report, a spreadsheet, OSCAL, or evidence that can be verified offline.
    Export(reports::ExportArgs),
    /// Verify exported evidence, without a cluster.
    Verify(reports::VerifyArgs),
}

pub async fn run(remote: &Remote, command: Command) -> Result<()> {
    match command {
        Command::Status(arguments) => status::status(remote, arguments).await,
        Command::Next(arguments) => status::next(remote, arguments).await,
        Command::Template(arguments) => template::run(&arguments),
        Command::Attest(arguments) => attest::run(remote, &arguments).await,
        Command::Explain(arguments) => status::explain(remote, arguments).await,
        Command::Probes(command) => probes::run(remote, command).await,
        Command::Export(arguments) => reports::export(remote, arguments).await,
        Command::Verify(arguments) => reports::verify(remote, &arguments),
    }
}
