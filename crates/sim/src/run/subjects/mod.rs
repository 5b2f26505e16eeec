//! Checks the rights of data subjects. Random operations under faults spread the markers of two people, Ann and Bob,
//! through a tenant's data. Each obligation of the inventory is checked, and finally a request erases Ann.
//!
//! Invariant: once the erasure is verified, and again after a restore, no route, row or file has Ann's marker, and
//! Bob's data is intact.

mod desk;
mod duties;
mod history;
mod places;

use super::options::{HEAL_WITHIN, Options, Report};
use super::settle::settle;
use crate::check::evidence::rows;
use crate::nemesis::Nemesis;
use crate::random::Random;
use crate::world::{Shape, World};
use desk::{Desk, items};
use history::{ANN, BOB, BUCKETS, Client};
use identity::Role;
use machine::inventory::Place;
use machine::keys;
use model::{Record, codec};
use places::{Row, places_with, rows_with};
use reference::Cluster as _;
use serde_json::Value::Null;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const REQUESTS: &str = "/v1/subject-requests";
const ERASURE: &str = "/v1/subject-requests/erasure";
const RESTRICTION: &str = "/v1/subject-requests/restriction";
/// The number of operations of each region before the restore point, and after it.
const OPERATIONS: u64 = 25;
/// The places from which only an erasure removes anything during a run, and which a restore brings back as they were.
const LASTING: [Place; 4] = [Place::Records, Place::Copies, Place::AuditValues, Place::SavedSearches];
const HER_SEARCH: &str = "~search~";
const FAULT_TIME: Duration = Duration::from_secs(3);

const fn has_moves(options: &Options) -> bool {
    options.seed.is_multiple_of(3)
}

/// Returns whether a node is down until the erasure has ended. Such seeds have three nodes in each region.
const fn has_outage(options: &Options) -> bool {
    options.seed.is_multiple_of(20)
}

pub(super) fn shape(options: &Options) -> Shape {
    let nodes = if options.seed.is_multiple_of(10) { crate::setup::NODES } else { 1 };
    let usual = super::model::shape(&options.swarm());
    let groups = if has_moves(options) { 2 } else { usual.groups };
    Shape { regions: 2, nodes, groups, has_backups: true, ..usual }
}

pub(super) async fn play(options: Options, world: &mut World, report: &mut Report) -> Result<(), String> {
    let mut nemesis = options.nemesis();
    let mut random = Random::new(options.seed, 0x5b1e);
    let mut paula = Desk::create(world, "paula", "platform", &[Role::PlatformAdmin]).await?;
    let regions: Vec<String> = paula.api.regions().into_iter().map(|(name, _)| name).collect();
    paula.must(0, "POST", "/v1/tenants", json!({"name": "acme", "allowed_regions": regions})).await?;
    let mut dana = Desk::create(world, "dana", "acme", &[Role::TenantAdmin, Role::Agent, Role::Auditor]).await?;
    let rita = Desk::create(world, "rita", "acme", &[Role::Reader, Role::Soc]).await?;
    let printer = Desk::create(world, "printer", "acme", &[Role::Reader]).await?;
    history::begin(&dana).await?;
    duties::begin(world, &dana).await?;
    for (name, text) in [(HER_SEARCH, ANN.phones[2]), (BOB.marker, BOB.email)] {
        rita.must(0, "POST", "/v1/events/searches", json!({"name": name, "language": "words", "text": text})).await?;
    }
    let mut points = Vec::new();
    let mut is_misdated = false;
    for _ in 0..2 {
        let [one, other] =
            [0, 1].map(|region| Client { desk: &dana, region, random: Random::new(random.next_u64(), 0) });
        let (one, other, ()) = tokio::join!(one.run(OPERATIONS), other.run(OPERATIONS), disturb(world, &mut nemesis));
        report.operations = report.operations + 2 * OPERATIONS;
        report.acknowledged = report.acknowledged + one + other;
        settle(world, Instant::now() + HEAL_WITHIN, || unsettled(world)).await?;
        if has_moves(&options) {
            relocate(&paula, &regions, &mut random).await?;
            settle(world, Instant::now() + HEAL_WITHIN, || unsettled(world)).await?;
        }
        is_misdated |= paula.back_up().await?;
        points.push((dana.api.unix_ms(), his_rows(world, &LASTING)));
        sleep(Duration::from_secs(1)).await;
    }
    // An erasure ends once its changes have expired. Earlier, so short a time would leave gaps in the backups.
    let retention = json!({"logs": {"changes": 2, "deletions": 2}});
    paula.must(0, "PATCH", "/v1/retention", retention.clone()).await?;
    duties::inventory(world)?;
    duties::category(&dana, &printer).await?;
    duties::retention(&dana, &paula).await?;
    duties::hold(world, &dana, &paula, &mut random).await?;
    let files = her_recordings(world, &dana);
    let mut others = his_rows(world, &[Place::Versions, Place::Conflicts]);
    others.extend(points[1].1.clone());
    // Requests go to the first node of a region.
    let absent = has_outage(&options).then(|| world.of_region(random.index(2))[1 + random.index(2)]);
    if let Some(node) = absent {
        world.crash(node, 0).await;
    }
    request(&dana, random.index(2), random.chance(50).then_some(&rita)).await?;
    if let Some(node) = absent {
        check_outage(&dana, &world.topology().ok_or("setup: no node")?.node_name(node)).await?;
    }
    disturb(world, &mut nemesis).await;
    check(world, &dana, &others, &files).await?;
    paula.back_up().await?;
    let point = points.iter().find(|(at_ms, _)| world.is_covered(Some(*at_ms)));
    if point.is_none() && !points.iter().any(|(at_ms, _)| world.is_misdated(*at_ms)) {
        return Err("backups: no point is covered".into());
    }
    world.restore(point.map(|(at_ms, _)| *at_ms)).await?;
    dana.log_in().await?;
    paula.log_in().await?;
    paula.must(0, "PATCH", "/v1/retention", retention).await?;
    // If a wrong clock has dated a region's backups, it returns to an earlier state, which may be missing Bob's data.
    let others = point.filter(|_| !is_misdated).map(|(_, others)| others.clone()).unwrap_or_default();
    check(world, &dana, &others, &files).await
}

