//! Checks the rights of data subjects. Random operations under faults spread the markers of two people, Ann and Bob,
//! through a tenant's data. Each obligation of the inventory is checked, and finally a request erases Ann.
//!
//! Invariant: once the erasure is verified, and again after a restore, no route, row or file has Ann's marker, and
//! Bob's data is intact.

mod history;
mod obligations;
mod places;
mod user;

use super::options::{HEAL_TIMEOUT, RunOptions, RunReport};
use super::settle::await_settled;
use crate::check::evidence::all_rows;
use crate::nemesis::Nemesis;
use crate::random::Random;
use crate::world::{ClusterShape, SimWorld};
use history::{ANN, BOB, BUCKETS, RandomClient};
use identity::Role;
use machine::inventory::Place;
use machine::keys;
use model::{Record, codec};
use places::{MarkedRow, places_containing, rows_containing};
use reference::Cluster as _;
use serde_json::Value::Null;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use user::{ApiUser, json_items};

const REQUESTS_PATH: &str = "/v1/subject-requests";
const ERASURE_PATH: &str = "/v1/subject-requests/erasure";
const RESTRICTION_PATH: &str = "/v1/subject-requests/restriction";
/// The number of operations of each region before the restore point, and after it.
const OPERATIONS_PER_ROUND: u64 = 25;
/// The places from which only an erasure removes anything during a run, and which a restore brings back as they were.
const DURABLE_PLACES: [Place; 4] = [Place::Records, Place::Copies, Place::AuditValues, Place::SavedSearches];
const ANN_SEARCH_NAME: &str = "~search~";
const FAULT_TIME: Duration = Duration::from_secs(3);

const fn has_moves(options: &RunOptions) -> bool {
    options.seed.is_multiple_of(3)
}

/// Returns whether a node is down until the erasure has ended. Such seeds have three nodes in each region.
const fn has_outage(options: &RunOptions) -> bool {
    options.seed.is_multiple_of(20)
}

pub(super) fn cluster_shape(options: &RunOptions) -> ClusterShape {
    let nodes = if options.seed.is_multiple_of(10) { crate::setup::NODES_PER_REGION } else { 1 };
    let base = super::model::cluster_shape(&options.swarm());
    let groups = if has_moves(options) { 2 } else { base.groups };
    ClusterShape { regions: 2, nodes, groups, has_backups: true, ..base }
}

