//! `holdfast registers`: sites, policies, devices, suppliers, vulnerabilities and the like, with their evidence.

use crate::connection::{Client, Remote, Response, with_query};
use crate::terminal::prompt::Confirmation;
use crate::terminal::show::{self, cells, format_time, now_ms, parse_enum, parse_pair, span, text_if, time_left};
use anyhow::{Context as _, Result, ensure};
use api::limit::BODY_BYTES_MAX;
use clap::{Args, Subcommand};
use controls::registers::kinds::{self, FieldType};
use controls::types::{
    DateOrder, RegisterAcknowledgement, RegisterDueList, RegisterEntryInput, RegisterEntryList, RegisterEntryView,
    RegisterEvidenceInput, RegisterFieldView, RegisterImportResult, RegisterKindList, RegisterKindView,
};
use holdfast_client::{Method, encode};
use std::path::{Path, PathBuf};

#[derive(Subcommand)]
#[command(after_help = "Examples:\n  \
    holdfast registers put policy workplace subject=workplace required=yes\n  \
    holdfast registers attest site berlin fire --file inspection.pdf --dated 2026-11-30\n  \
    holdfast registers import vulnerability scan.sarif --server eu-1")]
pub enum Command {
    /// List the kinds of registers, with their fields and topics of evidence.
    Kinds,
    /// List the entries of a register.
    List {
        /// The kind of register.
        kind: String,
        /// List closed entries too.
        #[arg(long)]
        closed: bool,
        #[command(flatten)]
        filter: TenantFilter,
    },
    /// Show an entry with its evidence and acknowledgements.
    Show {
        #[command(flatten)]
        entry: EntryArgs,
        #[command(flatten)]
        filter: TenantFilter,
    },
    /// Create or change an entry. An open entry keeps everything that you do not name.
    Put(PutArgs),
    /// Close an entry: it is returned, mended or ended. It is kept, and no longer counts.
    Close(EntryArgs),
    /// Add evidence to an entry, or answer an enquiry.
    Attest(AttestEntryArgs),
    /// State that you have read the present version of an entry, such as a policy.
    Acknowledge(EntryArgs),
    /// Import CSV, or for vulnerabilities also SARIF or OSV. A faulty row changes nothing.
    Import(ImportEntriesArgs),
    /// List the entries and evidence that expire soon or have expired.
    Due,
}

#[derive(Args)]
pub struct EntryArgs {
    /// The kind of register.
    kind: String,
    /// The entry's id.
    id: String,
}

#[derive(Args)]
pub struct TenantFilter {
    /// `platform` for its sub-processors and certificates; for the platform's administrators, the tenant of an enquiry.
    #[arg(long)]
    tenant: Option<String>,
}

#[derive(Args)]
pub struct PutArgs {
    #[command(flatten)]
    entry: EntryArgs,
    /// The fields. An empty value removes one, and `sha256=file:PATH` gives the hash of a file.
    #[arg(value_name = "NAME=VALUE", value_parser = parse_pair)]
    fields: Vec<(String, String)>,
    /// The title. Default: the id.
    #[arg(long)]
    title: Option<String>,
    /// The login of the responsible person. Default: yours.
    #[arg(long, value_name = "LOGIN")]
    owner: Option<String>,
    /// The day from which it is no longer valid, in UTC, or `never`.
    #[arg(long, value_name = "DATE")]
    expires: Option<String>,
    /// Mark it as made up, for a sample company.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    sample: Option<bool>,
}

#[derive(Args)]
pub struct AttestEntryArgs {
    #[command(flatten)]
    entry: EntryArgs,
    /// The topic, as `holdfast registers kinds` lists them.
    topic: String,
    /// The statement. Default: the name of the file.
    #[arg(long)]
    text: Option<String>,
    /// The document. Only its SHA-256 is stored, so keep the file.
    #[arg(long)]
    file: Option<PathBuf>,
    /// The day that the evidence speaks for. Default: now.
    #[arg(long, value_name = "DATE", value_parser = parse_date)]
    dated: Option<u64>,
    /// The subject was not in order.
    #[arg(long)]
    failed: bool,
    #[command(flatten)]
    filter: TenantFilter,
}