/// Moves the tenant to another group, or out of a region and back, which leaves its audit entries behind.
async fn relocate(paula: &Desk, regions: &[String], random: &mut Random) -> Result<(), String> {
    let changes = if random.chance(50) {
        vec![json!({"type": "move_partition", "tenant": "acme", "group": random.below(2)})]
    } else {
        [&regions[random.index(2)..][..1], regions]
            .map(|to| json!({"type": "move_tenant", "tenant": "acme", "regions": to}))
            .into()
    };
    let at_rest = || paula.until(0, ("GET", "/v1/topology", Null), |now| now["running"].is_null());
    if at_rest().await?["epoch"] == 0 {
        paula.must(0, "POST", "/v1/topology/adoption", Null).await?;
    }
    for change in changes {
        let plan = paula.must(0, "POST", "/v1/topology/plans", change.clone()).await?;
        if items(&plan["steps"]).next().is_some() {
            paula.must(0, "POST", "/v1/topology/changes", json!({"epoch": plan["epoch"], "change": change})).await?;
            at_rest().await?;
        }
    }
    Ok(())
}

async fn disturb(world: &mut World, nemesis: &mut Nemesis) {
    let end = Instant::now() + FAULT_TIME;
    while Instant::now() < end {
        nemesis.step(world, None).await;
    }
    nemesis.heal(world).await;
}

/// Returns the reason why the tenant's data may still change.
fn unsettled(world: &World) -> Option<String> {
    let state = |node: &replica::Node| {
        let control = node.control();
        let tenant = node.control().tenant("acme")?.id;
        control
            .running_copies(tenant)
            .next()
            .is_none()
            .then(|| node.tenant_group(tenant).machine.vector(node.tenant_partition(tenant)))
    };
    let all: Vec<_> = world.nodes().map(|node| state(&node)).collect();
    let is_settled = all.len() == world.all().len() && all.iter().all(|one| one.is_some() && *one == all[0]);
    (!is_settled).then(|| format!("convergence: the nodes have {all:?}"))
}

/// Processes Ann's request as the manual says. With a `reader`, another request restricts her data first.
async fn request(dana: &Desk, region: usize, reader: Option<&Desk>) -> Result<(), String> {
    let step = async |path: &str, name: &str| {
        dana.until(region, ("POST", path, json!({"step": name})), |done| done["searching"] != true).await
    };
    for right in ["restriction", "erasure"] {
        dana.must(region, "POST", REQUESTS, json!({"id": right, "right": right})).await?;
    }
    if let Some(reader) = reader {
        find(dana, region, RESTRICTION).await?;
        let is_known = |done: &Value| done["searching"] != true && done["unconfirmed_regions"].is_null();
        dana.until(region, ("POST", RESTRICTION, json!({"step": "restrict"})), is_known).await?;
        duties::restriction(dana, reader).await?;
    }
    find(dana, region, ERASURE).await?;
    if reader.is_some() {
        if dana
            .send(region, "POST", ERASURE, json!({"step": "erase"}))
            .await
            .is_some_and(|response| response.status < 300 && response.body["searching"] != true)
        {
            return Err("subject: restricted records were erased".into());
        }
        step(RESTRICTION, "lift").await?;
    }
    step(ERASURE, "erase").await.map(drop)
}

/// Searches for Ann's data, and classifies correctly each match that the search leaves undecided.
async fn find(dana: &Desk, region: usize, request: &str) -> Result<(), String> {
    let mut act = json!({"step": "find", "values": [ANN.email, ANN.phones[0], ANN.customer]});
    loop {
        let found = dana.until(region, ("POST", request, act), |now| now["search"]["unsearched"] == json!([])).await?;
        let undecided = items(&found["search"]["matches"]).filter(|one| one["state"] == "undecided");
        let (his, hers): (Vec<_>, Vec<_>) = undecided.partition(|one| one["key"].to_string().contains(BOB.name));
        let (step, matches) = if hers.is_empty() { ("remove", his) } else { ("add", hers) };
        if matches.is_empty() {
            return Ok(());
        }
        act = json!({"step": step, "matches": matches.iter().map(|one| &one["id"]).collect::<Vec<_>>()});
    }
}