pub(super) async fn run(options: RunOptions, world: &mut SimWorld, report: &mut RunReport) -> Result<(), String> {
    let mut nemesis = options.nemesis();
    let mut random = Random::new(options.seed, 0x5b1e);
    let mut platform_admin = ApiUser::create(world, "paula", "platform", &[Role::PlatformAdmin]).await?;
    let regions: Vec<String> = platform_admin.api.regions().into_iter().map(|(name, _)| name).collect();
    platform_admin.send_until_ok(0, "POST", "/v1/tenants", json!({"name": "acme", "allowed_regions": regions})).await?;
    let mut tenant_admin =
        ApiUser::create(world, "dana", "acme", &[Role::TenantAdmin, Role::Agent, Role::Auditor]).await?;
    let reader = ApiUser::create(world, "rita", "acme", &[Role::Reader, Role::Soc]).await?;
    let recipient = ApiUser::create(world, "printer", "acme", &[Role::Reader]).await?;
    history::set_up(&tenant_admin).await?;
    obligations::set_up(world, &tenant_admin).await?;
    for (name, text) in [(ANN_SEARCH_NAME, ANN.phones[2]), (BOB.marker, BOB.email)] {
        reader
            .send_until_ok(0, "POST", "/v1/events/searches", json!({"name": name, "language": "words", "text": text}))
            .await?;
    }
    let mut restore_points = Vec::new();
    let mut is_misdated = false;
    for _ in 0..2 {
        let [first, second] = [0, 1].map(|region| RandomClient {
            user: &tenant_admin,
            region,
            random: Random::new(random.next_u64(), 0),
        });
        let (first, second, ()) = tokio::join!(
            first.run(OPERATIONS_PER_ROUND),
            second.run(OPERATIONS_PER_ROUND),
            inject_faults(world, &mut nemesis)
        );
        report.operations += 2 * OPERATIONS_PER_ROUND;
        report.acknowledged = report.acknowledged + first + second;
        await_settled(world, Instant::now() + HEAL_TIMEOUT, || find_unconverged(world)).await?;
        if has_moves(&options) {
            relocate(&platform_admin, &regions, &mut random).await?;
            await_settled(world, Instant::now() + HEAL_TIMEOUT, || find_unconverged(world)).await?;
        }
        is_misdated |= platform_admin.back_up().await?;
        restore_points.push((tenant_admin.api.unix_ms(), bob_rows(world, &DURABLE_PLACES)));
        sleep(Duration::from_secs(1)).await;
    }
    // An erasure ends once its changes have expired, so shorten their retention. Doing this earlier would leave gaps in
    // the backups.
    let retention = json!({"logs": {"changes": 2, "deletions": 2}});
    platform_admin.send_until_ok(0, "PATCH", "/v1/retention", retention.clone()).await?;
    obligations::check_inventory(world)?;
    obligations::check_categories(&tenant_admin, &recipient).await?;
    obligations::check_retention(&tenant_admin, &platform_admin).await?;
    obligations::check_legal_hold(world, &tenant_admin, &platform_admin, &mut random).await?;
    let ann_files = ann_recordings(world, &tenant_admin);
    let mut retained_rows = bob_rows(world, &[Place::Versions, Place::Conflicts]);
    retained_rows.extend(restore_points[1].1.clone());
    // Requests go to the first node of a region.
    let down_node = has_outage(&options).then(|| world.node_ids_in(random.index(2))[1 + random.index(2)]);
    if let Some(node) = down_node {
        world.crash(node, 0).await;
    }
    process_subject_request(&tenant_admin, random.index(2), random.chance(50).then_some(&reader)).await?;
    if let Some(node) = down_node {
        check_outage(&tenant_admin, &world.topology().ok_or("setup: no node")?.node_name(node)).await?;
    }
    inject_faults(world, &mut nemesis).await;
    check_erasure(world, &tenant_admin, &retained_rows, &ann_files).await?;
    platform_admin.back_up().await?;
    let point = restore_points.iter().find(|(at_ms, _)| world.is_covered(Some(*at_ms)));
    if point.is_none() && !restore_points.iter().any(|(at_ms, _)| world.is_misdated(*at_ms)) {
        return Err("backups: no point is covered".into());
    }
    world.restore(point.map(|(at_ms, _)| *at_ms)).await?;
    tenant_admin.log_in().await?;
    platform_admin.log_in().await?;
    platform_admin.send_until_ok(0, "PATCH", "/v1/retention", retention).await?;
    // If a wrong clock has dated a region's backups, it returns to an earlier state, which may be missing Bob's data.
    let retained_rows =
        point.filter(|_| !is_misdated).map(|(_, retained_rows)| retained_rows.clone()).unwrap_or_default();
    check_erasure(world, &tenant_admin, &retained_rows, &ann_files).await
}

/// Moves the tenant to another group, or out of a region and back, which leaves its audit entries behind.
async fn relocate(platform_admin: &ApiUser, regions: &[String], random: &mut Random) -> Result<(), String> {
    let changes = if random.chance(50) {
        vec![json!({"type": "move_partition", "tenant": "acme", "group": random.below(2)})]
    } else {
        [&regions[random.index(2)..][..1], regions]
            .map(|to| json!({"type": "move_tenant", "tenant": "acme", "regions": to}))
            .into()
    };
    let await_idle =
        || platform_admin.send_until(0, ("GET", "/v1/topology", Null), |status| status["running"].is_null());
    if await_idle().await?["epoch"] == 0 {
        platform_admin.send_until_ok(0, "POST", "/v1/topology/adoption", Null).await?;
    }
    for change in changes {
        let plan = platform_admin.send_until_ok(0, "POST", "/v1/topology/plans", change.clone()).await?;
        if json_items(&plan["steps"]).next().is_some() {
            platform_admin
                .send_until_ok(0, "POST", "/v1/topology/changes", json!({"epoch": plan["epoch"], "change": change}))
                .await?;
            await_idle().await?;
        }
    }
    Ok(())
}

async fn inject_faults(world: &mut SimWorld, nemesis: &mut Nemesis) {
    let deadline = Instant::now() + FAULT_TIME;
    while Instant::now() < deadline {
        nemesis.step(world, None).await;
    }
    nemesis.heal(world).await;
}

