//! `holdfast controls export` and `verify`: documents for auditors, and the check of evidence without a cluster.

use crate::connection::{Remote, with_query};
use crate::terminal::show::{self, format_time, parse_time, sanitise};
use anyhow::{Context as _, Result, ensure};
use audit::checkpoint::CosignerKey;
use audit::evidence::BundleVerdict;
use clap::{Args, ValueEnum};
use model::duration::{DAY_MS, SECOND_MS};
use serde_json::json;
use std::io::Write as _;
use std::path::PathBuf;

#[derive(Args)]
#[command(after_help = "Examples:\n  \
    holdfast controls export report --tenant acme --from 2026-10-01 --until 2026-12-31 -o report.html\n  \
    holdfast controls export evidence -o evidence.json")]
pub struct ExportArgs {
    /// The document.
    format: ExportFormat,
    /// The tenant that it is about. Default: your own, which for the platform's accounts is the whole cluster.
    #[arg(long)]
    tenant: Option<String>,
    /// The first day of the period in UTC, or a time. Default: 91 days before its end.
    #[arg(long, value_name = "DATE", value_parser = parse_start)]
    from: Option<u64>,
    /// The last day of the period in UTC, or a time. Default: now.
    #[arg(long, value_name = "DATE", value_parser = parse_end)]
    until: Option<u64>,
    /// The file to write. Default: standard output.
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
}

#[derive(Clone, Copy, ValueEnum)]
enum ExportFormat {
    /// A preview of the report for the period (HTML); `controls verify --report` makes the one with proof.
    Report,
    /// The statement of applicability for ISO/IEC 27001:2022 (CSV).
    Soa,
    /// The record of processing activities of GDPR article 30 (CSV).
    #[value(name = "article-30")]
    Article30,
    /// The measures (OSCAL).
    OscalCatalog,
    /// The way in which each is carried (OSCAL).
    OscalComponentDefinition,
    /// The checks, gaps and exceptions (OSCAL).
    OscalAssessmentResults,
    /// A signed bundle for `holdfast controls verify` (JSON).
    Evidence,
    /// The public audit key of the region that responds.
    Key,
}

#[derive(Args)]
#[command(after_help = "Example:\n  holdfast controls verify evidence.json --keys eu.key --keys us.key")]
pub struct VerifyArgs {
    /// The bundle, from `holdfast controls export evidence`.
    file: PathBuf,
    /// A file with public keys of regions, one on each line, from `holdfast controls export key`. Can be repeated.
    #[arg(long, value_name = "FILE", required = true)]
    keys: Vec<PathBuf>,
    /// Write the printable report (HTML) of the verified bundle to this file.
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
}

pub async fn export(remote: &Remote, arguments: ExportArgs) -> Result<()> {
    let ExportArgs { format, tenant, from, until, output } = arguments;
    let path = format!("/v1/controls/exports/{}", format.to_possible_value().context("unnamed format")?.get_name());
    let [from, until] = [from, until].map(|ms| ms.map(|ms| ms.to_string()));
    let path = with_query(&path, [("tenant", tenant), ("from_ms", from), ("until_ms", until)]);
    let file = remote.connect().await?.get_bytes(&path).await?;
    let Some(output) = output else {
        return std::io::stdout().write_all(&file).context("cannot write to standard output");
    };
    std::fs::write(&output, &file).with_context(|| output.display().to_string())?;
    eprintln!("Wrote {}.", output.display());
    Ok(())
}

/// Verifies a bundle. It contacts no node.
pub fn verify(remote: &Remote, arguments: &VerifyArgs) -> Result<()> {
    let mut keys = Vec::new();
    for path in &arguments.keys {
        let text = std::fs::read_to_string(path).with_context(|| path.display().to_string())?;
        add_keys(&mut keys, &text).with_context(|| path.display().to_string())?;
    }
    let file = std::fs::read(&arguments.file).with_context(|| arguments.file.display().to_string())?;
    let verdict = audit::evidence::verify(&file, &keys);
    let errors: Vec<String> = verdict.errors.iter().map(ToString::to_string).collect();
    let rendered = errors.is_empty().then(|| controls::reports::render_bundle(&file, &verdict));
    let counts = rendered
        .iter()
        .flatten()
        .map(|(_, assessment)| format!("\n{}", super::status::format_counts(assessment)))
        .collect::<String>();
    if let Some((path, rendered)) = arguments.report.as_ref().zip(rendered) {
        std::fs::write(path, rendered.context("this version cannot render the bundle")?.0)
            .with_context(|| path.display().to_string())?;
    }
    let text = if remote.json {
        let output = json!({"verified": errors.is_empty(), "faults": errors, "subject": verdict.subject,
            "log": verdict.origin, "entry": verdict.entry, "countersigned_seconds": verdict.countersignatures});
        format!("{output:#}")
    } else if errors.is_empty() {
        describe(&verdict) + &counts
    } else {
        show::join_lines(&errors)
    };
    writeln!(std::io::stdout(), "{text}").context("cannot write to standard output")?;
    ensure!(errors.is_empty(), "{} failed verification", arguments.file.display());
    Ok(())
}

