//! `holdfast releases`: proposes a binary with its reports for sign-off, and lists those that were signed off.

use super::registers::file_sha256;
use crate::connection::Remote;
use crate::terminal::show::{self, cells, format_time};
use anyhow::{Context as _, Result, ensure};
use clap::{Args, Subcommand};
use controls::types::{NewRelease, ReleaseList, ReleaseView};
use std::path::{Path, PathBuf};

const PATH: &str = "/v1/releases";

#[derive(Subcommand)]
#[command(
    after_help = "A signer approves the proposal with `holdfast proposals approve`; then repeat the command.\n\n\
    Example:\n  \
    holdfast releases propose 1.4.0 --program holdfast --qa qa.xml --staging staging.xml --drill region-cut.json"
)]
pub enum Command {
    /// Propose a program for sign-off. Its tests and drills must have passed.
    Propose(ProposeArgs),
    /// List the releases with their reports and signers.
    List,
    /// Print a report with a signature that binds it to the tested program. It contacts no node.
    Sign(SignArgs),
}

#[derive(Args)]
pub struct SignArgs {
    /// The report of tests or of a drill.
    report: PathBuf,
    /// The stage that the report is of.
    #[arg(long, value_parser = ["qa", "staging", "drill"])]
    stage: String,
    /// The program that was tested.
    #[arg(long, value_name = "FILE")]
    program: PathBuf,
    /// The tester's private key, as `openssl rand -base64 32` prints one.
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
}

#[derive(Args)]
pub struct ProposeArgs {
    /// The version, such as 1.4.0.
    #[arg(value_name = "VERSION")]
    name: String,
    /// The program that the nodes will run. The sign-off also covers the holdfast-search beside it.
    #[arg(long, value_name = "FILE")]
    program: PathBuf,
    /// The report of the tests in QA: JUnit XML, or the output of `cargo test`.
    #[arg(long, value_name = "FILE")]
    qa: PathBuf,
    /// The report of the tests in staging.
    #[arg(long, value_name = "FILE")]
    staging: PathBuf,
    /// The report of a chaos drill; may be repeated.
    #[arg(long, value_name = "FILE", required = true)]
    drill: Vec<PathBuf>,
    /// Mark it as that of a sample company.
    #[arg(long)]
    sample: bool,
}

pub async fn run(remote: &Remote, command: Command) -> Result<()> {
    if let Command::Sign(options) = &command {
        return sign(options);
    }
    let client = remote.connect().await?;
    let Command::Propose(ProposeArgs { name, program, qa, staging, drill, sample }) = command else {
        return remote.print(&client.get(PATH).await?, |response: ReleaseList| format_list(&response.releases));
    };

    let drills = drill.iter().map(|path| read_report(path)).collect::<Result<_>>()?;
    let qa = read_report(&qa)?;
    let staging = read_report(&staging)?;
    let search = Some(program.with_file_name("holdfast-search")).filter(|path| path.exists());
    let search_sha256 = search.as_deref().map(file_sha256).transpose()?;
    let release =
        NewRelease { version: name, sha256: file_sha256(&program)?, search_sha256, qa, staging, drills, sample };
    let signed = match client.post(PATH, &release).await {
        // The nodes still run the previous release, which may not know `search_sha256`.
        Err(error) if format!("{error:#}").contains("search_sha256") => {
            eprintln!("warning: these nodes sign no holdfast-search off: propose the release again after the upgrade");
            client.post(PATH, &NewRelease { search_sha256: None, ..release }).await
        }
        signed => signed,
    };
    remote.print(&signed?, |signed| format_list(&[signed]))
}

fn sign(options: &SignArgs) -> Result<()> {
    let key = keyring::SigningKey::from_base64(read_report(&options.key)?.trim()).context("--key")?;
    print!(
        "{}",
        controls::signed_report::sign(
            &read_report(&options.report)?,
            &options.stage,
            &file_sha256(&options.program)?,
            &key
        )
    );
    eprintln!("It counts with: holdfast registers put tester NAME key={}", key.verifying_key().to_base64());
    Ok(())
}

fn read_report(path: &Path) -> Result<String> {
    let name = || path.display().to_string();
    let bytes_max = api::limit::BODY_BYTES_MAX as u64;
    ensure!(
        path.metadata().with_context(name)?.len() <= bytes_max,
        "{}: the report is larger than {bytes_max} bytes",
        name()
    );
    std::fs::read_to_string(path).with_context(name)
}

fn format_list(releases: &[ReleaseView]) -> String {
    let describe = |release: &ReleaseView| {
        let state = if release.valid { "valid" } else { "VOID" };
        let row = cells![release.version, release.author, release.signer, format_time(release.signed_ms), state];
        let table = show::table(["version", "author", "signer", "signed", "sign-off"], [row]);
        format!("{table}\nprogram sha256:{}\n{}", release.sha256, show::join_lines(&release.reports))
    };
    if releases.is_empty() {
        "No releases.".into()
    } else {
        releases.iter().map(describe).collect::<Vec<_>>().join("\n\n")
    }
}
