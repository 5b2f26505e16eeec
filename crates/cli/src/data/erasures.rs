//! `holdfast erasures`: erases personal data, and shows the progress in each region.
//!
//! Invariant: an erasure covers one tenant, and is sent only after the confirmation; `--dry-run` only reads.

use super::name::TableName;
use super::recordings::search::{self, Preview};
use super::recordings::{lock, state};
use crate::connection::{Client, Remote, Response};
use crate::terminal::prompt::Confirmation;
use crate::terminal::show::{self, cells, text, time};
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
    Create(Create),
    /// List erasures and deleted tenants: the progress in each region, and until when backups have the data.
    List,
}

#[derive(Args)]
#[command(group(ArgGroup::new("chosen").required(true).multiple(true)))]
pub struct Create {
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
        return remote.print(&client.get("/v1/erasures").await?, certificate);
    };
    let (tenant, erasure) = create.resolve(&client).await?;
    let named = &erasure.records;
    let mut all: Vec<String> =
        named.iter().flat_map(|(table, keys)| keys.iter().map(move |key| format!("{table}/{key}"))).collect();
    all.extend(erasure.subjects.iter().map(|subject| format!("the recordings of {subject}")));
    // Errors are ignored here: the erasure request reports missing rights itself.
    if let Ok(TableList { tables, .. }) = client.read(&format!("/v1/tenants/{tenant}/tables")).await {
        notes(&tables, named).iter().for_each(|note| eprintln!("{note}"));
    }
    if create.dry_run {
        let mut output = json!(erasure);
        let mut shown = show::lines(&all);
        if !erasure.subjects.is_empty() {
            let preview = search::preview(&client, &tenant, &erasure.subjects).await?;
            let versions: Vec<Value> =
                preview.versions.iter().map(|(bucket, one)| json!({"bucket": bucket, "recording": one})).collect();
            output["preview"] = json!({"versions": versions, "gaps": preview.gaps});
            shown += &describe_preview(&preview);
        }
        return remote.print(&Response(output), |_: Value| shown);
    }
    create.confirmation.ask(&format!("Erase the records of {tenant} in all regions ({} named)", all.len()))?;
    remote.print(&client.post(&format!("/v1/tenants/{tenant}/erasures"), &erasure).await?, |begun| list(&[begun]))
}

impl Create {
    /// Returns the tenant, and the records that are named or found.
    async fn resolve(&self, client: &Client) -> Result<(String, NewErasure)> {
        let mut chosen: Vec<(TableName, String)> = Vec::new();
        for record in &self.records {
            let slash =
                record.match_indices('/').nth(1).with_context(|| format!("'{record}' is not TENANT/TABLE/KEY"))?.0;
            chosen.push((record[..slash].parse()?, record[slash + 1..].to_owned()));
        }
        for pair in self.find.chunks_exact(2) {
            let name: TableName = pair[0].parse()?;
            let mut found =
                client.retrying().cluster().table(&name.tenant, &name.table).find(Find::all().filter(&pair[1]));
            while let Some(record) = found.next().await? {
                chosen.push((name.clone(), record.key));
            }
        }
        ensure!(!chosen.is_empty() || !self.subject.is_empty(), "no record was found, so there is nothing to erase");
        let tenant = match chosen.first() {
            Some((name, _)) => name.tenant.clone(),
            None => {
                client.me().await?.user.tenant.context("only an administrator of a tenant erases its recordings")?
            }
        };
        let mut keys: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for (name, key) in chosen {
            ensure!(name.tenant == tenant, "an erasure covers one tenant: erase the records of {name} separately");
            keys.entry(name.table).or_default().insert(key);
        }
        let records = keys.into_iter().map(|(table, keys)| (table, Vec::from_iter(keys))).collect();
        Ok((tenant, NewErasure { records, subjects: self.subject.clone(), ..NewErasure::default() }))
    }
}

