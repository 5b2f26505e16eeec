//! Checks the obligations other than erasure on the tables and buckets that the random operations have left: categories
//! of data, retention, legal holds and restrictions.

use super::history::{ANN, BOB, BUCKETS, DataSubject, TABLES, recording_body};
use super::places::{places_containing, rows_containing};
use super::user::{ApiUser, json_items};
use crate::random::Random;
use crate::world::SimWorld;
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use machine::inventory::Place;
use model::duration::DAY_MS;
use model::register::{EntryContent, Evidence, RegisterChange};
use serde_json::Value::Null;
use serde_json::{Value, json};
use std::time::Duration;

/// The marker of records from 1970, and a period that only they exceed, whatever a wrong clock has stamped.
const OLD_MARKER: &str = "~old~";
const PERIOD_SECONDS: u64 = 40 * 365 * 86_400;
/// The marker of data that is overwritten under a legal hold.
const HELD_MARKER: &str = "~held~";
/// The time in which several rounds of purging run.
const PURGE_TIME: Duration = Duration::from_secs(4);

/// Gives the markers a category that the recipient may not get, and writes the old records.
pub(super) async fn set_up(world: &SimWorld, tenant_admin: &ApiUser) -> Result<(), String> {
    let mut entries = vec![
        ("nda", "nda", "categories=traffic"),
        ("recipient", "printer", "country=DE purpose=billing nda=nda categories=traffic"),
        ("application", "printer", "purpose=billing recipient=printer"),
        ("categories", BUCKETS[0], "*=payment"),
        ("categories", BUCKETS[1], "*=traffic"),
    ];
    entries.extend(TABLES.map(|table| ("categories", table, "*=traffic note=payment")));
    let put = |(kind, id, fields): (&str, &str, &str)| {
        let pairs = fields.split(' ').filter_map(|pair| pair.split_once('='));
        let fields = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        RegisterChange::Put(EntryContent { kind: kind.into(), id: id.into(), fields, ..EntryContent::default() })
    };
    let security = Evidence { topic: "security".into(), is_passed: true, expires_ms: u64::MAX, ..Evidence::default() };
    let attested = RegisterChange::Attest(("recipient".into(), "printer".into()), security);
    let node = world.any_node().ok_or("setup: no node")?;
    let command = ControlCommand::Register {
        tenant: node.control().tenant("acme").ok_or("setup: no tenant")?.id,
        changes: entries.into_iter().map(put).chain([attested]).collect(),
        draft: AuditDraft::new(audit::Action::RegisterPut),
    };
    match node.propose_control(&command).await {
        Ok(ControlOutcome::Done) => {}
        other => return Err(format!("setup: cannot fill the registers: {other:?}")),
    }
    let old_record = |table| json!({"op": "put", "table": table, "key": "old", "fields": {"note": OLD_MARKER}, "written_ms": DAY_MS, "overwrite": true});
    tenant_admin.send_until_ok(0, "POST", "transactions", json!({"operations": TABLES.map(old_record)})).await.map(drop)
}

async fn table_names(tenant_admin: &ApiUser) -> Result<Vec<String>, String> {
    let list = tenant_admin.send_until_ok(0, "GET", "tables", Null).await?;
    Ok(json_items(&list["tables"]).filter_map(|table| Some(table["name"].as_str()?.to_owned())).collect())
}

/// Returns every route to the values of a person's records.
pub(super) async fn record_paths(tenant_admin: &ApiUser, person: &DataSubject) -> Result<Vec<String>, String> {
    let mut paths = vec!["conflicts".to_owned()];
    for name in table_names(tenant_admin).await? {
        let versions =
            (0..3).map(|number| format!("records/{}-{}-{number}/versions", person.name, name.trim_end_matches('2')));
        let routes = ["records", "export", "changes?wait=0"].map(str::to_owned).into_iter().chain(versions);
        paths.extend(routes.map(|route| format!("tables/{name}/{route}")));
    }
    Ok(paths)
}

/// Returns the first of these routes that shows a text in some region.
pub(super) async fn find_path_showing(user: &ApiUser, paths: &[String], text: &str) -> Result<Option<String>, String> {
    for (region, path) in (0..2).flat_map(|region| paths.iter().map(move |path| (region, path))) {
        let response = user.get(region, path).await?;
        let content = format!("{} {}", response.body, String::from_utf8_lossy(&response.bytes));
        if content.contains(text) || response.status == 400 {
            return Ok(Some(format!("{path} returns {content}")));
        }
    }
    Ok(None)
}

/// Checks that the markers are only in rows which the inventory knows.
pub(super) fn check_inventory(world: &SimWorld) -> Result<(), String> {
    let mut marked = [ANN.marker, BOB.marker].into_iter().flat_map(|marker| rows_containing(world, marker));
    marked.find(|row| row.place.is_none()).map_or(Ok(()), |row| Err(format!("inventory: a marker is in {row}")))
}

