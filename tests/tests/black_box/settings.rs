//! The settings that the cluster stores, and `holdfast status`.

use crate::backups::{back_up, backed_up, done, fails, files, run};
use crate::bed::{Bed, holdfast, said, until};
use crate::client::Client;
use crate::growth::operator::{free_addresses, items};
use crate::people;
use crate::restores::{destroy, restore};
use crate::site::{Site, edit};
use model::cluster::Cluster;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::Output;

/// Returns a rule that alerts for each event with a message.
fn rule(message: &str) -> String {
    format!(
        "title: Marked\nname: marked\nlogsource: {{}}\ndetection:\n  one: {{message: {message}}}\n  condition: one\nlevel: low\n"
    )
}

pub fn append(path: &str, text: &str) {
    fs::create_dir_all(Path::new(path).parent().unwrap()).unwrap();
    fs::write(path, fs::read_to_string(path).unwrap_or_default() + text).unwrap();
}

/// Stores the files of the nodes, and writes them into the folder `git`.
pub async fn import(bed: &Bed, admin: &Client) {
    until("all nodes can store settings", async || {
        (admin.get("/v1/settings/node-files").await.status == 200).then_some(())
    })
    .await;
    done(&run(bed, admin, &["settings", "import"]));
    done(&run(bed, admin, &["settings", "pull", &bed.path("git")]));
}

impl Site {
    fn push(&self, more: &[(&str, &str)]) -> Output {
        more.iter().for_each(|(name, text)| append(&self.bed.path(&format!("git/{name}")), text));
        self.run(&format!("settings push {}", self.bed.path("git")))
    }

    fn join_by_token(&mut self, name: &str) {
        let invitation: Value =
            serde_json::from_slice(&self.run(&format!("cluster add-node {name} --region eu --json")).stdout).unwrap();
        let folder = self.bed.path(&format!("nodes/{name}"));
        done(&holdfast(&["join", invitation["token"].as_str().unwrap(), "--folder", &folder]));
        self.bed.cluster = Cluster::parse(&fs::read_to_string(format!("{folder}/cluster.toml")).unwrap()).unwrap();
        self.bed.spawn(name, &[]);
        self.finish();
    }

    async fn reports(&self, text: &str) {
        until(text, async || said(&self.run("status")).contains(text).then_some(())).await;
    }

    /// Returns the nodes that hold the leased tasks whose names start with `prefix`.
    async fn holders(&self, start: &str) -> Vec<String> {
        let status = self.admin.get("/v1/cluster/status").await.is(200).json();
        let own = items(&status["duties"]).iter().filter(|one| one["duty"].as_str().unwrap().starts_with(start));
        own.map(|one| one["node"].as_str().unwrap().to_owned()).collect()
    }

    /// Sends events, and waits for the alert about the last. Returns all alerts of the rule `marked`.
    async fn alerts_after(&self, events: &[(&str, &str)]) -> Vec<Value> {
        let lines: String = events
            .iter()
            .map(|(message, user)| format!("{}\n", json!({"message": message, "user": {"name": user}})))
            .collect();
        self.admin.ask(reqwest::Method::POST, "/v1/events").body("application/x-ndjson", lines).send().await.is(202);
        let last = events.last().unwrap().1;
        until(last, async || {
            let alerts = self.admin.get("/v1/alerts?rule=marked").await.json()["alerts"].take();
            alerts.to_string().contains(last).then(|| items(&alerts).to_vec())
        })
        .await
    }