fn describe_preview(preview: &Preview) -> String {
    let rows = preview
        .versions
        .iter()
        .map(|(bucket, one)| cells![bucket, one.name, time(one.created_ms), one.id, state(one), lock(one.lock)]);
    let header = ["bucket", "name", "uploaded", "version", "state", "lock"];
    let found = preview.versions.len();
    let searched = preview.searched;
    let summary = match preview.gaps.len() {
        0 => format!("Versions found: {found}. Buckets searched: {searched}."),
        gaps => format!("The preview is incomplete: the erasure may take more. Buckets not searched in full: {gaps}."),
    };
    let table =
        show::section("These versions would be erased, unless a lock or a restriction keeps them", header, rows);
    format!("{table}\n\n{}", show::lines(preview.gaps.iter().chain([&summary])))
}

/// Returns notes on the copies that are erased too, and on related data that stays.
fn notes(tables: &[TableView], named: &BTreeMap<String, Vec<String>>) -> Vec<String> {
    let mut notes = Vec::new();
    for table in tables.iter().filter(|table| named.contains_key(&table.name)) {
        for other in tables.iter().filter(|other| !named.contains_key(&other.name)) {
            if is_made_from(other, table) {
                notes.push(format!("{} was made from {}: these keys are erased there too", other.name, table.name));
            } else if is_made_from(table, other) {
                notes.push(format!(
                    "{} may have the records of {} too: name them there as well",
                    other.name, table.name
                ));
            }
        }
        let targets = table.fields.iter().filter_map(|field| field.references.as_ref());
        for bucket in targets.filter(|name| !named.contains_key(*name) && tables.iter().all(|one| one.name != **name)) {
            notes.push(format!("the recordings in {bucket} that these records refer to stay: name them too"));
        }
    }
    notes
}

fn is_made_from(copy: &TableView, source: &TableView) -> bool {
    [copy.copied_from, copy.restored_from].iter().flatten().any(|from| from.table == source.id)
}

/// Formats the erasures, followed by the kinds of storage that they cover and those that they do not.
fn certificate(ErasureList { erasures, places }: ErasureList) -> String {
    let mut lines = vec![list(&erasures)];
    if erasures.iter().any(|erasure| !erasure.whole) && !places.is_empty() {
        let (reached, left): (Vec<_>, Vec<_>) = places.into_iter().partition(|one| one.erased);
        let reached: Vec<String> = reached.into_iter().map(|one| one.place).collect();
        lines.push(format!("\nThe erasure of a person covers: {}. It leaves:", reached.join("; ")));
        lines.extend(left.into_iter().map(|one| format!("- {}: {}", one.place, one.detail)));
    }
    lines.join("\n")
}

fn list(erasures: &[ErasureView]) -> String {
    let row = |one: &ErasureView| {
        let scope = match one.records {
            _ if one.whole => "everything".into(),
            1 => "1 record".into(),
            count => format!("{count} records"),
        };
        let copies = one.tables.iter().flat_map(|table| &table.copies).map(|copy| format!("not from the copy {copy}"));
        let regions = one.regions.iter().map(|region| format!("{}: {}", region.region, progress(region, one)));
        let removed = one.undestroyed_nodes.iter().map(|node| format!("removed node {node}: key not destroyed"));
        let regions = regions.chain(removed);
        let backups = match (one.ended_ms, one.backups_until_ms) {
            (None, _) => "known at the end".into(),
            (Some(_), None) => "none".into(),
            (Some(_), until_ms) => format!("until {}", time(until_ms)),
        };
        let scope = show::lines([scope].into_iter().chain(copies).chain(one.recordings.iter().flat_map(recordings)));
        cells![one.id, one.tenant, scope, time(one.requested_ms), show::lines(regions), backups]
    };
    let header = ["id", "tenant", "scope", "requested", "regions", "in backups"];
    let mut lines = vec![show::frame(header).add_rows(erasures.iter().map(row)).to_string()];
    for erasure in erasures {
        let is_erased = |id: &String| erasures.iter().any(|one| one.keys.values().any(|keys| keys.contains(id)));
        for kept in
            erasure.recordings.iter().flat_map(|found| &found.retained_versions).filter(|kept| !is_erased(&kept.id))
        {
            lines.push(format!("Erasure {} has retained {} in {}: {}", erasure.id, kept.id, kept.bucket, kept.reason));
        }
    }
    if lines.len() > 1 {
        lines
            .push("A reader finds the name of a version with `holdfast recordings list TENANT/BUCKET --id ID`.".into());
    }
    lines.extend(erasures.iter().flat_map(findings));
    lines.join("\n")
}