#[derive(Args)]
pub struct ImportEntriesArgs {
    /// The kind of register.
    kind: String,
    /// The file.
    file: PathBuf,
    /// The registered server that a scanner's report is about. It gets the report as evidence.
    #[arg(long, value_name = "ID")]
    server: Option<String>,
    /// The order in dates such as 01/02/2027: day-first or month-first.
    #[arg(long, value_name = "ORDER", value_parser = parse_enum::<DateOrder>)]
    dates: Option<DateOrder>,
    /// The day that the evidence speaks for, unless the file says it. The measures count none without a date.
    #[arg(long, value_name = "DATE", value_parser = parse_date)]
    dated: Option<u64>,
    /// Mark the entries as made up, for a sample company.
    #[arg(long)]
    sample: bool,
    /// Check the rows and count the changes, and make none.
    #[arg(long)]
    dry_run: bool,
}

impl EntryArgs {
    fn path(&self) -> String {
        format!("{}/{}", register_path(&self.kind), encode(&self.id))
    }
}

pub async fn run(remote: &Remote, command: Command) -> Result<()> {
    let client = &remote.connect().await?;
    let entry = match command {
        Command::Kinds => return remote.print(&client.get("/v1/registers").await?, format_kinds),
        Command::List { kind, closed, filter } => {
            let path = with_query(
                &register_path(&kind),
                [("tenant", filter.tenant), ("closed", closed.then(|| "true".to_owned()))],
            );
            let list = client.get_pages(&path, usize::MAX, |page: RegisterEntryList| page.next_page_token).await?;
            return remote.print(&list, format_entries);
        }
        Command::Due => {
            let list = client.get_pages("/v1/registers/due", usize::MAX, |page: RegisterDueList| page.next_page_token);
            return remote.print(&list.await?, format_due);
        }
        Command::Import(file) => return import(remote, client, file).await,
        Command::Show { entry: entry_args, filter } => {
            client.get(&with_query(&entry_args.path(), [("tenant", filter.tenant)])).await?
        }
        Command::Put(put) => {
            let path = put.entry.path();
            let stored = client.find::<RegisterEntryView>(&path).await?;
            let etag = stored.as_ref().map(|entry| entry.etag.clone());
            client.send_if_match(Method::PUT, &path, &merge_input(put, stored)?, etag.as_deref()).await?
        }
        Command::Close(entry_args) => client.delete(&entry_args.path()).await?,
        Command::Attest(attest) => {
            let path =
                with_query(&format!("{}/evidence", attest.entry.path()), [("tenant", attest.filter.tenant.clone())]);
            client.post(&path, &evidence_input(attest)?).await?
        }
        Command::Acknowledge(entry_args) => {
            let version = client.read::<RegisterEntryView>(&entry_args.path()).await?.version;
            client.post(&format!("{}/acknowledgement", entry_args.path()), &RegisterAcknowledgement { version }).await?
        }
    };
    remote.print(&entry, describe)
}

/// Shows a policy, and acknowledges exactly that version.
pub async fn acknowledge_policy(client: &Client, id: &str, confirmation: &Confirmation) -> Result<Response> {
    let path = EntryArgs { kind: "policy".into(), id: id.into() }.path();
    let policy: RegisterEntryView = client.read(&path).await?;
    let version = policy.version;
    eprintln!("{}", describe(RegisterEntryView { acknowledged: Default::default(), evidence: Vec::new(), ..policy }));
    confirmation.require("Sign that you have read it?")?;
    client.post(&format!("{path}/acknowledgement"), &RegisterAcknowledgement { version }).await
}

/// Returns the SHA-256 of a file in hexadecimal.
pub fn file_sha256(path: &Path) -> Result<String> {
    std::fs::File::open(path)
        .and_then(audit::sha256_stream)
        .map(hex::encode)
        .with_context(|| path.display().to_string())
}

/// Returns the hash that a value such as `file:nda.pdf` stands for, if its field takes a SHA-256.
pub fn resolve_file_hash(kind: &str, (field, value): (&str, &str), folder: &Path) -> Result<Option<String>> {
    let is_hash = kinds::find_kind(kind)
        .and_then(|kind| kind.field(field))
        .is_some_and(|spec| spec.field_type == FieldType::Sha256);
    value.strip_prefix("file:").filter(|_| is_hash).map(|file| file_sha256(&folder.join(file))).transpose()
}

