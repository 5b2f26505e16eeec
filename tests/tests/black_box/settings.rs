//! The settings that the cluster stores, and `holdfast status`.

use crate::backups::{back_up, expect_failure, expect_success, list_files, run_as, start_with_backups};
use crate::client::Client;
use crate::fixture::{Fixture, replace_in_file};
use crate::growth::operator::{free_addresses, json_items};
use crate::harness::{TestCluster, holdfast, output_text, wait_until};
use crate::people;
use crate::restores::{restore_region, wipe_node};
use model::cluster::Cluster;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::Output;

/// Returns a rule that alerts for each event with a message.
fn marked_rule(message: &str) -> String {
    format!(
        "title: Marked\nname: marked\nlogsource: {{}}\ndetection:\n  one: {{message: {message}}}\n  condition: one\nlevel: low\n"
    )
}

pub fn append_to_file(path: &str, text: &str) {
    fs::create_dir_all(Path::new(path).parent().unwrap()).unwrap();
    fs::write(path, fs::read_to_string(path).unwrap_or_default() + text).unwrap();
}

/// Stores the files of the nodes, and writes them into the folder `git`.
pub async fn import_settings(cluster: &TestCluster, admin: &Client) {
    wait_until("all nodes can store settings", async || {
        (admin.get("/v1/settings/node-files").await.status == 200).then_some(())
    })
    .await;
    expect_success(&run_as(cluster, admin, &["settings", "import"]));
    expect_success(&run_as(cluster, admin, &["settings", "pull", &cluster.path("git")]));
}

impl Fixture {
    fn push_settings(&self, additions: &[(&str, &str)]) -> Output {
        additions.iter().for_each(|(name, text)| append_to_file(&self.cluster.path(&format!("git/{name}")), text));
        self.run(&format!("settings push {}", self.cluster.path("git")))
    }

    fn join_by_token(&mut self, name: &str) {
        let invitation: Value =
            serde_json::from_slice(&self.run(&format!("cluster add-node {name} --region eu --json")).stdout).unwrap();
        let folder = self.cluster.path(&format!("nodes/{name}"));
        expect_success(&holdfast(&["join", invitation["token"].as_str().unwrap(), "--folder", &folder]));
        self.cluster.description =
            Cluster::parse(&fs::read_to_string(format!("{folder}/cluster.toml")).unwrap()).unwrap();
        self.cluster.spawn(name, &[]);
        self.wait_for_topology_change();
    }

    async fn wait_for_status(&self, text: &str) {
        wait_until(text, async || output_text(&self.run("status")).contains(text).then_some(())).await;
    }

    /// Returns the nodes that hold the leased tasks whose names start with `prefix`.
    async fn lease_holders(&self, prefix: &str) -> Vec<String> {
        let status = self.admin.get("/v1/cluster/status").await.assert_status(200).json();
        let leases =
            json_items(&status["duties"]).iter().filter(|item| item["duty"].as_str().unwrap().starts_with(prefix));
        leases.map(|item| item["node"].as_str().unwrap().to_owned()).collect()
    }

    /// Sends events, and waits for the alert about the last. Returns all alerts of the rule `marked`.
    async fn send_events_and_wait(&self, events: &[(&str, &str)]) -> Vec<Value> {
        let lines: String = events
            .iter()
            .map(|(message, user)| format!("{}\n", json!({"message": message, "user": {"name": user}})))
            .collect();
        self.admin
            .request(reqwest::Method::POST, "/v1/events")
            .body("application/x-ndjson", lines)
            .send()
            .await
            .assert_status(202);
        let last = events.last().unwrap().1;
        wait_until(last, async || {
            let alerts = self.admin.get("/v1/alerts?rule=marked").await.json()["alerts"].take();
            alerts.to_string().contains(last).then(|| json_items(&alerts).to_vec())
        })
        .await
    }