/// Returns the lines that say what an erasure has not found, and what it leaves.
fn findings(erasure: &ErasureView) -> Vec<String> {
    let mut lines = Vec::from_iter(erasure.continues.map(|first| format!("continues erasure {first}")));
    lines.extend(
        erasure
            .request
            .iter()
            .map(|id| format!("answers the request {id}, and counts a key once for each copy of its table")),
    );
    lines.extend(erasure.absent.iter().map(|record| format!("found no record {}: check the key", show::plain(record))));
    if let Some(result) = &erasure.verification {
        lines.push(match (result.verified_ms, result.remains.is_empty()) {
            (None, _) if !result.unsearched.is_empty() => "is not verified yet".into(),
            (None, _) => "is not verified yet: it searches again at its end".into(),
            (at_ms, true) => format!("was verified {}: the search found nothing", time(at_ms)),
            (at_ms, false) => format!("was verified {}: the search found only the following", time(at_ms)),
        });
        lines.extend(result.remains.iter().map(|one| format!("leaves {}", show::remains(one))));
        lines.extend(result.unsearched.iter().map(|place| format!("could not search {place}")));
    }
    let has_left = |region: &&ErasedRegion| erasure.ended_ms.is_some() && region.audit_values.is_none();
    let left = erasure.regions.iter().filter(has_left);
    lines.extend(left.map(|one| format!("leaves the backups of {}, which nothing expires: delete them", one.region)));
    lines.into_iter().map(|line| format!("Erasure {} {line}", erasure.id)).collect()
}

/// Returns the lines of an erasure's scope that are about recordings.
fn recordings(found: &ErasedRecordings) -> Vec<String> {
    let mut lines = vec![match (found.erased, found.retained) {
        (0, 0) => "no recording was found".to_owned(),
        (erased, 0) => format!("recordings: {erased} erased"),
        (erased, retained) => format!("recordings: {erased} erased, {retained} retained"),
    }];
    lines.extend(found.more.then(|| "more recordings follow".to_owned()));
    lines.extend(found.unreached_regions.iter().map(|region| format!("{region} follows once it is back")));
    lines
}

fn progress(region: &ErasedRegion, erasure: &ErasureView) -> String {
    match region.erased_ms {
        _ if erasure.pending_regions.contains(&region.region) => "has not answered; erases once it is back".into(),
        None if erasure.ended_ms.is_some() => "left the cluster before it had erased".into(),
        Some(at_ms) if region.audit_values.is_none() => format!("left the cluster, keys destroyed {}", time(at_ms)),
        None if erasure.deleted => "records deleted; waits for the logs, by default a day, and for a backup".into(),
        None if erasure.begins_ms == erasure.requested_ms => "being erased".into(),
        None => format!("can be restored until {}", time(erasure.begins_ms)),
        Some(erased_ms) => {
            let keys =
                region.keys_destroyed_ms.map_or("not destroyed yet".into(), |ms| format!("destroyed {}", time(ms)));
            format!(
                "erased {} with all audit values ({} or more), keys {keys}",
                time(erased_ms),
                text(&region.audit_values)
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_shows_the_progress_of_each_region() {
        let regions = json!([{"region": "eu", "erased_ms": 5_000, "audit_values": 2}, {"region": "us"}]);
        let shown = list(&[crate::sample::of(json!({"records": 3, "deleted": true, "regions": regions}))]);
        for expected in
            ["3 records", "eu: erased 1970-01-01T00:00:05Z with all audit values (2 or more)", "us: records deleted"]
        {
            assert!(shown.contains(expected), "{shown}");
        }
    }

    #[test]
    fn a_report_shows_the_recordings_that_remain() {
        let kept = json!([{"bucket": "audio", "id": "0f", "reason": "held"}]);
        let found =
            json!({"erased": 2, "retained": 1, "retained_versions": kept, "more": true, "unreached_regions": ["us"]});
        let shown = list(&[crate::sample::of(json!({"recordings": found}))]);
        for expected in ["2 erased, 1 retained", "more recordings", "us follows", "0f in audio: held"] {
            assert!(shown.contains(expected), "{shown}");
        }
    }
}