fn register_path(kind: &str) -> String {
    format!("/v1/registers/{}", encode(kind))
}

pub fn parse_date(text: &str) -> Result<u64> {
    controls::registers::dates::parse(text, None).map_err(anyhow::Error::msg)
}

fn read_file(path: &Path) -> Result<Vec<u8>> {
    std::fs::read(path).with_context(|| path.display().to_string())
}

/// Merges the command line into the stored entry, so that omitting a field cannot turn a safeguard off.
fn merge_input(put: PutArgs, stored: Option<RegisterEntryView>) -> Result<RegisterEntryInput> {
    let mut stored = stored.filter(|entry| entry.closed_ms.is_none()).unwrap_or_default();
    show::warn_of_repeated(put.fields.iter().map(|(name, _)| name.as_str()));
    for (name, value) in put.fields {
        let hash = resolve_file_hash(&put.entry.kind, (&name, &value), Path::new(""))?;
        stored.fields.insert(name, hash.unwrap_or(value));
    }
    let expires_ms = match put.expires.as_deref() {
        None => stored.expires_ms,
        Some("never") => None,
        Some(date) => Some(parse_date(date).context("--expires")?),
    };
    let title = put.title.unwrap_or(stored.title);
    let sample = put.sample.unwrap_or(stored.sample);
    Ok(RegisterEntryInput { title, owner: put.owner, fields: stored.fields, expires_ms, sample })
}

fn evidence_input(attest: AttestEntryArgs) -> Result<RegisterEvidenceInput> {
    let name = attest.file.as_deref().and_then(Path::file_name).map(|name| name.to_string_lossy().into_owned());
    Ok(RegisterEvidenceInput {
        topic: attest.topic,
        text: attest.text.or(name).unwrap_or_default(),
        passed: Some(!attest.failed),
        dated_ms: attest.dated,
        sha256: attest.file.as_deref().map(file_sha256).transpose()?,
    })
}

async fn import(remote: &Remote, client: &Client, import: ImportEntriesArgs) -> Result<()> {
    let bytes = read_file(&import.file)?;
    let name = import.file.display().to_string();
    ensure!(bytes.len() <= BODY_BYTES_MAX, "{name} is larger than {} MiB: split it", BODY_BYTES_MAX >> 20);
    let dates = import.dates.map(|order| show::to_text(&order));
    let sample = import.sample.then(|| "true".to_owned());
    let dry_run = import.dry_run.then(|| "true".to_owned());
    let parameters = [
        ("server", import.server),
        ("dates", dates),
        ("sample", sample),
        ("dry_run", dry_run),
        ("dated_ms", import.dated.map(|ms| ms.to_string())),
    ];
    let path = with_query(&register_path(&import.kind), parameters);
    let result = client.send(Method::POST, &path, |request| request.body("application/octet-stream", bytes)).await;
    remote.print(&result.with_context(|| format!("importing {name}"))?, |imported: RegisterImportResult| {
        let RegisterImportResult {
            created,
            changed,
            unchanged,
            closed,
            evidence,
            encoding_guessed,
            undated,
            reopened,
            removed,
        } = imported;
        if encoding_guessed {
            eprintln!("warning: the file is taken for Windows-1252; if accents are wrong, import it again as UTF-8");
        }
        if undated {
            eprintln!("warning: the measures count no evidence without a date: import it again with --dated");
        }
        if !reopened.is_empty() {
            eprintln!("warning: the file reopens closed entries: {}", show::sanitise(&reopened.join(", ")));
        }
        if !removed.is_empty() {
            let values: Vec<String> = removed.iter().map(|(field, count)| format!("{count} of {field}")).collect();
            eprintln!("warning: empty cells remove these values: {}", show::sanitise(&values.join(", ")));
        }
        let dry = text_if(import.dry_run, "; this dry run changed nothing");
        format!(
            "{created} created, {changed} changed, {unchanged} unchanged, {closed} closed; evidence: {evidence}{dry}"
        )
    })
}

