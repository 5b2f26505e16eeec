//! A cluster changes under load, by the commands of `docs/operate/topology.md`: one node becomes
//! three and then five, two regions join, the tenants move, and the first region is removed.

mod checks;
mod flood;
mod full_disk;
mod healing;
mod load;
pub mod operator;
mod slow;

use crate::backups::{IDENTITY, RECIPIENT};
use crate::bed::{Bed, said, until};
use crate::people::{self, Tenant};
use load::{Load, TENANT};
use model::cluster::Cluster;
use operator::{Operator, items, run};
use serde_json::json;
use std::fs;

const FIRST_REGION: [&str; 5] = ["eu-1", "eu-2", "eu-3", "eu-4", "eu-5"];
/// The exit status of a node that was removed.
const REMOVED: i32 = 78;

/// Two clusters of this size under load leave a node of a small machine without the CPU for seconds.
static LARGE_CLUSTER: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

fn configure(bed: &Bed) {
    fs::create_dir(bed.path("backups")).unwrap();
    fs::write(bed.path("backup.key"), IDENTITY).unwrap();
    let to = bed.path("backups");
    let sections = format!("\n[backup]\nto = {to:?}\nrecipients = [{RECIPIENT:?}]\n\n[stop]\nnotice_ms = 0\n");
    for path in bed.cluster.nodes().map(|(_, node)| bed.config(&node.name)) {
        fs::write(&path, fs::read_to_string(&path).unwrap() + &sections).unwrap();
    }
}

// Invariant (durability): No request fails and no acknowledged write is lost while nodes and regions come and go.
#[tokio::test(flavor = "multi_thread")]
async fn one_node_grows_into_three_regions_and_the_first_one_is_removed() {
    let _alone = LARGE_CLUSTER.lock().await;
    // Every node holds the home group, and a rebalance moves replicas only if there are two more.
    let arguments = ["--regions", "eu", "--nodes", "1", "--groups", "3"];
    let bed = Bed::start_changed(&arguments, configure).await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    walk(bed, &admin.token.unwrap()).await;
}

/// Changes a cluster whose region `eu` has one node, and whose backups `backup.key` opens. The regions `us` and `ap`
/// remain. `admin` is the session of the first administrator.
pub async fn walk(bed: Bed, admin: &str) -> Bed {
    let first = bed.client("eu-1");
    let tenant = Tenant::create(&first.with(admin), TENANT).await;
    let load = Load::start(first.base(), &bed.path("ca.pem"), &tenant).await;
    let mut operator = Operator::new(bed, admin, load);

    // The steps expect no changes but their own.
    operator.done("cluster healing off --yes").await;
    operator.step("one node becomes three", three_nodes).await;
    operator.check("a plan that loses a copy is refused", checks::refused_plans).await;
    operator.check("the session key is rotated", checks::rotate_session_key).await;
    operator.step("three nodes become five", five_nodes).await;
    operator.step("a rebalance goes on after a crash", rebalance).await;
    // With the two groups of the released data, a rebalance leaves the tenants in the home group, which all nodes hold.
    if operator.bed.cluster.groups > 2 {
        operator.check("a node without the tenant's group responds", checks::node_without_the_group).await;
    }
    operator.check("the first region is backed up", checks::backup).await;
    operator.step("a node changes its addresses", new_addresses).await;
    operator.step("two regions join", more_regions).await;
    operator.step("the tenants move", move_tenants).await;
    operator.step("the first region is removed", remove_region).await;
    operator.check("the authority is rotated", checks::rotate_authority).await;
    operator.check("the removed nodes have destroyed their keys", removed_nodes).await;
    operator.check("the second region is backed up", checks::backup).await;
    operator.check("the audit log has the changes", checks::audited_changes).await;
    operator.check("both rotations end", checks::rotations_end).await;
    operator.check("both regions have every acknowledged write", checks::nothing_is_lost).await;
    operator.finish()
}

async fn three_nodes(operator: &mut Operator) {
    let token = operator.add_node("eu-2", "--region eu").await;
    operator.wait().await;
    operator.fetch_authorities().await;

    let mut invented = token.clone();
    invented.replace_range(.."hf1-00000000".len(), "hf1-00000000");
    for (token, refusal) in [(&token, "was used already"), (&invented, "is not of this cluster")] {
        let output = run(&["join", token, "--folder", &operator.bed.path("refused")]).await;
        assert!(!output.status.success() && said(&output).contains(refusal), "{refusal}: {}", said(&output));
    }

    operator.add_node("eu-3", "--region eu").await;
    operator.wait().await;
    let groups = usize::from(operator.bed.cluster.groups);
    let nodes = operator.nodes("eu").await;
    let is_complete = |node: &serde_json::Value| node["state"] == "active" && items(&node["holds"]).len() == groups;
    assert!(nodes.len() == 3 && nodes.iter().all(is_complete), "{nodes:#?}");
}

