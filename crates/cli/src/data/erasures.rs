//! `holdfast erasures`: erases personal data, and shows the progress in each region.
//!
//! Invariant: an erasure covers one tenant, and is sent only after the confirmation; `--dry-run` only reads.

use super::name::TableName;
use super::recordings::search::{self, ErasurePreview};
use super::recordings::{format_lock, version_state};
use crate::connection::{Client, Remote, Response};
use crate::terminal::prompt::Confirmation;
use crate::terminal::show::{self, cells, format_time, to_text};
use anyhow::{Context as _, Result, ensure};
use clap::{ArgGroup, Args, Subcommand};
use holdfast_client::Find;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use store::types::{ErasedRecordings, ErasedRegion, ErasureList, ErasureView, NewErasure, TableList, TableView};

#[derive(Subcommand)]
#[command(after_help = "Example:\n  \
    holdfast erasures create acme/contacts/c-9 --find acme/calls 'caller = \"+41 44 555 01 02\"'")]
pub enum Command {
    /// Erase records and recordings of one tenant in all regions: their current and earlier values, also in the audit
    /// log and in the copies of their tables.
    Create(CreateErasureArgs),
    /// List erasures and deleted tenants: the progress in each region, and until when backups have the data.
    List,
}

#[derive(Args)]
#[command(group(ArgGroup::new("chosen").required(true).multiple(true)))]
pub struct CreateErasureArgs {
    /// The records, such as acme/contacts/c-9, and recordings, as TENANT/BUCKET/NAME.
    #[arg(value_name = "TENANT/TABLE/KEY", group = "chosen")]
    records: Vec<String>,
    /// Also the records of a table that match a filter. The fields need an index, and you need the role `agent`.
    #[arg(long, num_args = 2, value_names = ["TENANT/TABLE", "FILTER"], group = "chosen")]
    find: Vec<String>,
    /// Also the recordings, in all buckets of your tenant, whose metadata `subject` names this person.
    #[arg(long, value_name = "PERSON", group = "chosen")]
    subject: Vec<String>,
    /// Only list the keys, and the recordings of --subject in the buckets that you may list. It checks neither that
    /// the records exist, nor the legal hold of the tenant.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

pub async fn run(remote: &Remote, command: Command) -> Result<()> {
    let client = remote.connect().await?;
    let Command::Create(create) = command else {
        return remote.print(&client.get("/v1/erasures").await?, format_certificate);
    };
    let (tenant, erasure) = create.resolve(&client).await?;
    let records = &erasure.records;
    let mut targets: Vec<String> =
        records.iter().flat_map(|(table, keys)| keys.iter().map(move |key| format!("{table}/{key}"))).collect();
    targets.extend(erasure.subjects.iter().map(|subject| format!("the recordings of {subject}")));
    // Errors are ignored here: the erasure request reports missing rights itself.
    if let Ok(TableList { tables, .. }) = client.read(&format!("/v1/tenants/{tenant}/tables")).await {
        related_data_notes(&tables, records).iter().for_each(|note| eprintln!("{note}"));
    }
    if create.dry_run {
        let mut output = json!(erasure);
        let mut output_text = show::join_lines(&targets);
        if !erasure.subjects.is_empty() {
            let preview = search::preview(&client, &tenant, &erasure.subjects).await?;
            let versions: Vec<Value> = preview
                .versions
                .iter()
                .map(|(bucket, version)| json!({"bucket": bucket, "recording": version}))
                .collect();
            output["preview"] = json!({"versions": versions, "gaps": preview.gaps});
            output_text += &describe_preview(&preview);
        }
        return remote.print(&Response(output), |_: Value| output_text);
    }
    create
        .confirmation
        .confirm_irreversible(&format!("Erase the records of {tenant} in all regions ({} named)", targets.len()))?;
    remote.print(&client.post(&format!("/v1/tenants/{tenant}/erasures"), &erasure).await?, |started| {
        format_list(&[started])
    })
}

impl CreateErasureArgs {
    /// Returns the tenant, and the records that are named or found.
    async fn resolve(&self, client: &Client) -> Result<(String, NewErasure)> {
        let mut selected: Vec<(TableName, String)> = Vec::new();
        for record in &self.records {
            let slash =
                record.match_indices('/').nth(1).with_context(|| format!("'{record}' is not TENANT/TABLE/KEY"))?.0;
            selected.push((record[..slash].parse()?, record[slash + 1..].to_owned()));
        }
        for pair in self.find.chunks_exact(2) {
            let name: TableName = pair[0].parse()?;
            let mut matches =
                client.with_retries().cluster().table(&name.tenant, &name.table).find(Find::all().filter(&pair[1]));
            while let Some(record) = matches.next().await? {
                selected.push((name.clone(), record.key));
            }
        }
        ensure!(!selected.is_empty() || !self.subject.is_empty(), "no record was found, so there is nothing to erase");
        let tenant = match selected.first() {
            Some((name, _)) => name.tenant.clone(),
            None => {
                client.me().await?.user.tenant.context("only an administrator of a tenant erases its recordings")?
            }
        };
        let mut keys: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for (name, key) in selected {
            ensure!(name.tenant == tenant, "an erasure covers one tenant: erase the records of {name} separately");
            keys.entry(name.table).or_default().insert(key);
        }
        let records = keys.into_iter().map(|(table, keys)| (table, Vec::from_iter(keys))).collect();
        Ok((tenant, NewErasure { records, subjects: self.subject.clone(), ..NewErasure::default() }))
    }
}

fn describe_preview(preview: &ErasurePreview) -> String {
    let rows = preview.versions.iter().map(|(bucket, version)| {
        cells![
            bucket,
            version.name,
            format_time(version.created_ms),
            version.id,
            version_state(version),
            format_lock(version.lock)
        ]
    });
    let header = ["bucket", "name", "uploaded", "version", "state", "lock"];
    let version_count = preview.versions.len();
    let searched = preview.searched_buckets;
    let summary = match preview.gaps.len() {
        0 => format!("Versions found: {version_count}. Buckets searched: {searched}."),
        gaps => format!("The preview is incomplete: the erasure may take more. Buckets not searched in full: {gaps}."),
    };
    let table =
        show::section("These versions would be erased, unless a lock or a restriction keeps them", header, rows);
    format!("{table}\n\n{}", show::join_lines(preview.gaps.iter().chain([&summary])))
}

/// Returns notes on the copies that are erased too, and on related data that stays.
fn related_data_notes(tables: &[TableView], records: &BTreeMap<String, Vec<String>>) -> Vec<String> {
    let mut notes = Vec::new();
    for table in tables.iter().filter(|table| records.contains_key(&table.name)) {
        for other in tables.iter().filter(|other| !records.contains_key(&other.name)) {
            if is_copy_of(other, table) {
                notes.push(format!("{} was made from {}: these keys are erased there too", other.name, table.name));
            } else if is_copy_of(table, other) {
                notes.push(format!(
                    "{} may have the records of {} too: name them there as well",
                    other.name, table.name
                ));
            }
        }
        let targets = table.fields.iter().filter_map(|field| field.references.as_ref());
        for bucket in
            targets.filter(|name| !records.contains_key(*name) && tables.iter().all(|other| other.name != **name))
        {
            notes.push(format!("the recordings in {bucket} that these records refer to stay: name them too"));
        }
    }
    notes
}

fn is_copy_of(copy: &TableView, source: &TableView) -> bool {
    [copy.copied_from, copy.restored_from].iter().flatten().any(|from| from.table == source.id)
}

/// Formats the erasures, followed by the kinds of storage that they cover and those that they do not.
fn format_certificate(ErasureList { erasures, places }: ErasureList) -> String {
    let mut lines = vec![format_list(&erasures)];
    if erasures.iter().any(|erasure| !erasure.whole) && !places.is_empty() {
        let (covered, uncovered): (Vec<_>, Vec<_>) = places.into_iter().partition(|item| item.erased);
        let covered: Vec<String> = covered.into_iter().map(|item| item.place).collect();
        lines.push(format!("\nThe erasure of a person covers: {}. It leaves:", covered.join("; ")));
        lines.extend(uncovered.into_iter().map(|item| format!("- {}: {}", item.place, item.detail)));
    }
    lines.join("\n")
}

fn format_list(erasures: &[ErasureView]) -> String {
    let row = |view: &ErasureView| {
        let scope = match view.records {
            _ if view.whole => "everything".into(),
            1 => "1 record".into(),
            count => format!("{count} records"),
        };
        let copies = view.tables.iter().flat_map(|table| &table.copies).map(|copy| format!("not from the copy {copy}"));
        let regions = view.regions.iter().map(|region| format!("{}: {}", region.region, region_progress(region, view)));
        let removed = view.undestroyed_nodes.iter().map(|node| format!("removed node {node}: key not destroyed"));
        let regions = regions.chain(removed);
        let backups = match (view.ended_ms, view.backups_until_ms) {
            (None, _) => "known at the end".into(),
            (Some(_), None) => "none".into(),
            (Some(_), until_ms) => format!("until {}", format_time(until_ms)),
        };
        let scope =
            show::join_lines([scope].into_iter().chain(copies).chain(view.recordings.iter().flat_map(recording_lines)));
        cells![view.id, view.tenant, scope, format_time(view.requested_ms), show::join_lines(regions), backups]
    };
    let header = ["id", "tenant", "scope", "requested", "regions", "in backups"];
    let mut lines = vec![show::empty_table(header).add_rows(erasures.iter().map(row)).to_string()];
    for erasure in erasures {
        let is_erased = |id: &String| erasures.iter().any(|view| view.keys.values().any(|keys| keys.contains(id)));
        for retained in erasure
            .recordings
            .iter()
            .flat_map(|erased| &erased.retained_versions)
            .filter(|retained| !is_erased(&retained.id))
        {
            lines.push(format!(
                "Erasure {} has retained {} in {}: {}",
                erasure.id, retained.id, retained.bucket, retained.reason
            ));
        }
    }
    if lines.len() > 1 {
        lines
            .push("A reader finds the name of a version with `holdfast recordings list TENANT/BUCKET --id ID`.".into());
    }
    lines.extend(erasures.iter().flat_map(finding_lines));
    lines.join("\n")
}

/// Returns the lines that say what an erasure has not found, and what it leaves.
fn finding_lines(erasure: &ErasureView) -> Vec<String> {
    let mut lines = Vec::from_iter(erasure.continues.map(|first| format!("continues erasure {first}")));
    lines.extend(
        erasure
            .request
            .iter()
            .map(|id| format!("answers the request {id}, and counts a key once for each copy of its table")),
    );
    lines.extend(
        erasure.absent.iter().map(|record| format!("found no record {}: check the key", show::sanitise(record))),
    );
    if let Some(result) = &erasure.verification {
        lines.push(match (result.verified_ms, result.remains.is_empty()) {
            (None, _) if !result.unsearched.is_empty() => "is not verified yet".into(),
            (None, _) => "is not verified yet: it searches again at its end".into(),
            (at_ms, true) => format!("was verified {}: the search found nothing", format_time(at_ms)),
            (at_ms, false) => format!("was verified {}: the search found only the following", format_time(at_ms)),
        });
        lines.extend(result.remains.iter().map(|item| format!("leaves {}", show::format_remains(item))));
        lines.extend(result.unsearched.iter().map(|location| format!("could not search {location}")));
    }
    let has_left = |region: &&ErasedRegion| erasure.ended_ms.is_some() && region.audit_values.is_none();
    let departed = erasure.regions.iter().filter(has_left);
    lines.extend(
        departed.map(|item| format!("leaves the backups of {}, which nothing expires: delete them", item.region)),
    );
    lines.into_iter().map(|line| format!("Erasure {} {line}", erasure.id)).collect()
}

/// Returns the lines of an erasure's scope that are about recordings.
fn recording_lines(summary: &ErasedRecordings) -> Vec<String> {
    let mut lines = vec![match (summary.erased, summary.retained) {
        (0, 0) => "no recording was found".to_owned(),
        (erased, 0) => format!("recordings: {erased} erased"),
        (erased, retained) => format!("recordings: {erased} erased, {retained} retained"),
    }];
    lines.extend(summary.more.then(|| "more recordings follow".to_owned()));
    lines.extend(summary.unreached_regions.iter().map(|region| format!("{region} follows once it is back")));
    lines
}

fn region_progress(region: &ErasedRegion, erasure: &ErasureView) -> String {
    match region.erased_ms {
        _ if erasure.pending_regions.contains(&region.region) => "has not answered; erases once it is back".into(),
        None if erasure.ended_ms.is_some() => "left the cluster before it had erased".into(),
        Some(at_ms) if region.audit_values.is_none() => {
            format!("left the cluster, keys destroyed {}", format_time(at_ms))
        }
        None if erasure.deleted => "records deleted; waits for the logs, by default a day, and for a backup".into(),
        None if erasure.begins_ms == erasure.requested_ms => "being erased".into(),
        None => format!("can be restored until {}", format_time(erasure.begins_ms)),
        Some(erased_ms) => {
            let keys = region
                .keys_destroyed_ms
                .map_or("not destroyed yet".into(), |ms| format!("destroyed {}", format_time(ms)));
            format!(
                "erased {} with all audit values ({} or more), keys {keys}",
                format_time(erased_ms),
                to_text(&region.audit_values)
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn erasure_list_shows_progress_per_region() {
        let regions = json!([{"region": "eu", "erased_ms": 5_000, "audit_values": 2}, {"region": "us"}]);
        let output_text =
            format_list(&[crate::sample::from_partial(json!({"records": 3, "deleted": true, "regions": regions}))]);
        for expected in
            ["3 records", "eu: erased 1970-01-01T00:00:05Z with all audit values (2 or more)", "us: records deleted"]
        {
            assert!(output_text.contains(expected), "{output_text}");
        }
    }

    #[test]
    fn erasure_list_shows_retained_recordings() {
        let retained = json!([{"bucket": "audio", "id": "0f", "reason": "held"}]);
        let summary = json!({"erased": 2, "retained": 1, "retained_versions": retained, "more": true, "unreached_regions": ["us"]});
        let output_text = format_list(&[crate::sample::from_partial(json!({"recordings": summary}))]);
        for expected in ["2 erased, 1 retained", "more recordings", "us follows", "0f in audio: held"] {
            assert!(output_text.contains(expected), "{output_text}");
        }
    }
}