/// Checks that the recipient's account gets no marker, and no recording that was ever in the bucket of payments.
pub(super) async fn check_categories(tenant_admin: &ApiUser, recipient: &ApiUser) -> Result<(), String> {
    if let Some(leak) = find_path_showing(recipient, &record_paths(tenant_admin, &ANN).await?, "~").await? {
        return Err(format!("category: {leak}"));
    }
    tenant_admin
        .send_until_ok(0, "POST", "buckets/evidence/recordings", recording_body("jingle.wav", &json!({})))
        .await?;
    recipient.send_until_ok(0, "GET", "buckets/evidence/recording/content?name=jingle.wav", Null).await?;
    for bucket in BUCKETS {
        let list =
            tenant_admin.send_until_ok(0, "GET", &format!("buckets/{bucket}/recordings?versions=true"), Null).await?;
        for version in json_items(&list["recordings"]) {
            let [name, id] = ["name", "id"].map(|member| version[member].as_str().unwrap_or_default());
            let path = format!("buckets/{bucket}/recording/content?name={name}&version={id}");
            let is_payment = bucket == BUCKETS[0] || tenant_admin.payment_copies.lock().iter().any(|copy| copy == id);
            if is_payment && !matches!(recipient.get(0, &path).await?.status, 403 | 404 | 503) {
                return Err(format!("category: the recipient is not refused {path}"));
            }
        }
    }
    Ok(())
}

/// Checks that the old records expire in every table that they were copied to.
pub(super) async fn check_retention(tenant_admin: &ApiUser, platform_admin: &ApiUser) -> Result<(), String> {
    let names = table_names(tenant_admin).await?;
    let periods = names.iter().map(|table| json!({"tenant": "acme", "table": table, "seconds": PERIOD_SECONDS}));
    platform_admin.send_until_ok(0, "PATCH", "/v1/retention", json!({"tables": Value::from_iter(periods)})).await?;
    for (region, name) in (0..2).flat_map(|region| names.iter().map(move |name| (region, name))) {
        let list = ("GET", &*format!("tables/{name}/records"), Null);
        let expired = tenant_admin.send_until(region, list, |page| !page.to_string().contains(OLD_MARKER)).await;
        expired.map_err(|error| format!("retention: {error}"))?;
    }
    Ok(())
}

/// Checks that a legal hold keeps a record and a recording that are overwritten under it, and refuses an erasure.
pub(super) async fn check_legal_hold(
    world: &SimWorld,
    tenant_admin: &ApiUser,
    platform_admin: &ApiUser,
    random: &mut Random,
) -> Result<(), String> {
    let names = table_names(tenant_admin).await?;
    let Some(table) = names.get(random.index(names.len().max(1))) else { return Ok(()) };
    let write = async |key: &str, note: &str| {
        let put = json!({"op": "put", "table": table, "key": key, "fields": {"note": note}, "overwrite": true});
        tenant_admin.send_until_ok(0, "POST", "transactions", json!({"operations": [put]})).await
    };
    let upload = async |note: &str| {
        tenant_admin
            .send_until_ok(
                0,
                "POST",
                "buckets/voicemail/recordings",
                recording_body("held.wav", &json!({"note": note})),
            )
            .await
    };
    let set_hold = async |reason: Value| {
        platform_admin
            .send_until_ok(0, "PATCH", "/v1/retention", json!({"holds": [{"tenant": "acme", "reason": reason}]}))
            .await
    };
    write("held", HELD_MARKER).await?;
    upload(HELD_MARKER).await?;
    set_hold("file 7".into()).await?;
    // A region starts to retain versions shortly after it learns of the hold.
    tokio::time::sleep(Duration::from_secs(1)).await;
    write("held", "overwritten").await?;
    upload("overwritten").await?;
    let erasure = tenant_admin.send(0, "POST", "erasures", json!({"records": {table: ["held"]}})).await;
    if erasure.is_some_and(|response| response.status < 300) {
        return Err("hold: an erasure was accepted".into());
    }
    tokio::time::sleep(PURGE_TIME).await;
    let places = places_containing(world, HELD_MARKER);
    let lost =
        [Place::Versions, Place::Recordings, Place::AuditValues].into_iter().find(|place| !places.contains(place));
    lost.map_or(Ok(()), |place| Err(format!("hold: the {} have lost the overwritten data", place.name())))?;
    set_hold(Null).await.map(drop)
}

/// Checks that a reader finds nothing of a person whose data is restricted.
pub(super) async fn check_restriction(tenant_admin: &ApiUser, reader: &ApiUser) -> Result<(), String> {
    let mut paths = record_paths(tenant_admin, &ANN).await?;
    paths.extend(BUCKETS.map(|bucket| format!("buckets/{bucket}/recordings")));
    find_path_showing(reader, &paths, ANN.marker).await?.map_or(Ok(()), |leak| Err(format!("restriction: {leak}")))
}
