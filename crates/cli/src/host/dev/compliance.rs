//! The sample company's registers, evidence, probes and backups in `holdfast dev`, set up by its own commands.
//!
//! In `holdfast dev` one person does everything, so the company's people, access policy and safeguards are left out.

use super::people::OPERATOR;
use crate::connection::Client;
use crate::controls::template;
use anyhow::{Context as _, Result, ensure};
use backup::cipher::Identities;
use encryption::key_file::write_secret_file;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Stdio;

const BACKUP_KEY: &str = "backup.key";

/// Runs `holdfast` commands in the cluster's folder, in one session.
pub(super) struct CommandRunner<'a> {
    pub folder: &'a Path,
    pub session: &'a Client,
}

impl CommandRunner<'_> {
    /// Runs a line of words without spaces, and returns its output.
    pub async fn run(&self, line: &str) -> Result<String> {
        // Unlike the binary's path, this link stays valid after a rebuild.
        let mut command = tokio::process::Command::new("/proc/self/exe");
        command.args(line.split(' ')).current_dir(self.folder).stdin(Stdio::null()).kill_on_drop(true).env_clear();
        // The shell's own settings must not choose another cluster, but a preloaded clock must hold.
        command.envs(std::env::vars_os().filter(|(name, _)| !name.to_string_lossy().starts_with("HOLDFAST_")));
        let api = self.session.api();
        let token = self.session.token();
        let output = command.envs([("HOLDFAST_API", api), ("HOLDFAST_CA", "ca.pem"), ("HOLDFAST_TOKEN", token)]);
        let output = output.output().await.context("holdfast cannot be started")?;
        ensure!(output.status.success(), "holdfast {line}: {}", String::from_utf8_lossy(&output.stderr).trim());
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Runs a command that ends with the name of a file with this text.
    async fn run_with_file(&self, line: &str, name: &str, text: &str) -> Result<()> {
        let path = PathBuf::from("sample").join(Path::new(name).file_name().context("the path has no file name")?);
        std::fs::create_dir_all(self.folder.join("sample"))?;
        std::fs::write(self.folder.join(&path), text)?;
        self.run(&format!("{line} {}", path.display())).await.map(drop)
    }
}

/// Adds backups to the configuration of a new node. Their key stays in the cluster's folder.
pub(super) fn configure_backups(folder: &Path, config: &Path) -> Result<()> {
    let (private, public) = Identities::generate();
    let zone = Identities::parse(&private)?.signing_key().verifying_key().to_base64();
    write_secret_file(&folder.join(BACKUP_KEY), private)?;
    std::fs::create_dir(folder.join("backups"))?;
    let section = format!("\n[backup]\nto = \"../../backups\"\nrecipients = [\"{public}\"]\nzone = \"{zone}\"\n");
    let archive = "\n[archive]\nretention_days = [1096, 1096, 1096, 1096]\n";
    Ok(std::fs::write(config, std::fs::read_to_string(config)? + &section + archive)?)
}

/// Fills the registers, turns the probes on, and makes a backup.
pub(super) async fn fill_registers(operator: &CommandRunner<'_>) -> Result<()> {
    operator
        .run_with_file("apply --yes", "company.toml", &sample_registers(&template::file_text("company.toml"))?)
        .await?;
    operator
        .run_with_file("controls attest", "evidence.csv", &sample_evidence(&template::file_text("evidence.csv")))
        .await?;
    let today = controls::registers::dates::format_day(crate::terminal::show::now_ms());
    let import = format!("registers import --sample --dated {today} --server eu-1 vulnerability");
    operator.run_with_file(&import, "scan.sarif", &template::file_text("scan.sarif")).await?;
    let events = without_us_lines(&template::file_text("events.ndjson"));
    let events: Vec<Value> = events.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
    let readings = Vec::from_iter(events.iter().filter(|event| event["product"] == "sensor"));
    operator.session.post("/v1/events?source=sample-sites", &readings).await?;
    operator
        .run_with_file(
            "bia apply",
            "bia.toml",
            &template::file_text("bia.toml").replacen("description = \"The", "description = \"Sample: the", 1),
        )
        .await?;
    operator.run("controls setup").await?;
    operator.run("controls probe").await?;
    operator.run("backups create").await.map(drop)
}

/// Does the work of the backup zone, if the cluster has the sample's backups.
pub(super) async fn test_restore(runner: &CommandRunner<'_>) -> Result<()> {
    if runner.folder.join(BACKUP_KEY).exists() {
        runner.run(&format!("backups test --config nodes/eu-1/node.toml --identity {BACKUP_KEY}")).await?;
    }
    Ok(())
}

fn is_us_entry(text: &str) -> bool {
    text.contains("us-") || text.contains("-us")
}

fn without_us_lines(text: &str) -> String {
    text.lines().filter(|line| !is_us_entry(line)).flat_map(|line| [line, "\n"]).collect()
}

/// Returns the company's evidence without the rows about its people and its plan, which `holdfast dev` lacks.
fn sample_evidence(company: &str) -> String {
    let applies = |line: &&str| !["person,", "plan,"].iter().any(|kind| line.starts_with(kind));
    without_us_lines(company).lines().filter(applies).flat_map(|line| [line, "\n"]).collect()
}

/// Returns the company's file with only the registers that apply to `holdfast dev`. The operator replaces all staff.
fn sample_registers(company: &str) -> Result<String> {
    let mut file: toml::Table = company.parse()?;
    file.retain(|section, _| ["tenant", "sample", "registers"].contains(&section));
    let kinds = file.get_mut("registers").and_then(toml::Value::as_table_mut).context("sample has no registers")?;
    kinds.retain(|kind, _| !["safeguard", "badge"].contains(&kind));
    for entries in kinds.iter_mut().filter_map(|(_, entries)| entries.as_table_mut()) {
        entries.retain(|id, _| !is_us_entry(id));
        for fields in entries.iter_mut().filter_map(|(_, fields)| fields.as_table_mut()) {
            // A required policy would withhold the roles of every account that the user creates.
            fields.retain(|name, _| !["group", "required"].contains(&name));
            fields.iter_mut().filter(|(name, _)| *name == "user" || *name == "owner").for_each(|(_, login)| {
                *login = OPERATOR.into();
            });
        }
    }
    Ok(toml::to_string(&file)?)
}