fn his_rows(world: &World, places: &[Place]) -> BTreeSet<Row> {
    let all = rows_with(world, BOB.marker).into_iter();
    all.filter(|row| row.place.is_some_and(|place| places.contains(&place))).collect()
}

/// Returns the ids of Ann's recordings and copied parts, which are the names of their files.
fn her_recordings(world: &World, dana: &Desk) -> BTreeSet<String> {
    let rows = rows_with(world, ANN.marker).into_iter().filter(|row| row.place == Some(Place::Recordings));
    let parts = dana.copies.lock().clone().into_iter().filter(|(name, _)| *name == ANN.name);
    rows.map(|row| keys::record_key(&row.key).to_owned()).chain(parts.map(|(_, id)| id)).collect()
}

/// Returns the result of the last search of the first erasure in a list.
fn verification(list: &Value) -> &Value {
    items(&list["erasures"]).last().map_or(&Null, |first| &first["verification"])
}

/// Checks that the certificate names a node that is down, and is not verified.
async fn check_outage(dana: &Desk, node: &str) -> Result<(), String> {
    let is_verified = |list: &Value| verification(list)["verified_ms"].is_u64();
    let is_named = |list: &Value| verification(list)["unsearched"].to_string().contains(&format!("node {node},"));
    let list = dana.until(0, ("GET", "/v1/erasures", Null), |list| is_verified(list) || is_named(list)).await?;
    (!is_verified(&list)).then_some(()).ok_or(format!("subject: the erasure is verified while {node} is down"))
}

/// Waits for a certificate that lists none of Ann's data as remaining, and checks that it is true.
async fn check(world: &World, dana: &Desk, others: &BTreeSet<Row>, files: &BTreeSet<String>) -> Result<(), String> {
    let is_done = |list: &Value| {
        let result = verification(list);
        // A restore can bring back a number of Bob's that resembles Ann's, and that nobody has classified.
        let is_his = |remains: &Value| {
            let why = remains["why"].as_str().unwrap_or_default();
            why == "they were removed from the request" || why.contains("may be somebody else's")
        };
        // The audit log retains queries. The search for Ann was saved once, and deleted once.
        let is_query =
            |remains: &Value| remains["why"] == "entries cannot be changed" && remains["count"].as_u64() <= Some(2);
        result["verified_ms"].is_u64() && items(&result["remains"]).all(|one| is_his(one) || is_query(one))
    };
    dana.until(0, ("GET", "/v1/erasures", Null), is_done).await?;
    for text in [ANN.marker, ANN.email, ANN.phones[0]] {
        rows_with(world, text).first().map_or(Ok(()), |row| Err(format!("subject: {text} is left in {row}")))?;
    }
    let left = rows_with(world, BOB.marker);
    others.difference(&left).next().map_or(Ok(()), |row| Err(format!("stranger: {row} is gone")))?;
    let file_left = || {
        let mut all = world.all().into_iter().flat_map(|node| world.blobs_of(node));
        let file = all.find(|name| files.contains(&name.id.to_string())).map(|name| format!("the file {name}"));
        let search = places_with(world, HER_SEARCH).contains(&Place::SavedSearches).then(|| "a saved search".into());
        file.or(search).map(|what| format!("subject: {what} is left"))
    };
    settle(world, Instant::now() + HEAL_WITHIN, file_left).await?;
    for node in world.nodes() {
        let records = node.data_groups.values().flat_map(|data| rows(&*data.machine.read_store(), keys::DATA));
        let mut records = records.filter(|(_, row)| codec::decode(row).is_ok_and(|record: Record| record.exists()));
        if let Some((key, _)) =
            records.find(|(key, _)| dana.copies.lock().contains(&(ANN.name, keys::record_key(key).into())))
        {
            return Err(format!("subject: {} has the copied part {}", node.local.name, keys::record_key(&key)));
        }
    }
    check_routes(dana).await?;
    world.fault().map_or(Ok(()), Err)
}

async fn check_routes(dana: &Desk) -> Result<(), String> {
    let mut paths = duties::routes(dana, &ANN).await?;
    paths.extend(["/v1/audit/entries?limit=1000", REQUESTS].map(str::to_owned));
    paths.extend(BUCKETS.map(|bucket| format!("buckets/{bucket}/recordings?versions=true")));
    duties::showing(dana, &paths, ANN.marker).await?.map_or(Ok(()), |leak| Err(format!("subject: {leak}")))?;
    duties::showing(dana, &paths, BOB.marker).await?.map(drop).ok_or("stranger: no route shows Bob's data".into())
}
