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
use crate::harness::{TestCluster, output_text, wait_until};
use crate::people::{self, TestTenant};
use load::{Load, TENANT};
use model::cluster::Cluster;
use operator::{Operator, json_items, run_command};
use serde_json::json;
use std::fs;

const FIRST_REGION: [&str; 5] = ["eu-1", "eu-2", "eu-3", "eu-4", "eu-5"];
/// The exit status of a node that was removed.
const REMOVED_EXIT_CODE: i32 = 78;

/// Two clusters of this size under load leave a node of a small machine without the CPU for seconds.
static LARGE_CLUSTER: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

fn configure_nodes(cluster: &TestCluster) {
    fs::create_dir(cluster.path("backups")).unwrap();
    fs::write(cluster.path("backup.key"), IDENTITY).unwrap();
    let backup_folder = cluster.path("backups");
    let sections =
        format!("\n[backup]\nto = {backup_folder:?}\nrecipients = [{RECIPIENT:?}]\n\n[stop]\nnotice_ms = 0\n");
    for path in cluster.description.nodes().map(|(_, node)| cluster.config_path(&node.name)) {
        fs::write(&path, fs::read_to_string(&path).unwrap() + &sections).unwrap();
    }
}

// Invariant (durability): No request fails and no acknowledged write is lost while nodes and regions come and go.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_grows_and_shrinks_under_load_without_loss() {
    let _exclusive = LARGE_CLUSTER.lock().await;
    // Every node holds the home group, and a rebalance moves replicas only if there are two more.
    let arguments = ["--regions", "eu", "--nodes", "1", "--groups", "3"];
    let cluster = TestCluster::start_configured(&arguments, configure_nodes).await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    run_topology_changes(cluster, &admin.token.unwrap()).await;
}

/// Changes a cluster whose region `eu` has one node, and whose backups `backup.key` opens. The regions `us` and `ap`
/// remain. `admin_token` is the session of the first administrator.
pub async fn run_topology_changes(cluster: TestCluster, admin_token: &str) -> TestCluster {
    let client = cluster.client("eu-1");
    let tenant = TestTenant::create(&client.with_token(admin_token), TENANT).await;
    let load = Load::start(client.base_url(), &cluster.path("ca.pem"), &tenant).await;
    let mut operator = Operator::new(cluster, admin_token, load);

    // The steps expect no changes but their own.
    operator.run_ok("cluster healing off --yes").await;
    operator.step("one node becomes three", grow_to_three_nodes).await;
    operator.check("a plan that loses a copy is refused", checks::unsafe_plans_are_refused).await;
    operator.check("the session key is rotated", checks::rotate_session_key).await;
    operator.step("three nodes become five", grow_to_five_nodes).await;
    operator.step("a rebalance goes on after a crash", rebalance).await;
    // With the two groups of the released data, a rebalance leaves the tenants in the home group, which all nodes hold.
    if operator.cluster.description.groups > 2 {
        operator.check("a node without the tenant's group responds", checks::non_holder_serves_tenant).await;
    }
    operator.check("the first region is backed up", checks::back_up_and_verify).await;
    operator.step("a node changes its addresses", change_addresses).await;
    operator.step("two regions join", add_regions).await;
    operator.step("the tenants move", move_tenants).await;
    operator.step("the first region is removed", remove_region).await;
    operator.check("the authority is rotated", checks::rotate_authority).await;
    operator.check("the removed nodes have destroyed their keys", check_removed_nodes).await;
    operator.check("the second region is backed up", checks::back_up_and_verify).await;
    operator.check("the audit log has the changes", checks::changes_are_audited).await;
    operator.check("both rotations end", checks::rotations_finish).await;
    operator.check("both regions have every acknowledged write", checks::verify_acknowledged_writes).await;
    operator.finish()
}

async fn grow_to_three_nodes(operator: &mut Operator) {
    let token = operator.add_node("eu-2", "--region eu").await;
    operator.wait_until_idle().await;
    operator.fetch_authorities().await;

    let mut forged = token.clone();
    forged.replace_range(.."hf1-00000000".len(), "hf1-00000000");
    for (token, refusal) in [(&token, "was used already"), (&forged, "is not of this cluster")] {
        let output = run_command(&["join", token, "--folder", &operator.cluster.path("refused")]).await;
        assert!(
            !output.status.success() && output_text(&output).contains(refusal),
            "{refusal}: {}",
            output_text(&output)
        );
    }

    operator.add_node("eu-3", "--region eu").await;
    operator.wait_until_idle().await;
    let groups = usize::from(operator.cluster.description.groups);
    let nodes = operator.nodes("eu").await;
    let is_complete =
        |node: &serde_json::Value| node["state"] == "active" && json_items(&node["holds"]).len() == groups;
    assert!(nodes.len() == 3 && nodes.iter().all(is_complete), "{nodes:#?}");
}

async fn grow_to_five_nodes(operator: &mut Operator) {
    operator.add_node("eu-4", "--region eu --rack r1").await;
    operator.add_node("eu-5", "--region eu --rack r2").await;
    operator.wait_until_idle().await;
}