/// Adds the keys of a file, in which empty lines and those that begin with `#` are ignored.
fn add_keys(keys: &mut Vec<CosignerKey>, text: &str) -> Result<()> {
    let lines = (1..).zip(text.trim_start_matches('\u{feff}').lines().map(str::trim));
    for (number, line) in lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
        let key = line.parse::<CosignerKey>().ok();
        let key = key.with_context(|| format!("line {number}: not a key from `holdfast controls export key`"))?;
        match keys.iter().position(|other| other.name() == key.name()) {
            Some(index) => ensure!(keys[index] == key, "line {number}: a second key for {}", sanitise(key.name())),
            None => keys.push(key),
        }
    }
    Ok(())
}

fn describe(verdict: &BundleVerdict) -> String {
    let mut lines = vec!["Verified: the evidence is as it was exported.".to_owned()];
    if let Some(subject) = &verdict.subject {
        let tenant = subject.tenant.as_ref().map(|tenant| format!("tenant {tenant} of ")).unwrap_or_default();
        let from = format_time(subject.from_ms);
        let until = format_time(subject.until_ms);
        lines.push(format!("It is about {tenant}cluster {}, from {from} until {until}.", subject.cluster));
        lines.extend(
            subject.sample.then(|| "It rests on a SAMPLE company, and proves nothing of a real one.".to_owned()),
        );
    }
    if let Some(entry) = &verdict.entry {
        let user = entry.user.as_deref().unwrap_or_default();
        lines.push(format!("Exported by {user} at {}, as signed in {}.", format_time(entry.time_ms), verdict.origin));
    }
    for (name, seconds) in &verdict.countersignatures {
        lines.push(format!("Countersigned by {name} at {}.", format_time(seconds.saturating_mul(SECOND_MS))));
    }
    if verdict.countersignatures.is_empty() {
        lines.push("The cluster has one region, so nobody has countersigned it.".to_owned());
    }
    show::join_lines(lines)
}

pub fn parse_start(text: &str) -> Result<u64> {
    parse_date(text, 0)
}

pub fn parse_end(text: &str) -> Result<u64> {
    parse_date(text, DAY_MS)
}

/// Parses a time, or a date to whose midnight `offset_ms` is added.
fn parse_date(text: &str, offset_ms: u64) -> Result<u64> {
    let parsed = parse_time(&format!("{text}T00:00:00Z")).map(|ms| ms + offset_ms).or_else(|_| parse_time(text));
    parsed.ok().context("give a date such as 2026-03-02, or a time such as 2026-03-02T09:00:00Z")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_period_includes_its_last_day() {
        assert_eq!((parse_start("1970-01-02").unwrap(), parse_end("1970-01-02").unwrap()), (DAY_MS, 2 * DAY_MS));
        assert_eq!(parse_end("1970-01-01T00:00:01Z").unwrap(), 1_000);
        assert!(parse_start("2026-02-30").is_err());
    }

    #[test]
    fn every_controls_export_format_is_known_to_api() {
        for format in ExportFormat::value_variants() {
            show::parse_enum::<controls::types::ControlsExport>(format.to_possible_value().unwrap().get_name())
                .unwrap();
        }
    }

    #[test]
    fn cosigner_key_file_error_reports_line_number() {
        let key = |byte| CosignerKey::new("c", "eu", keyring::VerifyingKey::from_bytes([byte; 32])).unwrap();
        let mut keys = Vec::new();
        add_keys(&mut keys, &format!("\u{feff}# eu\r\n\r\n{}\r\n{}", key(1), key(1))).unwrap();
        assert_eq!(keys, [key(1)]);
        let mut error = |text: &str| add_keys(&mut keys, text).unwrap_err().to_string();
        assert_eq!(error(&key(2).to_string()), "line 1: a second key for holdfast/c/eu");
        assert!(error("\nnonsense").starts_with("line 2: not a key"));
    }
}