    async fn shards_report(&self, text: &str, is_so: bool) {
        until(text, async || {
            let status = self.admin.get("/v1/detection").await.json();
            let is_current = items(&status["shards"]).iter().all(|one| one["report"]["has_same_rules"] == true);
            (is_current && status["shards"].to_string().contains(text) == is_so).then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn a_node_with_other_files_is_reported_and_leaves_their_work_to_others_until_they_are_imported() {
    let mut site = Site::on(backed_up("eu", "1").await, &["eu"]).await;
    site.join_by_token("eu-2");
    site.reports("backup differs between eu-1 and eu-2").await;
    site.reports("eu-2 cannot run these tasks, and leaves them to others: backup").await;
    done(&site.run("cluster drain eu-1 --yes --no-wait"));
    until("detection moves", async || (site.holders("detect/").await == ["eu-2"; 2]).then_some(())).await;
    back_up(&site.bed, &site.admin);
    assert!(site.holders("backup").await.iter().all(|node| node == "eu-1"));

    fails(&site.run("settings import"), "differ in backup");
    done(&site.run("settings import --from eu-1"));
    site.finish();
    assert!(site.holders("backup").await.iter().all(|node| node == "eu-2"));
    back_up(&site.bed, &site.admin);
    done(&holdfast(&["backups", "list", "--config", &site.bed.config("eu-2")]));
    assert!(done(&holdfast(&["check-config", "--config", &site.bed.config("eu-1")])).contains("backup is ignored"));

    assert!(done(&site.run("cluster nodes")).contains("drained"));
    assert!(done(&site.run("cluster nodes --json")).contains("\"draining\""));
    for (path, status) in [("/readyz", 503), ("/serving", 200)] {
        assert_eq!(site.bed.plain("eu-1", path).await.unwrap().0, status, "{path} of a drained node");
    }
    done(&site.run("cluster healing off --yes"));
    site.reports("healing is off").await;
    site.reports("these safeguards are off: baseline, budgets, grants, retention").await;
}

#[tokio::test]
async fn a_pipeline_is_checked_by_all_nodes_and_one_that_lacks_its_secret_says_so() {
    let mut site = Site::on(Bed::start("eu,us", "1").await, &["eu"]).await;
    import(&site.bed, &site.admin).await;
    let address = free_addresses().api;
    let stored = site.bed.path("git/eu.toml");
    let source = format!("[sources.web]\ntype = 'http'\naddress = '{address}'\ntoken = 'root.key'\n");
    let more = [("settings.toml", "[regions.eu.detection]\npipeline = 'eu.toml'\n"), ("eu.toml", &source)];
    fails(&site.push(&more), "may not read");
    edit(&stored, "root.key", "secrets/../root.key");
    fails(&site.push(&[]), "may not read");
    edit(&stored, "../root.key", "token");
    fails(&site.push(&[]), "(on eu-1)");
    let secret = "0123456789abcdef".repeat(4);
    append(&site.bed.path("nodes/eu-1/secrets/token"), &secret);
    edit(&site.bed.path("git/settings.toml"), "\"info\"", "\"debug\"");
    done(&site.push(&[]));
    std::net::TcpStream::connect(address.to_string()).unwrap();
    until("us logs more", async || fs::read_to_string(site.bed.log("us-1")).unwrap().contains("DEBUG").then_some(()))
        .await;
    done(&site.run("settings rollback"));
    std::net::TcpStream::connect(address.to_string()).unwrap_err();

    edit(&site.bed.path("git/settings.toml"), "\"debug\"", "\"info\"");
    fails(&site.push(&[]), "would undo later changes");
    done(&site.run(&format!("settings push {} --force", site.bed.path("git"))));
    site.join_by_token("eu-2");
    site.reports("eu-2/secrets/token").await;
    assert_eq!(site.run("status").status.code(), Some(2));
    append(&site.bed.path("nodes/eu-2/secrets/token"), &secret);
    // Both nodes are on one machine.
    site.reports("in use").await;
    let own = format!("[sources.web]\ntype = 'http'\naddress = '{}'\n", free_addresses().api);
    done(&site.push(&[("settings.toml", "[nodes.eu-2.detection]\npipeline = 'own.toml'\n"), ("own.toml", &own)]));
    site.reports("all nodes run version 5").await;

    site.bed.kill("us-1");
    let report: Value = serde_json::from_slice(&site.run("status --json").stdout).unwrap();
    let about_us: Vec<_> =
        items(&report["findings"]).iter().filter(|one| one["places"].to_string().contains("us")).collect();
    assert!(about_us.len() == 10 && about_us.iter().all(|one| one["level"] == "unknown"), "{report:#}");
    assert_eq!(report["level"], "critical");
    site.bed.kill("eu-1");
    assert_eq!(site.run("status").status.code(), Some(3));
}

/// Starts a node with stored settings, on which a changed rule may raise three alerts.
async fn with_strict_rollout() -> Site {
    let with_rule = |bed: &Bed| {
        append(&bed.path("nodes/eu-1/own/pack/marked.yml"), &rule("old"));
        append(&bed.path("nodes/eu-1/own/packs.toml"), "[[pack]]\nname = 'own'\nfolders = ['pack']\n");
        append(&bed.config("eu-1"), "\n[detection]\nrules = 'own'\nrollout = { alerts_free = 3 }\n");
    };
    let site = Site::on(Bed::start_changed(&["--regions", "eu", "--nodes", "1"], with_rule).await, &["eu"]).await;
    import(&site.bed, &site.admin).await;
    site.shards_report("steady", true).await;
    site
}

#[tokio::test]
async fn a_watched_rule_is_rolled_back_for_a_flood_after_a_crash() {
    let mut site = with_strict_rollout().await;
    fs::write(site.bed.path("git/rules/pack/marked.yml"), rule("new")).unwrap();
    done(&site.push(&[]));
    site.shards_report("\"phase\":\"shadow\"", true).await;
    done(&site.run("rules promote marked --reason ours"));
    site.shards_report("\"phase\":\"watched\"", true).await;
    site.alerts_after(&[("new", "user-a")]).await;
    site.bed.kill("eu-1");
    site.bed.restart("eu-1").await;
    let users = Vec::from_iter((0..50).map(|number| format!("noisy-{number}")));
    site.alerts_after(&Vec::from_iter(users.iter().map(|user| ("new", user.as_str())))).await;
    site.shards_report("would have raised", true).await;
    site.alerts_after(&[("old", "user-b")]).await;
}

#[tokio::test]
async fn a_rule_in_shadow_and_a_rejected_one_stay_off_after_a_crash_and_an_analyst_saves_an_exception() {
    let mut site = with_strict_rollout().await;
    let file = site.bed.path("git/rules/pack/marked.yml");
    edit(&file, "condition: one", "condition: two");
    fails(&site.push(&[]), "marked.yml:");
    fs::write(&file, rule("new")).unwrap();
    done(&site.push(&[]));
    site.shards_report("\"phase\":\"shadow\"", true).await;
    site.bed.kill("eu-1");
    site.bed.restart("eu-1").await;
    assert_eq!(site.alerts_after(&[("new", "user-a"), ("old", "user-b")]).await.len(), 1);

    let users: Vec<String> = (0..50).map(|number| format!("noisy-{number}")).collect();
    let flood: Vec<_> = users.iter().map(|user| ("new", user.as_str())).chain([("old", "user-c")]).collect();
    site.alerts_after(&flood).await;
    site.reports("new rules have failed their trial").await;
    site.bed.kill("eu-1");
    site.bed.restart("eu-1").await;
    let alerts = site.alerts_after(&[("new", "user-d"), ("old", "user-e")]).await;
    assert_eq!(alerts.len(), 3);
    site.shards_report("would have raised", true).await;
    done(&site.run("settings rollback"));
    site.shards_report("would have raised", false).await;

    let analyst = people::person(&site.admin, "sam", "platform", json!([{"role": "soc"}])).await;
    let id = alerts[0]["id"].as_str().unwrap();
    done(&run(
        &site.bed,
        &analyst,
        &["alerts", "exception", id, "--entity", "user:user-f", "--reason", "ours", "--save"],
    ));
    site.shards_report("\"phase\":\"shadow\"", true).await;
    done(&run(&site.bed, &analyst, &["rules", "promote", "marked", "--reason", "ours"]));
    site.shards_report("\"phase\":\"shadow\"", false).await;
    assert_eq!(site.alerts_after(&[("old", "user-f"), ("old", "user-g")]).await.len(), 4);
    analyst
        .ask(reqwest::Method::PATCH, "/v1/settings")
        .json(&json!({"files": {"settings.toml": ""}}))
        .send()
        .await
        .is(403);
    let forced = site.run(&format!("settings push {} --force", site.bed.path("git")));
    assert!(done(&forced).contains("unless you give --delete: rules/pack/exception-"));
}

/// Starts a node with a pack for all tenants, which has the rule `marked`.
async fn with_pack() -> Site {
    let with_rule = |bed: &Bed| {
        append(&bed.path("nodes/eu-1/own/pack/marked.yml"), &rule("old"));
        append(&bed.path("nodes/eu-1/own/packs.toml"), "[[pack]]\nname = 'own'\nfolders = ['pack']\ntenants = ['*']\n");
        append(&bed.config("eu-1"), "\n[detection]\nrules = 'own'\n");
    };
    Site::on(Bed::start_changed(&["--regions", "eu", "--nodes", "1"], with_rule).await, &["eu"]).await
}

/// Waits until the audit log of `owner` says that a tenant has lost the rule `marked`.
async fn loss(site: &Site, owner: &str, tenant: &str) {
    until("the entry is written", async || {
        let log = site.admin.get(&format!("/v1/audit/entries?tenant={owner}&action=rule.disable")).await.text;
        log.contains(&format!("tenants/{tenant}/rules/marked")).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_rule_that_is_disabled_for_one_tenant_is_in_its_audit_log() {
    let site = with_pack().await;
    import(&site.bed, &site.admin).await;
    site.shards_report("steady", true).await;
    done(&site.push(&[("rules/packs.toml", "[[tenant]]\nname = 'acme'\ndisable = ['marked']\n")]));
    loss(&site, "acme", "acme").await;
}

#[tokio::test]
async fn a_pack_that_unnamed_tenants_lose_is_in_the_audit_log() {
    let site = with_pack().await;
    import(&site.bed, &site.admin).await;
    site.shards_report("steady", true).await;
    edit(&site.bed.path("git/rules/packs.toml"), "'*'", "'bolt'");
    done(&site.push(&[]));
    loss(&site, "platform", "*").await;
}

#[tokio::test]
async fn a_pack_that_a_tenant_loses_while_all_nodes_are_down_is_in_its_audit_log() {
    let mut site = with_pack().await;
    site.shards_report("steady", true).await;
    site.bed.kill("eu-1");
    edit(&site.bed.path("nodes/eu-1/own/packs.toml"), "['*']", "['bolt']\n[[tenant]]\nname = 'acme'");
    site.bed.restart("eu-1").await;
    loss(&site, "acme", "acme").await;
}

#[tokio::test]
async fn backups_move_without_a_restart_and_a_restore_brings_the_latest_settings() {
    let mut site = Site::on(backed_up("eu", "1").await, &["eu"]).await;
    import(&site.bed, &site.admin).await;
    back_up(&site.bed, &site.admin);
    let vault = site.bed.path("vault");
    edit(&site.bed.path("git/settings.toml"), "/backups", "/vault");
    fails(&site.push(&[]), "backup.to");
    fs::create_dir(&vault).unwrap();
    done(&site.push(&[]));
    back_up(&site.bed, &site.admin);
    let before = crate::backups::now().await;
    let old = files(Path::new(&site.bed.path("backups")));
    done(&site.push(&[("rules/marked.yml", &rule("late"))]));
    back_up(&site.bed, &site.admin);

    destroy(&mut site.bed, "eu-1");
    fails(&restore(&site.bed, "eu-1", &[]), &format!("went on at {vault}"));
    done(&restore(&site.bed, "eu-1", &["--location", &vault, "--at", &before]));
    site.bed.restart("eu-1").await;
    let first = &site.bed.first;
    let mut codes = people::Codes::new(&site.bed.first.totp);
    codes.next().await;
    site.admin = people::login(&site.bed.client("eu-1"), &first.login, &first.password, Some(codes.next().await)).await;
    site.admin.get("/v1/detection/rules/marked").await.is(200);
    back_up(&site.bed, &site.admin);
    assert_eq!(files(Path::new(&site.bed.path("backups"))), old, "the destination in node.toml is ignored");

    fs::rename(&vault, site.bed.path("unmounted")).unwrap();
    fails(&site.run("status"), "CRITICAL backups");
    assert!(said(&site.push(&[("rules/note.md", "a change that needs no backups")])).contains("version 4 is stored"));
}

#[tokio::test]
async fn a_restore_repeats_no_alert_of_a_rule_that_has_changed_since() {
    let mut site = Site::on(backed_up("eu", "1").await, &["eu"]).await;
    import(&site.bed, &site.admin).await;
    site.shards_report("steady", true).await;
    for (messages, user) in [("old", "user-a"), ("[old, new]", "user-b")] {
        let _ = fs::remove_file(site.bed.path("git/rules/marked.yml"));
        done(&site.push(&[("rules/marked.yml", &rule(messages))]));
        site.shards_report("\"phase\":\"shadow\"", true).await;
        done(&site.run("rules promote marked --reason ours"));
        site.shards_report("\"phase\":\"shadow\"", false).await;
        site.alerts_after(&[("old", user)]).await;
    }
    back_up(&site.bed, &site.admin);

    destroy(&mut site.bed, "eu-1");
    done(&restore(&site.bed, "eu-1", &[]));
    site.bed.restart("eu-1").await;
    let first = &site.bed.first;
    let mut codes = people::Codes::new(&site.bed.first.totp);
    codes.next().await;
    site.admin = people::login(&site.bed.client("eu-1"), &first.login, &first.password, Some(codes.next().await)).await;
    let alerts = site.alerts_after(&[("old", "user-a"), ("new", "user-c")]).await;
    assert_eq!(alerts.len(), 4, "one for each event: {alerts:#?}");
}

#[tokio::test]
async fn a_node_that_joins_keeps_events_as_long_as_the_others() {
    let longer = |bed: &Bed| append(&bed.config("eu-1"), "\n[archive]\nretention_days = [900, 900, 900, 900]\n");
    let mut site = Site::on(Bed::start_changed(&["--regions", "eu", "--nodes", "1"], longer).await, &["eu"]).await;
    site.join_by_token("eu-2");
    assert!(fs::read_to_string(site.bed.config("eu-2")).unwrap().contains("retention_days = [900, 900, 900, 900]"));
}