    async fn wait_for_shards(&self, text: &str, expected: bool) {
        wait_until(text, async || {
            let status = self.admin.get("/v1/detection").await.json();
            let is_current = json_items(&status["shards"]).iter().all(|item| item["report"]["has_same_rules"] == true);
            (is_current && status["shards"].to_string().contains(text) == expected).then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn status_reports_differing_node_settings_until_they_are_imported() {
    let mut fixture = Fixture::new(start_with_backups("eu", "1").await, &["eu"]).await;
    fixture.join_by_token("eu-2");
    fixture.wait_for_status("backup differs between eu-1 and eu-2").await;
    fixture.wait_for_status("eu-2 cannot run these tasks, and leaves them to others: backup").await;
    expect_success(&fixture.run("cluster drain eu-1 --yes --no-wait"));
    wait_until("detection moves", async || (fixture.lease_holders("detect/").await == ["eu-2"; 2]).then_some(())).await;
    back_up(&fixture.cluster, &fixture.admin);
    assert!(fixture.lease_holders("backup").await.iter().all(|node| node == "eu-1"));

    expect_failure(&fixture.run("settings import"), "differ in backup");
    expect_success(&fixture.run("settings import --from eu-1"));
    fixture.wait_for_topology_change();
    assert!(fixture.lease_holders("backup").await.iter().all(|node| node == "eu-2"));
    back_up(&fixture.cluster, &fixture.admin);
    expect_success(&holdfast(&["backups", "list", "--config", &fixture.cluster.config_path("eu-2")]));
    assert!(
        expect_success(&holdfast(&["check-config", "--config", &fixture.cluster.config_path("eu-1")]))
            .contains("backup is ignored")
    );

    assert!(expect_success(&fixture.run("cluster nodes")).contains("drained"));
    assert!(expect_success(&fixture.run("cluster nodes --json")).contains("\"draining\""));
    for (path, status) in [("/readyz", 503), ("/serving", 200)] {
        assert_eq!(fixture.cluster.http_get("eu-1", path).await.unwrap().0, status, "{path} of a drained node");
    }
    expect_success(&fixture.run("cluster healing off --yes"));
    fixture.wait_for_status("healing is off").await;
    fixture.wait_for_status("these safeguards are off: baseline, budgets, grants, retention").await;
}

#[tokio::test]
async fn invalid_pipeline_settings_are_rejected_on_push() {
    let mut fixture = Fixture::new(TestCluster::start("eu,us", "1").await, &["eu"]).await;
    import_settings(&fixture.cluster, &fixture.admin).await;
    let address = free_addresses().api;
    let pipeline_file = fixture.cluster.path("git/eu.toml");
    let source = format!("[sources.web]\ntype = 'http'\naddress = '{address}'\ntoken = 'root.key'\n");
    let additions = [("settings.toml", "[regions.eu.detection]\npipeline = 'eu.toml'\n"), ("eu.toml", &source)];
    expect_failure(&fixture.push_settings(&additions), "may not read");
    replace_in_file(&pipeline_file, "root.key", "secrets/../root.key");
    expect_failure(&fixture.push_settings(&[]), "may not read");
    replace_in_file(&pipeline_file, "../root.key", "token");
    expect_failure(&fixture.push_settings(&[]), "(on eu-1)");
    let secret = "0123456789abcdef".repeat(4);
    append_to_file(&fixture.cluster.path("nodes/eu-1/secrets/token"), &secret);
    replace_in_file(&fixture.cluster.path("git/settings.toml"), "\"info\"", "\"debug\"");
    expect_success(&fixture.push_settings(&[]));
    std::net::TcpStream::connect(address.to_string()).unwrap();
    wait_until("us logs more", async || {
        fs::read_to_string(fixture.cluster.log_path("us-1")).unwrap().contains("DEBUG").then_some(())
    })
    .await;
    expect_success(&fixture.run("settings rollback"));
    std::net::TcpStream::connect(address.to_string()).unwrap_err();

    replace_in_file(&fixture.cluster.path("git/settings.toml"), "\"debug\"", "\"info\"");
    expect_failure(&fixture.push_settings(&[]), "would undo later changes");
    expect_success(&fixture.run(&format!("settings push {} --force", fixture.cluster.path("git"))));
    fixture.join_by_token("eu-2");
    fixture.wait_for_status("eu-2/secrets/token").await;
    assert_eq!(fixture.run("status").status.code(), Some(2));
    append_to_file(&fixture.cluster.path("nodes/eu-2/secrets/token"), &secret);
    // Both nodes are on one machine.
    fixture.wait_for_status("in use").await;
    let node_pipeline = format!("[sources.web]\ntype = 'http'\naddress = '{}'\n", free_addresses().api);
    expect_success(&fixture.push_settings(&[
        ("settings.toml", "[nodes.eu-2.detection]\npipeline = 'own.toml'\n"),
        ("own.toml", &node_pipeline),
    ]));
    fixture.wait_for_status("all nodes run version 5").await;

    fixture.cluster.kill("us-1");
    let report: Value = serde_json::from_slice(&fixture.run("status --json").stdout).unwrap();
    let us_findings: Vec<_> =
        json_items(&report["findings"]).iter().filter(|item| item["places"].to_string().contains("us")).collect();
    assert!(us_findings.len() == 10 && us_findings.iter().all(|item| item["level"] == "unknown"), "{report:#}");
    assert_eq!(report["level"], "critical");
    fixture.cluster.kill("eu-1");
    assert_eq!(fixture.run("status").status.code(), Some(3));
}

/// Starts a node with stored settings, on which a changed rule may raise three alerts.
async fn start_with_strict_rollout() -> Fixture {
    let with_rule = |cluster: &TestCluster| {
        append_to_file(&cluster.path("nodes/eu-1/own/pack/marked.yml"), &marked_rule("old"));
        append_to_file(&cluster.path("nodes/eu-1/own/packs.toml"), "[[pack]]\nname = 'own'\nfolders = ['pack']\n");
        append_to_file(&cluster.config_path("eu-1"), "\n[detection]\nrules = 'own'\nrollout = { alerts_free = 3 }\n");
    };
    let fixture =
        Fixture::new(TestCluster::start_configured(&["--regions", "eu", "--nodes", "1"], with_rule).await, &["eu"])
            .await;
    import_settings(&fixture.cluster, &fixture.admin).await;
    fixture.wait_for_shards("steady", true).await;
    fixture
}

#[tokio::test]
async fn rule_raising_too_many_alerts_is_rolled_back_despite_crash() {
    let mut fixture = start_with_strict_rollout().await;
    fs::write(fixture.cluster.path("git/rules/pack/marked.yml"), marked_rule("new")).unwrap();
    expect_success(&fixture.push_settings(&[]));
    fixture.wait_for_shards("\"phase\":\"shadow\"", true).await;
    expect_success(&fixture.run("rules promote marked --reason ours"));
    fixture.wait_for_shards("\"phase\":\"watched\"", true).await;
    fixture.send_events_and_wait(&[("new", "user-a")]).await;
    fixture.cluster.kill("eu-1");
    fixture.cluster.restart("eu-1").await;
    let users = Vec::from_iter((0..50).map(|number| format!("noisy-{number}")));
    fixture.send_events_and_wait(&Vec::from_iter(users.iter().map(|user| ("new", user.as_str())))).await;
    fixture.wait_for_shards("would have raised", true).await;
    fixture.send_events_and_wait(&[("old", "user-b")]).await;
}

#[tokio::test]
async fn shadow_and_rejected_rules_raise_no_alerts_after_crash() {
    let mut fixture = start_with_strict_rollout().await;
    let file = fixture.cluster.path("git/rules/pack/marked.yml");
    replace_in_file(&file, "condition: one", "condition: two");
    expect_failure(&fixture.push_settings(&[]), "marked.yml:");
    fs::write(&file, marked_rule("new")).unwrap();
    expect_success(&fixture.push_settings(&[]));
    fixture.wait_for_shards("\"phase\":\"shadow\"", true).await;
    fixture.cluster.kill("eu-1");
    fixture.cluster.restart("eu-1").await;
    assert_eq!(fixture.send_events_and_wait(&[("new", "user-a"), ("old", "user-b")]).await.len(), 1);

    let users: Vec<String> = (0..50).map(|number| format!("noisy-{number}")).collect();
    let flood: Vec<_> = users.iter().map(|user| ("new", user.as_str())).chain([("old", "user-c")]).collect();
    fixture.send_events_and_wait(&flood).await;
    fixture.wait_for_status("new rules have failed their trial").await;
    fixture.cluster.kill("eu-1");
    fixture.cluster.restart("eu-1").await;
    let alerts = fixture.send_events_and_wait(&[("new", "user-d"), ("old", "user-e")]).await;
    assert_eq!(alerts.len(), 3);
    fixture.wait_for_shards("would have raised", true).await;
    expect_success(&fixture.run("settings rollback"));
    fixture.wait_for_shards("would have raised", false).await;

    let analyst = people::create_user(&fixture.admin, "sam", "platform", json!([{"role": "soc"}])).await;
    let id = alerts[0]["id"].as_str().unwrap();
    expect_success(&run_as(
        &fixture.cluster,
        &analyst,
        &["alerts", "exception", id, "--entity", "user:user-f", "--reason", "ours", "--save"],
    ));
    fixture.wait_for_shards("\"phase\":\"shadow\"", true).await;
    expect_success(&run_as(&fixture.cluster, &analyst, &["rules", "promote", "marked", "--reason", "ours"]));
    fixture.wait_for_shards("\"phase\":\"shadow\"", false).await;
    assert_eq!(fixture.send_events_and_wait(&[("old", "user-f"), ("old", "user-g")]).await.len(), 4);
    analyst
        .request(reqwest::Method::PATCH, "/v1/settings")
        .json(&json!({"files": {"settings.toml": ""}}))
        .send()
        .await
        .assert_status(403);
    let forced = fixture.run(&format!("settings push {} --force", fixture.cluster.path("git")));
    assert!(expect_success(&forced).contains("unless you give --delete: rules/pack/exception-"));
}

/// Starts a node with a pack for all tenants, which has the rule `marked`.
async fn start_with_shared_pack() -> Fixture {
    let with_rule = |cluster: &TestCluster| {
        append_to_file(&cluster.path("nodes/eu-1/own/pack/marked.yml"), &marked_rule("old"));
        append_to_file(
            &cluster.path("nodes/eu-1/own/packs.toml"),
            "[[pack]]\nname = 'own'\nfolders = ['pack']\ntenants = ['*']\n",
        );
        append_to_file(&cluster.config_path("eu-1"), "\n[detection]\nrules = 'own'\n");
    };
    Fixture::new(TestCluster::start_configured(&["--regions", "eu", "--nodes", "1"], with_rule).await, &["eu"]).await
}

/// Waits until the audit log of `owner` says that a tenant has lost the rule `marked`.
async fn wait_for_disable_entry(fixture: &Fixture, owner: &str, tenant: &str) {
    wait_until("the entry is written", async || {
        let log = fixture.admin.get(&format!("/v1/audit/entries?tenant={owner}&action=rule.disable")).await.text;
        log.contains(&format!("tenants/{tenant}/rules/marked")).then_some(())
    })
    .await;
}

#[tokio::test]
async fn disabling_rule_for_tenant_is_audited() {
    let fixture = start_with_shared_pack().await;
    import_settings(&fixture.cluster, &fixture.admin).await;
    fixture.wait_for_shards("steady", true).await;
    expect_success(
        &fixture.push_settings(&[("rules/packs.toml", "[[tenant]]\nname = 'acme'\ndisable = ['marked']\n")]),
    );
    wait_for_disable_entry(&fixture, "acme", "acme").await;
}

#[tokio::test]
async fn restricting_rule_pack_to_fewer_tenants_is_audited() {
    let fixture = start_with_shared_pack().await;
    import_settings(&fixture.cluster, &fixture.admin).await;
    fixture.wait_for_shards("steady", true).await;
    replace_in_file(&fixture.cluster.path("git/rules/packs.toml"), "'*'", "'bolt'");
    expect_success(&fixture.push_settings(&[]));
    wait_for_disable_entry(&fixture, "platform", "*").await;
}

#[tokio::test]
async fn rule_pack_removal_while_node_is_down_is_audited() {
    let mut fixture = start_with_shared_pack().await;
    fixture.wait_for_shards("steady", true).await;
    fixture.cluster.kill("eu-1");
    replace_in_file(&fixture.cluster.path("nodes/eu-1/own/packs.toml"), "['*']", "['bolt']\n[[tenant]]\nname = 'acme'");
    fixture.cluster.restart("eu-1").await;
    wait_for_disable_entry(&fixture, "acme", "acme").await;
}

#[tokio::test]
async fn backup_destination_can_be_changed_at_runtime() {
    let mut fixture = Fixture::new(start_with_backups("eu", "1").await, &["eu"]).await;
    import_settings(&fixture.cluster, &fixture.admin).await;
    back_up(&fixture.cluster, &fixture.admin);
    let vault = fixture.cluster.path("vault");
    replace_in_file(&fixture.cluster.path("git/settings.toml"), "/backups", "/vault");
    expect_failure(&fixture.push_settings(&[]), "backup.to");
    fs::create_dir(&vault).unwrap();
    expect_success(&fixture.push_settings(&[]));
    back_up(&fixture.cluster, &fixture.admin);
    let before = crate::backups::timestamp_now().await;
    let old = list_files(Path::new(&fixture.cluster.path("backups")));
    expect_success(&fixture.push_settings(&[("rules/marked.yml", &marked_rule("late"))]));
    back_up(&fixture.cluster, &fixture.admin);

    wipe_node(&mut fixture.cluster, "eu-1");
    expect_failure(&restore_region(&fixture.cluster, "eu-1", &[]), &format!("went on at {vault}"));
    expect_success(&restore_region(&fixture.cluster, "eu-1", &["--location", &vault, "--at", &before]));
    fixture.cluster.restart("eu-1").await;
    let credentials = &fixture.cluster.first_admin;
    let mut codes = people::TotpCodes::new(&fixture.cluster.first_admin.totp);
    codes.next().await;
    fixture.admin = people::login(
        &fixture.cluster.client("eu-1"),
        &credentials.login,
        &credentials.password,
        Some(codes.next().await),
    )
    .await;
    fixture.admin.get("/v1/detection/rules/marked").await.assert_status(200);
    back_up(&fixture.cluster, &fixture.admin);
    assert_eq!(list_files(Path::new(&fixture.cluster.path("backups"))), old, "the destination in node.toml is ignored");

    fs::rename(&vault, fixture.cluster.path("unmounted")).unwrap();
    expect_failure(&fixture.run("status"), "CRITICAL backups");
    assert!(
        output_text(&fixture.push_settings(&[("rules/note.md", "a change that needs no backups")]))
            .contains("version 4 is stored")
    );
}

#[tokio::test]
async fn restore_does_not_duplicate_alerts_of_changed_rule() {
    let mut fixture = Fixture::new(start_with_backups("eu", "1").await, &["eu"]).await;
    import_settings(&fixture.cluster, &fixture.admin).await;
    fixture.wait_for_shards("steady", true).await;
    for (messages, user) in [("old", "user-a"), ("[old, new]", "user-b")] {
        let _ = fs::remove_file(fixture.cluster.path("git/rules/marked.yml"));
        expect_success(&fixture.push_settings(&[("rules/marked.yml", &marked_rule(messages))]));
        fixture.wait_for_shards("\"phase\":\"shadow\"", true).await;
        expect_success(&fixture.run("rules promote marked --reason ours"));
        fixture.wait_for_shards("\"phase\":\"shadow\"", false).await;
        fixture.send_events_and_wait(&[("old", user)]).await;
    }
    back_up(&fixture.cluster, &fixture.admin);

    wipe_node(&mut fixture.cluster, "eu-1");
    expect_success(&restore_region(&fixture.cluster, "eu-1", &[]));
    fixture.cluster.restart("eu-1").await;
    let credentials = &fixture.cluster.first_admin;
    let mut codes = people::TotpCodes::new(&fixture.cluster.first_admin.totp);
    codes.next().await;
    fixture.admin = people::login(
        &fixture.cluster.client("eu-1"),
        &credentials.login,
        &credentials.password,
        Some(codes.next().await),
    )
    .await;
    let alerts = fixture.send_events_and_wait(&[("old", "user-a"), ("new", "user-c")]).await;
    assert_eq!(alerts.len(), 4, "one for each event: {alerts:#?}");
}

#[tokio::test]
async fn joining_node_inherits_archive_retention() {
    let extend_retention = |cluster: &TestCluster| {
        append_to_file(&cluster.config_path("eu-1"), "\n[archive]\nretention_days = [900, 900, 900, 900]\n")
    };
    let mut fixture = Fixture::new(
        TestCluster::start_configured(&["--regions", "eu", "--nodes", "1"], extend_retention).await,
        &["eu"],
    )
    .await;
    fixture.join_by_token("eu-2");
    assert!(
        fs::read_to_string(fixture.cluster.config_path("eu-2"))
            .unwrap()
            .contains("retention_days = [900, 900, 900, 900]")
    );
}