/// Returns the reason why the tenant's data may still change.
fn find_unconverged(world: &SimWorld) -> Option<String> {
    let vector_of = |node: &replica::Node| {
        let control = node.control();
        let tenant = node.control().tenant("acme")?.id;
        control
            .running_copies(tenant)
            .next()
            .is_none()
            .then(|| node.tenant_group(tenant).machine.vector(node.tenant_partition(tenant)))
    };
    let vectors: Vec<_> = world.running_nodes().map(|node| vector_of(&node)).collect();
    let is_settled = vectors.len() == world.node_ids().len()
        && vectors.iter().all(|vector| vector.is_some() && *vector == vectors[0]);
    (!is_settled).then(|| format!("convergence: the nodes have {vectors:?}"))
}

/// Processes Ann's request as the manual says. With a `reader`, another request restricts her data first.
async fn process_subject_request(
    tenant_admin: &ApiUser,
    region: usize,
    reader: Option<&ApiUser>,
) -> Result<(), String> {
    let step = async |path: &str, name: &str| {
        tenant_admin
            .send_until(region, ("POST", path, json!({"step": name})), |status| status["searching"] != true)
            .await
    };
    for right in ["restriction", "erasure"] {
        tenant_admin.send_until_ok(region, "POST", REQUESTS_PATH, json!({"id": right, "right": right})).await?;
    }
    if let Some(reader) = reader {
        search_for_subject(tenant_admin, region, RESTRICTION_PATH).await?;
        let is_confirmed = |status: &Value| status["searching"] != true && status["unconfirmed_regions"].is_null();
        tenant_admin.send_until(region, ("POST", RESTRICTION_PATH, json!({"step": "restrict"})), is_confirmed).await?;
        obligations::check_restriction(tenant_admin, reader).await?;
    }
    search_for_subject(tenant_admin, region, ERASURE_PATH).await?;
    if reader.is_some() {
        if tenant_admin
            .send(region, "POST", ERASURE_PATH, json!({"step": "erase"}))
            .await
            .is_some_and(|response| response.status < 300 && response.body["searching"] != true)
        {
            return Err("subject: restricted records were erased".into());
        }
        step(RESTRICTION_PATH, "lift").await?;
    }
    step(ERASURE_PATH, "erase").await.map(drop)
}

/// Searches for Ann's data, and classifies correctly each match that the search leaves undecided.
async fn search_for_subject(tenant_admin: &ApiUser, region: usize, request: &str) -> Result<(), String> {
    let mut body = json!({"step": "find", "values": [ANN.email, ANN.phones[0], ANN.customer]});
    loop {
        let status = tenant_admin
            .send_until(region, ("POST", request, body), |status| status["search"]["unsearched"] == json!([]))
            .await?;
        let undecided = json_items(&status["search"]["matches"]).filter(|candidate| candidate["state"] == "undecided");
        let (bob_matches, ann_matches): (Vec<_>, Vec<_>) =
            undecided.partition(|candidate| candidate["key"].to_string().contains(BOB.name));
        let (step, matches) = if ann_matches.is_empty() { ("remove", bob_matches) } else { ("add", ann_matches) };
        if matches.is_empty() {
            return Ok(());
        }
        body = json!({"step": step, "matches": matches.iter().map(|candidate| &candidate["id"]).collect::<Vec<_>>()});
    }
}

fn bob_rows(world: &SimWorld, places: &[Place]) -> BTreeSet<MarkedRow> {
    let marked = rows_containing(world, BOB.marker).into_iter();
    marked.filter(|row| row.place.is_some_and(|place| places.contains(&place))).collect()
}

/// Returns the ids of Ann's recordings and copied parts, which are the names of their files.
fn ann_recordings(world: &SimWorld, tenant_admin: &ApiUser) -> BTreeSet<String> {
    let rows = rows_containing(world, ANN.marker).into_iter().filter(|row| row.place == Some(Place::Recordings));
    let parts = tenant_admin.copied_parts.lock().clone().into_iter().filter(|(name, _)| *name == ANN.name);
    rows.map(|row| keys::record_key(&row.key).to_owned()).chain(parts.map(|(_, id)| id)).collect()
}

