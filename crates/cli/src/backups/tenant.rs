//! Restores a whole tenant into a running cluster: first its recordings, then its tables, which are staged beside the
//! live ones and swapped in.
//!
//! Invariant: no table is swapped until all are staged, and a table that an earlier run has swapped is not swapped
//! again, so the command can be repeated.

use super::{recordings, tables};
use crate::connection::Client;
use anyhow::{Result, ensure};
use backup::restore::RestoreSource;
use backup::restore::scratch::RestoredTenant;
use node::types::{MissingData, NewRecovery};
use serde_json::json;
use std::collections::BTreeSet;
use store::types::TableView;

const REPLACED_INFIX: &str = "-replaced-";

pub(super) async fn restore(
    client: &Client,
    source: &RestoreSource,
    scratch: &RestoredTenant,
    suffix: Option<String>,
) -> Result<()> {
    // The suffix comes from the point in time: a rerun gets the same one, and a restore to another time a different
    // one.
    let suffix = &suffix.unwrap_or_else(|| {
        REPLACED_INFIX.to_owned() + &backup::format_time(scratch.point_in_time_ms)[11..19].replace(':', "")
    });
    let tenant = &scratch.tenant;
    let mut jobs = Vec::new();
    let mut already_swapped = Vec::new();
    let mut is_complete = true;
    let path = |rest: &str| format!("/v1/tenants/{}/{rest}", tenant.name);
    let lost = client.read::<MissingData>(&path("missing")).await?.lost;
    // After a loss, the tables that are served may have later writes.
    let should_restore = |table: &&model::Table| {
        !table.is_bucket()
            && (lost.is_empty() && !table.name.contains(REPLACED_INFIX)
                || [table.name.clone(), table.name.clone() + suffix].iter().any(|name| lost.contains(name)))
    };
    for table in tenant.tables.iter().filter(should_restore) {
        let live = client.find::<TableView>(&path(&format!("tables/{}", table.name))).await?;
        let in_place = tables::TableRestore::with_name(scratch, table, table.name.clone());
        let is_swapped = live.as_ref().is_some_and(|live| live.restored_from == Some(in_place.source()))
            && client.find::<TableView>(&path(&format!("tables/{}{suffix}", table.name))).await?.is_some();
        already_swapped.extend((is_swapped && lost.is_empty()).then_some(table.name.as_str()));
        let staging = if is_swapped {
            None
        } else {
            Some(tables::TableRestore::new(Some(client), scratch, table, suffix).await?)
        };
        jobs.push((in_place, staging, live.is_some()));
    }
    let mut restored = Vec::new();
    for bucket in tenant.tables.iter().filter(|table| table.is_bucket()) {
        let is_done = recordings::RecordingRestore { client, source, scratch, bucket, selection: &Default::default() }
            .run()
            .await?;
        restored.extend((is_done && lost.contains(&bucket.name)).then(|| bucket.name.clone()));
        is_complete &= is_done;
    }
    for (in_place, staging, _) in &jobs {
        if let Some(staging) = staging {
            println!("{}/{}: {} records", tenant.name, in_place.target_name, staging.copy_records(Some(client)).await?);
            staging.apply_settings(client, false).await?;
        }
    }
    let mut pending_regions = BTreeSet::new();
    for (in_place, staging, exists) in &jobs {
        let Some(staging) = staging else { continue };
        if !exists {
            // Only a swap renames a table. Fields of other names would stay unclassified, and hide audit values.
            let fields = tenant.table(&in_place.target_name).into_iter().flat_map(|table| &table.fields);
            let fields: Vec<_> = fields.map(|field| json!({"name": field.name, "kind": "text"})).collect();
            client.post(&path("tables"), &json!({"name": in_place.target_name, "fields": fields})).await?;
        }
        let swapped = client
            .patch(&path(&format!("tables/{}", in_place.target_name)), &json!({"swap_with": staging.target_name}))
            .await?;
        pending_regions.extend(swapped.parse::<TableView>()?.pending_regions);
    }
    for region in &pending_regions {
        eprintln!(
            "holdfast: warning: region {region} is away, and has not confirmed the restore. Until it is back, its \
             clients write to the replaced tables, and the restored ones lack these writes"
        );
    }
    let advice = match pending_regions.is_empty() {
        true => "delete it when it is not needed".to_owned(),
        false => {
            format!(
                "keep it, and copy the writes of {} from it after their return",
                Vec::from_iter(pending_regions).join(", ")
            )
        }
    };
    let report_recovery = async |tables: Vec<String>| match tables.is_empty() {
        true => client.read::<MissingData>(&path("missing")).await,
        false => {
            let recovery = NewRecovery { tables, files: Vec::new(), restored_ms: Some(scratch.point_in_time_ms) };
            client.post(&path("missing"), &recovery).await?.parse()
        }
    };
    let lost = report_recovery(restored).await?.lost;
    // References are checked against their tables, which are in place now.
    for (in_place, ..) in &jobs {
        in_place.apply_settings(client, true).await?;
    }
    let replaced: Vec<_> =
        jobs.iter().map(|(in_place, _, exists)| (in_place.target_name.clone() + suffix, *exists)).collect();
    let missing =
        report_recovery(replaced.iter().map(|(name, _)| name.clone()).filter(|name| lost.contains(name)).collect())
            .await?;
    for (name, existed) in replaced {
        let table = path(&format!("tables/{name}"));
        let is_empty = lost.contains(&name) || !existed;
        if !(is_empty && client.delete(&table).await.is_ok()) && client.find::<TableView>(&table).await?.is_some() {
            println!("{}/{name} is the replaced table: {advice}", tenant.name);
        }
    }
    ensure!(
        missing.lost.is_empty(),
        "that backup does not have all of {}: try another --at or region before `holdfast tenants accept-loss {}`",
        missing.lost.join(", "),
        tenant.name
    );
    ensure!(is_complete, "some recordings were not restored");
    ensure!(
        already_swapped.is_empty(),
        "an earlier run has put {} in place, and later writes to them stay: to go back again, give another --suffix",
        already_swapped.join(", ")
    );
    Ok(())
}
