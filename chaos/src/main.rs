//! The program `chaos`: drills and the demonstration.

use clap::Parser as _;
use std::process::ExitCode;
use tokio::signal::unix::{SignalKind, signal};

#[tokio::main]
async fn main() -> ExitCode {
    let cli = chaos::cli::Cli::parse();
    // Several libraries bring a TLS crypto provider, so one must be chosen. It does not matter if one is chosen
    // already.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let outcome = tokio::select! {
        biased;
        outcome = wait_for_interrupt() => outcome,
        outcome = chaos::cli::run(cli) => outcome,
    };
    outcome.unwrap_or_else(|error| {
        eprintln!("chaos: {error:#}");
        ExitCode::FAILURE
    })
}

/// Completes when the program is interrupted. The caller then drops the running drill, which removes its processes and
/// firewall rules.
async fn wait_for_interrupt() -> anyhow::Result<ExitCode> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        biased;
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    eprintln!("interrupted: everything is cleaned up");
    Ok(ExitCode::from(130))
}