/// Returns the result of the latest verification of the oldest erasure in a list.
fn verification(list: &Value) -> &Value {
    json_items(&list["erasures"]).last().map_or(&Null, |first| &first["verification"])
}

/// Checks that the certificate names a node that is down, and is not verified.
async fn check_outage(tenant_admin: &ApiUser, node: &str) -> Result<(), String> {
    let is_verified = |list: &Value| verification(list)["verified_ms"].is_u64();
    let is_named = |list: &Value| verification(list)["unsearched"].to_string().contains(&format!("node {node},"));
    let list =
        tenant_admin.send_until(0, ("GET", "/v1/erasures", Null), |list| is_verified(list) || is_named(list)).await?;
    (!is_verified(&list)).then_some(()).ok_or(format!("subject: the erasure is verified while {node} is down"))
}

/// Waits for a certificate that lists none of Ann's data as remaining, and checks that it is true.
async fn check_erasure(
    world: &SimWorld,
    tenant_admin: &ApiUser,
    retained_rows: &BTreeSet<MarkedRow>,
    ann_files: &BTreeSet<String>,
) -> Result<(), String> {
    let is_done = |list: &Value| {
        let result = verification(list);
        // A restore can bring back a number of Bob's that resembles Ann's, and that nobody has classified.
        let belongs_to_bob = |remains: &Value| {
            let reason = remains["why"].as_str().unwrap_or_default();
            reason == "they were removed from the request" || reason.contains("may be somebody else's")
        };
        // The audit log retains queries. The search for Ann was saved once, and deleted once.
        let is_query =
            |remains: &Value| remains["why"] == "entries cannot be changed" && remains["count"].as_u64() <= Some(2);
        result["verified_ms"].is_u64()
            && json_items(&result["remains"]).all(|entry| belongs_to_bob(entry) || is_query(entry))
    };
    tenant_admin.send_until(0, ("GET", "/v1/erasures", Null), is_done).await?;
    for text in [ANN.marker, ANN.email, ANN.phones[0]] {
        rows_containing(world, text).first().map_or(Ok(()), |row| Err(format!("subject: {text} is left in {row}")))?;
    }
    let remaining_rows = rows_containing(world, BOB.marker);
    retained_rows.difference(&remaining_rows).next().map_or(Ok(()), |row| Err(format!("stranger: {row} is gone")))?;
    let find_leftover = || {
        let mut blobs = world.node_ids().into_iter().flat_map(|node| world.blob_names(node));
        let file = blobs.find(|name| ann_files.contains(&name.id.to_string())).map(|name| format!("the file {name}"));
        let search =
            places_containing(world, ANN_SEARCH_NAME).contains(&Place::SavedSearches).then(|| "a saved search".into());
        file.or(search).map(|leftover| format!("subject: {leftover} is left"))
    };
    await_settled(world, Instant::now() + HEAL_TIMEOUT, find_leftover).await?;
    for node in world.running_nodes() {
        let records = node.data_groups.values().flat_map(|data| all_rows(&*data.machine.read_store(), keys::DATA));
        let mut records = records.filter(|(_, row)| codec::decode(row).is_ok_and(|record: Record| record.exists()));
        if let Some((key, _)) = records
            .find(|(key, _)| tenant_admin.copied_parts.lock().contains(&(ANN.name, keys::record_key(key).into())))
        {
            return Err(format!("subject: {} has the copied part {}", node.local.name, keys::record_key(&key)));
        }
    }
    check_routes(tenant_admin).await?;
    world.fatal_error().map_or(Ok(()), Err)
}

async fn check_routes(tenant_admin: &ApiUser) -> Result<(), String> {
    let mut paths = obligations::record_paths(tenant_admin, &ANN).await?;
    paths.extend(["/v1/audit/entries?limit=1000", REQUESTS_PATH].map(str::to_owned));
    paths.extend(BUCKETS.map(|bucket| format!("buckets/{bucket}/recordings?versions=true")));
    obligations::find_path_showing(tenant_admin, &paths, ANN.marker)
        .await?
        .map_or(Ok(()), |leak| Err(format!("subject: {leak}")))?;
    obligations::find_path_showing(tenant_admin, &paths, BOB.marker)
        .await?
        .map(drop)
        .ok_or("stranger: no route shows Bob's data".into())
}