async fn five_nodes(operator: &mut Operator) {
    operator.add_node("eu-4", "--region eu --rack r1").await;
    operator.add_node("eu-5", "--region eu --rack r2").await;
    operator.wait().await;
}

async fn rebalance(operator: &mut Operator) {
    // A rebalance moves every tenant out of the home group, so this one has a partition to move.
    let home = operator.bed.cluster.home_group().get();
    operator.done(&format!("cluster move-partition {TENANT} --group {home} --yes")).await;
    let begun = operator.json("cluster rebalance --yes --no-wait").await;
    let id = begun["running"]["id"].as_u64().unwrap_or_else(|| panic!("no change is running: {begun:#}"));

    // This is the only node that the clients were told of.
    operator.bed.kill("eu-1");
    operator.load.goes_on().await;
    operator.bed.restart("eu-1").await;
    operator.wait().await;

    let topology = operator.json("cluster nodes").await;
    let has_ended = items(&topology["finished"]).iter().any(|one| one["id"] == id && one["cancelled"] == false);
    assert!(has_ended, "{topology:#}");
    until("each group has three copies, and the home group five", async || {
        let nodes = operator.nodes("eu").await;
        let copies = |group: u16| nodes.iter().filter(|node| items(&node["holds"]).contains(&json!(group))).count();
        (0..operator.bed.cluster.groups).all(|group| copies(group) == if group == home { 5 } else { 3 }).then_some(())
    })
    .await;
}

async fn new_addresses(operator: &mut Operator) {
    let status = operator.bed.stop("eu-2").await;
    assert!(status.success(), "{status}");
    let path = operator.bed.path("nodes/eu-2/cluster.toml");
    let free = operator::free_addresses();
    let mut own = Cluster::parse(&fs::read_to_string(&path).unwrap()).unwrap();
    for cluster in [&mut own, &mut operator.bed.cluster] {
        let node = cluster.regions[0].nodes.iter_mut().find(|node| node.name == "eu-2").unwrap();
        node.link = free.link.clone();
        node.api = free.api.clone();
        node.metrics = free.metrics.clone();
    }
    fs::write(&path, own.to_toml()).unwrap();
    operator.bed.restart("eu-2").await;
    let link = free.link.to_string();
    let api = free.api.to_string();
    until("the cluster reaches eu-2 at its new addresses", async || {
        let node = operator.nodes("eu").await.into_iter().find(|node| node["name"] == "eu-2")?;
        (node["link"] == *link && node["api"] == *api && node["reachable"] == true).then_some(())
    })
    .await;
    operator.client("eu-2").get("/v1/me").await.is(200);
}

async fn more_regions(operator: &mut Operator) {
    for region in ["us", "ap"] {
        if operator.bed.cluster.region_by_name(region).is_none() {
            operator.add_node(&format!("{region}-1"), &format!("--region {region}")).await;
            operator.wait().await;
        }
    }
    let topology = operator.json("cluster nodes").await;
    let states: Vec<_> = items(&topology["regions"]).iter().map(|region| region["state"].as_str()).collect();
    assert_eq!(states, [Some("serving"); 3], "{topology:#}");
}

async fn move_tenants(operator: &mut Operator) {
    operator.refused("cluster remove-region eu --yes", "these tenants have region eu").await;
    let tenants = operator.json("tenants list").await;
    for tenant in items(&tenants["tenants"]) {
        let name = tenant["name"].as_str().unwrap();
        if name != "platform" && items(&tenant["allowed_regions"]).contains(&json!("eu")) {
            operator.done(&format!("tenants move {name} --regions us,ap --yes")).await;
        }
    }
}

async fn remove_region(operator: &mut Operator) {
    // The command outlives the node that it was sent to.
    operator.done("cluster remove-region eu --yes").await;
    operator.via = "us-1";
    for name in FIRST_REGION {
        let status = until(&format!("{name} ends"), async || operator.bed.ended(name)).await;
        assert!(status.success(), "{name}: {status}");
    }
    operator.done("cluster wait --timeout 30").await;
}

async fn removed_nodes(operator: &mut Operator) {
    let topology = operator.json("cluster nodes").await;
    assert_eq!(items(&topology["regions"]).len(), 2, "{topology:#}");
    for name in FIRST_REGION {
        let record = items(&topology["removed_nodes"]).iter().find(|node| node["name"] == name);
        let is_destroyed = record.is_some_and(|node| node["destroyed_ms"].is_u64() && node["keys"][0].is_string());
        assert!(is_destroyed, "{name}: {record:?}");

        let again = run(&["start", "--config", &operator.bed.config(name)]).await;
        assert!(again.status.code() == Some(REMOVED) && said(&again).contains("was removed"), "{}", said(&again));
        let left = fs::read_dir(operator.bed.path(&format!("nodes/{name}/data"))).unwrap();
        assert_eq!(left.map(|file| file.unwrap().file_name()).collect::<Vec<_>>(), ["removed"], "{name}");
    }
    operator.refused("cluster add-node eu-1 --region us", "stays with what was removed").await;
}