fn format_kinds(list: RegisterKindList) -> String {
    let field = |field: &RegisterFieldView| {
        let form = if field.choices.is_empty() { field.form.clone() } else { field.choices.join("|") };
        format!("  {}={form}{}{}", field.name, text_if(field.list, ",..."), text_if(field.required, " (required)"))
    };
    let kind = |kind: &RegisterKindView| {
        let mut lines = vec![format!("{}{}: {}", kind.name, text_if(kind.platform_only, " (platform)"), kind.about)];
        lines.extend(kind.fields.iter().map(field));
        lines.extend((kind.expiry == "required").then(|| "  --expires (required)".to_owned()));
        lines.extend(kind.topics.iter().map(|(topic, ms)| format!("  evidence {topic}, counts for {}", span(*ms))));
        show::join_lines(lines)
    };
    list.kinds.iter().map(kind).collect::<Vec<_>>().join("\n\n")
}

fn format_entries(list: RegisterEntryList) -> String {
    let Some(first) = list.entries.first() else { return "No entries.".to_owned() };
    let has_tenants = first.kind == "enquiry";
    let rows = list.entries.iter().map(|entry| {
        let fields: Vec<String> = entry.fields.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let fields: String = fields.join(" ").chars().take(80).collect();
        let tenant = text_if(has_tenants, &entry.tenant);
        let state = format_state(entry);
        cells![tenant, entry.id, entry.title, entry.owner, state, format_time(entry.expires_ms), fields]
    });
    show::sparse_table(["tenant", "id", "title", "owner", "state", "expires", "fields"], rows)
}

fn format_due(list: RegisterDueList) -> String {
    let now_ms = now_ms();
    let rows =
        list.due.iter().map(|item| cells![item.kind, item.id, item.topic, item.owner, time_left(item.due_ms, now_ms)]);
    show::table_or("Nothing is due.", ["kind", "id", "evidence", "owner", "due"], rows)
}

fn format_state(entry: &RegisterEntryView) -> String {
    format!("{}{}", entry.state, text_if(entry.sample, " (sample)"))
}

fn describe(entry: RegisterEntryView) -> String {
    let mut lines = vec![format!("{} {}: {}", entry.kind, entry.id, entry.title)];
    lines.push(format!(
        "State: {}, version {} of {}",
        format_state(&entry),
        entry.version,
        format_time(entry.changed_ms)
    ));
    lines.extend(entry.owner.iter().map(|owner| format!("Owner: {owner}")));
    lines.extend(entry.approved_by.iter().map(|login| format!("Approved by: {login}")));
    lines.extend(entry.expires_ms.map(|ms| format!("Expires: {}", format_time(ms))));
    lines.extend(entry.fields.iter().map(|(name, value)| format!("  {name} = {value}")));
    let evidence = entry.evidence.iter().map(|item| {
        let result = if item.passed { "passed" } else { "FAILED" };
        cells![
            item.topic,
            result,
            format_time(item.dated_ms),
            format_time(item.expires_ms),
            item.by,
            item.text,
            item.sha256
        ]
    });
    let acknowledged = entry.acknowledged.iter().map(|(login, at_ms)| cells![login, format_time(*at_ms)]);
    [
        show::join_lines(lines),
        show::section("Evidence", ["topic", "result", "dated", "expires", "by", "text", "sha256"], evidence),
        show::section("Acknowledged", ["by", "at"], acknowledged),
    ]
    .concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn updating_compliance_register_entry_keeps_omitted_fields() {
        let field = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let put = || PutArgs {
            entry: EntryArgs { kind: "policy".into(), id: "p".into() },
            fields: vec![field("subject", "security")],
            title: None,
            owner: None,
            expires: None,
            sample: None,
        };
        let fields = [field("subject", "other"), field("required", "yes")].into();
        let stored = RegisterEntryView { fields, expires_ms: Some(7), sample: true, ..Default::default() };
        let merged = merge_input(put(), Some(stored.clone())).unwrap();
        assert_eq!(Vec::from_iter(merged.fields), [field("required", "yes"), field("subject", "security")]);
        assert_eq!((merged.expires_ms, merged.sample), (Some(7), true));
        let fresh = merge_input(put(), Some(RegisterEntryView { closed_ms: Some(1), ..stored })).unwrap();
        assert_eq!((fresh.fields.len(), fresh.expires_ms, fresh.sample), (1, None, false));
    }
}