async fn rebalance(operator: &mut Operator) {
    // A rebalance moves every tenant out of the home group, so this one has a partition to move.
    let home = operator.cluster.description.home_group().get();
    operator.run_ok(&format!("cluster move-partition {TENANT} --group {home} --yes")).await;
    let started = operator.run_json("cluster rebalance --yes --no-wait").await;
    let id = started["running"]["id"].as_u64().unwrap_or_else(|| panic!("no change is running: {started:#}"));

    // This is the only node that the clients were told of.
    operator.cluster.kill("eu-1");
    operator.load.wait_for_progress().await;
    operator.cluster.restart("eu-1").await;
    operator.wait_until_idle().await;

    let topology = operator.run_json("cluster nodes").await;
    let has_ended =
        json_items(&topology["finished"]).iter().any(|change| change["id"] == id && change["cancelled"] == false);
    assert!(has_ended, "{topology:#}");
    wait_until("each group has three copies, and the home group five", async || {
        let nodes = operator.nodes("eu").await;
        let copies =
            |group: u16| nodes.iter().filter(|node| json_items(&node["holds"]).contains(&json!(group))).count();
        (0..operator.cluster.description.groups)
            .all(|group| copies(group) == if group == home { 5 } else { 3 })
            .then_some(())
    })
    .await;
}

async fn change_addresses(operator: &mut Operator) {
    let status = operator.cluster.stop("eu-2").await;
    assert!(status.success(), "{status}");
    let path = operator.cluster.path("nodes/eu-2/cluster.toml");
    let addresses = operator::free_addresses();
    let mut node_description = Cluster::parse(&fs::read_to_string(&path).unwrap()).unwrap();
    for description in [&mut node_description, &mut operator.cluster.description] {
        let node = description.regions[0].nodes.iter_mut().find(|node| node.name == "eu-2").unwrap();
        node.link = addresses.link.clone();
        node.api = addresses.api.clone();
        node.metrics = addresses.metrics.clone();
    }
    fs::write(&path, node_description.to_toml()).unwrap();
    operator.cluster.restart("eu-2").await;
    let link = addresses.link.to_string();
    let api = addresses.api.to_string();
    wait_until("the cluster reaches eu-2 at its new addresses", async || {
        let node = operator.nodes("eu").await.into_iter().find(|node| node["name"] == "eu-2")?;
        (node["link"] == *link && node["api"] == *api && node["reachable"] == true).then_some(())
    })
    .await;
    operator.client("eu-2").get("/v1/me").await.assert_status(200);
}

async fn add_regions(operator: &mut Operator) {
    for region in ["us", "ap"] {
        if operator.cluster.description.region_by_name(region).is_none() {
            operator.add_node(&format!("{region}-1"), &format!("--region {region}")).await;
            operator.wait_until_idle().await;
        }
    }
    let topology = operator.run_json("cluster nodes").await;
    let states: Vec<_> = json_items(&topology["regions"]).iter().map(|region| region["state"].as_str()).collect();
    assert_eq!(states, [Some("serving"); 3], "{topology:#}");
}

async fn move_tenants(operator: &mut Operator) {
    operator.run_refused("cluster remove-region eu --yes", "these tenants have region eu").await;
    let tenants = operator.run_json("tenants list").await;
    for tenant in json_items(&tenants["tenants"]) {
        let name = tenant["name"].as_str().unwrap();
        if name != "platform" && json_items(&tenant["allowed_regions"]).contains(&json!("eu")) {
            operator.run_ok(&format!("tenants move {name} --regions us,ap --yes")).await;
        }
    }
}

async fn remove_region(operator: &mut Operator) {
    // The command outlives the node that it was sent to.
    operator.run_ok("cluster remove-region eu --yes").await;
    operator.target_node = "us-1";
    for name in FIRST_REGION {
        let status = wait_until(&format!("{name} ends"), async || operator.cluster.exit_status(name)).await;
        assert!(status.success(), "{name}: {status}");
    }
    operator.run_ok("cluster wait --timeout 30").await;
}

async fn check_removed_nodes(operator: &mut Operator) {
    let topology = operator.run_json("cluster nodes").await;
    assert_eq!(json_items(&topology["regions"]).len(), 2, "{topology:#}");
    for name in FIRST_REGION {
        let record = json_items(&topology["removed_nodes"]).iter().find(|node| node["name"] == name);
        let is_destroyed = record.is_some_and(|node| node["destroyed_ms"].is_u64() && node["keys"][0].is_string());
        assert!(is_destroyed, "{name}: {record:?}");

        let restart = run_command(&["start", "--config", &operator.cluster.config_path(name)]).await;
        assert!(
            restart.status.code() == Some(REMOVED_EXIT_CODE) && output_text(&restart).contains("was removed"),
            "{}",
            output_text(&restart)
        );
        let remaining = fs::read_dir(operator.cluster.path(&format!("nodes/{name}/data"))).unwrap();
        assert_eq!(remaining.map(|file| file.unwrap().file_name()).collect::<Vec<_>>(), ["removed"], "{name}");
    }
    operator.run_refused("cluster add-node eu-1 --region us", "stays with what was removed").await;
}
