//! Tests for blocks: which alerts set them, whose list they are on, and how they end.

use crate::fixture::{Client, HOME, until};
use identity::{Grant, Role};
use machine::command::Command;
use machine::control::platform::{BLOCKS, SEARCHES};
use machine::draft::AuditDraft;
use machine::keys;
use serde_json::{Value, json};
use siem::config::BlocksConfig;
use siem::rules::snapshot::RuleSnapshot;
use std::ops::Bound::Unbounded;
use std::time::Duration;
use transport::MemoryNetwork;

const RULES: &str = "\
{title: Guess, id: r0, name: guess, detection: {s: {x: 0}, condition: s}, logsource: {}}
---
{title: Other, id: r1, detection: {s: {x: 1}, condition: s}, logsource: {}}
---
{title: Trial, id: r2, shadow: true, detection: {s: {x: 2}, condition: s}, logsource: {}}
";
const ON: &str = "rules = ['guess', 'r2']\nminutes = 1\n";
const BAD: &str = "203.0.113.7";
/// An address whose block shows that the alerts before it were handled.
const LAST: &str = "203.0.113.99";

async fn start<const N: usize>(regions: [&str; N], config: &str) -> [Client; N] {
    let (rules, errors) = detection::rules::load_texts(vec![("rules.yml".into(), RULES.to_owned())]);
    assert!(errors.is_empty(), "{errors:?}");
    let network = MemoryNetwork::new(7);
    let clients =
        Client::start_detecting(&network, regions, model::PlantedDefect::NONE, RuleSnapshot::new(rules)).await;
    clients.map(|client| {
        configure(&client, config);
        client.of("carol")
    })
}

fn configure(client: &Client, text: &str) {
    client.topics.blocks.configure(toml::from_str::<BlocksConfig>(text).unwrap());
}

/// Sends an event that the rule with this number matches.
async fn send(client: &Client, rule: u8, address: &str, age_ms: u64) {
    let event = json!({"x": rule, "src_endpoint": {"ip": address}, "time": client.node.now_ms() - age_ms});
    let sent = client.post("/v1/events", event).await;
    assert_eq!(sent.status, 202, "{}", sent.text());
}

async fn listed(client: &Client) -> Vec<String> {
    let list = client.get("/v1/blocklist").await;
    assert_eq!(list.status, 200, "{}", list.text());
    list.text().lines().map(str::to_owned).collect()
}

/// Raises an alert that blocks an address, and returns the blocklist once it contains the address.
async fn block(client: &Client, address: &str) -> Vec<String> {
    send(client, 0, address, 0).await;
    until(async || Some(listed(client).await).filter(|list| list.iter().any(|one| one == address))).await
}

fn by_hand(client: &Client, address: &str) -> Value {
    json!({"address": address, "until_ms": client.node.now_ms() + 3_600_000, "why": "scans"})
}

/// Returns the resources of the audit log entries with an action.
async fn audited(client: &Client, action: &str) -> Vec<Value> {
    let found = client.get(&format!("/v1/audit/entries?action={action}")).await.json();
    found["entries"].as_array().unwrap().iter().map(|entry| entry["event"]["resource"].clone()).collect()
}

fn rows(client: &Client) -> usize {
    let mut count = 0;
    client.node.for_each_record(BLOCKS, "", |_, _| count += 1).unwrap();
    count
}

#[tokio::test(start_paused = true)]
async fn no_alert_blocks_by_default() {
    let [carol] = start(["eu"], "").await;
    send(&carol, 0, BAD, 0).await;
    until(async || carol.get("/v1/alerts?rule=r0").await.json()["alerts"][0].as_object().map(|_| ())).await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!((carol.get("/v1/blocks").await.json(), rows(&carol)), (json!({"blocks": []}), 0));
}

#[tokio::test(start_paused = true)]
async fn an_alert_sets_an_audited_block_that_expires() {
    let [carol] = start(["eu"], ON).await;
    assert_eq!(block(&carol, BAD).await, [BAD]);
    let alert = carol.get("/v1/alerts?rule=r0").await.json()["alerts"][0]["id"].as_str().unwrap().to_owned();
    let set = carol.get("/v1/blocks").await.json()["blocks"][0].clone();
    assert_eq!((&set["alert"], &set["why"]), (&json!(alert), &json!("guess")));
    assert_eq!(audited(&carol, "block.set").await, [json!(format!("blocks/{BAD}/{alert}"))]);
    assert!(carol.get("/v1/blocklist?format=nftables").await.text().contains(&format!("  {BAD} timeout ")));
    let end = set["until_ms"].as_u64().unwrap().div_ceil(1_000);
    assert!(carol.get("/v1/blocklist?format=kamailio").await.text().ends_with(&format!("\n{BAD}:0:1:{end}:0\n")));
    tokio::time::sleep(Duration::from_secs(61)).await;
    assert!(listed(&carol).await.is_empty());
    assert_eq!(block(&carol, BAD).await, [BAD], "a new alert blocks again");
    tokio::time::advance(Duration::from_secs(3_700)).await;
    until(async || (rows(&carol) == 0).then_some(())).await;
}

#[tokio::test(start_paused = true)]
async fn spared_addresses_old_events_and_other_rules_block_nothing() {
    let [carol] = start(["eu"], &format!("{ON}spare = ['198.51.100.0/24']")).await;
    send(&carol, 0, "203.0.113.1", 3_600_000).await;
    send(&carol, 1, "203.0.113.2", 0).await;
    send(&carol, 2, "203.0.113.3", 0).await;
    for spared in ["198.51.100.9", "::ffff:198.51.100.10", "127.0.0.9", "::1"] {
        send(&carol, 0, spared, 0).await;
        assert_eq!(carol.post("/v1/blocks", by_hand(&carol, spared)).await.status, 422, "{spared}");
    }
    assert_eq!(block(&carol, LAST).await, [LAST]);
    assert_eq!(rows(&carol), 1);
}

#[tokio::test(start_paused = true)]
async fn a_newly_spared_address_is_freed_and_that_is_audited() {
    let [carol] = start(["eu"], "").await;
    assert_eq!(carol.post("/v1/blocks", by_hand(&carol, BAD)).await.status, 201);
    assert_eq!(listed(&carol).await, [BAD]);
    configure(&carol, &format!("spare = ['{BAD}']"));
    assert!(listed(&carol).await.is_empty());
    tokio::time::sleep(Duration::from_secs(70)).await;
    assert_eq!(audited(&carol, "block.lift").await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_lifted_block_stays_lifted_in_all_regions_when_the_lease_changes() {
    let [eu, us] = start(["eu", "us"], ON).await;
    block(&eu, BAD).await;
    until(async || (listed(&us).await == [BAD]).then_some(())).await;
    assert_eq!(us.send("DELETE", &format!("/v1/blocks/{BAD}"), &[], "").await.status, 204);
    until(async || listed(&eu).await.is_empty().then_some(())).await;
    let assign = Command::AssignLease { task: "blocks".into(), to: eu.node.local.id };
    eu.node.propose_and_apply(eu.node.home_group_id(), &assign).await.unwrap();
    assert_eq!(block(&eu, LAST).await, [LAST]);
    assert_eq!(audited(&eu, "block.set").await.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_tenants_events_reach_only_its_own_list_which_its_firewall_may_only_read() {
    let [carol] = start(["eu"], ON).await;
    let sven = carol.add_user("sven", "acme", Grant::unrestricted(Role::Soc)).await;
    assert_eq!(block(&sven, BAD).await, [BAD]);
    assert_eq!(block(&carol, LAST).await, [LAST]);
    assert_eq!(sven.send("DELETE", &format!("/v1/blocks/{LAST}"), &[], "").await.status, 404);
    let new = json!({"name": "acme-edge", "tenant": "acme", "grants": [{"role": "firewall"}], "networks": [HOME]});
    let mut edge = carol.of("alice");
    edge.bearer = edge.post("/v1/programs", new).await.json()["secret"].as_str().map(str::to_owned);
    assert_eq!(listed(&edge).await, [BAD]);
    assert_eq!(edge.post("/v1/blocks", by_hand(&edge, LAST)).await.status, 403);
    assert_eq!(edge.get("/v1/alerts").await.status, 403);
    assert_eq!(carol.of("bob").get("/v1/blocklist").await.status, 403);
}

#[tokio::test(start_paused = true)]
async fn a_deleted_tenants_blocks_stay_for_its_grace_period_and_are_then_erased() {
    let [carol] = start(["eu"], "").await;
    let sven = carol.add_user("sven", "acme", Grant::unrestricted(Role::Soc)).await;
    assert_eq!(sven.post("/v1/blocks", by_hand(&sven, BAD)).await.status, 201);
    assert_eq!(carol.post("/v1/blocks", by_hand(&carol, LAST)).await.status, 201);
    let shortened = carol.json("PATCH", "/v1/retention", &[], json!({"logs": {"deleted-tenants": 80}})).await;
    assert_eq!(shortened.status, 200, "{}", shortened.text());
    assert_eq!(carol.send("DELETE", "/v1/tenants/acme", &[], "").await.status, 202);
    tokio::time::sleep(Duration::from_secs(70)).await;
    assert_eq!(rows(&carol), 2);
    until(async || (rows(&carol) == 1).then_some(())).await;
    assert_eq!(listed(&carol).await, [LAST]);
}

#[tokio::test(start_paused = true)]
async fn a_block_by_hand_needs_one_address_an_end_and_a_reason() {
    let [carol] = start(["eu"], "").await;
    for (member, value) in [
        ("address", json!("pbx.example")),
        ("address", json!("203.0.113.0/24")),
        ("until_ms", json!(carol.node.now_ms() - 1)),
        ("until_ms", json!(carol.node.now_ms() + 31 * 86_400_000)),
        ("why", json!(" ")),
    ] {
        let mut request = by_hand(&carol, BAD);
        request[member] = value;
        assert_eq!(carol.post("/v1/blocks", request).await.json()["violations"][0]["at"], member);
    }
    let added = carol.post("/v1/blocks", by_hand(&carol, "2001:DB8:0::1")).await.json();
    assert_eq!((&added["address"], &added["by"]), (&json!("2001:db8::1"), &json!("carol")));
}

fn search() -> Value {
    json!({"name": "scanner", "language": "words", "text": BAD})
}

#[tokio::test(start_paused = true)]
async fn a_tenant_of_one_region_is_refused_what_would_go_to_all_but_its_alerts_block() {
    let [carol, _us] = start(["eu", "us"], ON).await;
    let created =
        carol.post("/v1/tenants", json!({"name": "bolt", "continuity_class": 1, "allowed_regions": ["eu"]})).await;
    assert_eq!(created.status, 201, "{}", created.text());
    let sven = carol.add_user("sven", "bolt", Grant::unrestricted(Role::Soc)).await;
    assert_eq!(sven.post("/v1/events/searches", search()).await.status, 200);
    crate::safeguards::turn_on(&carol, "baseline").await;
    for (path, body) in [("/v1/blocks", by_hand(&sven, BAD)), ("/v1/events/searches", search())] {
        let refused = sven.post(path, body).await;
        assert!(refused.status == 409 && refused.text().contains("allowed_regions lacks us"), "{}", refused.text());
    }
    assert_eq!(block(&sven, LAST).await, [LAST]);
}

#[tokio::test(start_paused = true)]
async fn a_search_for_a_person_lists_the_entries_in_which_the_third_release_named_a_blocked_address() {
    let network = MemoryNetwork::new(7);
    let rules = RuleSnapshot::new(std::sync::Arc::default());
    let [alice] = Client::start_grouped(&network, ["eu"], 4, model::PlantedDefect::NONE, rules).await;
    for (tenant, address) in [("acme", BAD), ("acme", LAST), ("globex", BAD)] {
        let tenant = Some(tenant.into());
        let resource = Some(format!("blocks/{address}/a1"));
        let draft = AuditDraft { tenant, resource, ..AuditDraft::new(audit::Action::BlockSet) };
        alice.node.write_audit(model::TenantId::PLATFORM, draft).await.unwrap();
    }
    let opened = alice.post("/v1/subject-requests", json!({"id": "t-1", "right": "erasure", "owner": "alice"})).await;
    assert!(opened.status.is_success(), "{}", opened.text());
    let found = alice.post("/v1/subject-requests/t-1", json!({"step": "find", "values": [BAD]})).await.json();
    let remains = &found["search"]["remains"][0];
    assert_eq!((&remains["why"], &remains["count"]), (&json!("entries cannot be changed"), &json!(1)), "{found}");
}

#[tokio::test(start_paused = true)]
async fn an_erased_tenant_leaves_no_saved_search_and_no_blocked_address_in_the_audit_log() {
    let network = MemoryNetwork::new(7);
    let rules = RuleSnapshot::new(std::sync::Arc::default());
    let [alice] = Client::start_grouped(&network, ["eu"], 4, model::PlantedDefect::NONE, rules).await;
    let carol = alice.of("carol");
    let node = &alice.node;
    assert_ne!(node.tenant_group_id(node.control().tenant("acme").unwrap().id), node.home_group_id());
    let sven = carol.add_user("sven", "acme", Grant::unrestricted(Role::Soc)).await;
    assert_eq!(sven.post("/v1/blocks", by_hand(&sven, BAD)).await.status, 201);
    assert_eq!(sven.post("/v1/events/searches", search()).await.status, 200);
    let left = || {
        let space = node.home_group().machine.read_store();
        let log = [keys::AUDIT_LEAF, keys::AUDIT_DETAIL]
            .map(|of| space.scan(of, Unbounded, Unbounded, false, 9_999).unwrap());
        let naming = log.iter().flatten().filter(|(_, row)| String::from_utf8_lossy(row).contains(BAD));
        (naming.count(), node.json_records::<Value>(SEARCHES, "").unwrap().len())
    };
    assert_eq!(left(), (2, 1));
    let shortened = carol.json("PATCH", "/v1/retention", &[], json!({"logs": {"deleted-tenants": 80}})).await;
    assert_eq!(shortened.status, 200);
    assert_eq!(carol.send("DELETE", "/v1/tenants/acme", &[], "").await.status, 202);
    tokio::time::sleep(Duration::from_secs(240)).await;
    assert_eq!(left(), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn the_platform_s_analyst_sees_and_changes_the_list_of_a_tenant() {
    let [carol] = start(["eu"], ON).await;
    let sue = carol.add_user("sue", "acme", Grant::unrestricted(Role::Soc)).await;
    block(&sue, BAD).await;
    let blocks = async |client: &Client, path: &str| {
        let all = client.get(path).await.json()["blocks"].take();
        Value::from_iter(all.as_array().unwrap().iter().map(|one| json!([one["tenant"], one["address"]])))
    };
    let incident = until(async || carol.get("/v1/incidents").await.json()["incidents"].get(0).cloned()).await;
    for path in ["/v1/blocks?tenant=*", &format!("/v1/incidents/{}", incident["id"].as_str().unwrap())] {
        assert_eq!(blocks(&carol, path).await, json!([["acme", BAD]]), "{path}");
    }
    let timeline = carol.get(&format!("/v1/incidents/{}/timeline", incident["id"].as_str().unwrap())).await;
    assert!(timeline.text().contains(&format!("{BAD} for acme")), "{}", timeline.text());
    assert_eq!(carol.post("/v1/blocks?tenant=acme", by_hand(&carol, LAST)).await.status, 201);
    assert_eq!(carol.send("DELETE", &format!("/v1/blocks/{BAD}?tenant=acme"), &[], "").await.status, 204);
    assert_eq!((listed(&sue).await, listed(&carol).await), (vec![LAST.to_owned()], Vec::new()));
    let timeline = carol.get(&format!("/v1/incidents/{}/timeline", incident["id"].as_str().unwrap())).await.text();
    assert!(timeline.contains("\"blocked\"") && timeline.contains("\"dropped\""), "{timeline}");

    assert_eq!(carol.post("/v1/blocks", by_hand(&carol, BAD)).await.status, 201);
    assert_eq!(blocks(&sue, "/v1/blocks?tenant=*").await, json!([["acme", LAST]]));
    let edge = carol.add_user("edge", "platform", Grant::unrestricted(Role::Firewall)).await;
    for (client, tenant) in [(&sue, "platform"), (&sue, "nobody"), (&edge, "acme")] {
        let path = format!("/v1/blocks?tenant={tenant}");
        assert!(client.get(&path).await.status.is_client_error(), "{tenant}");
        assert!(client.post(&path, by_hand(&carol, BAD)).await.status.is_client_error(), "{tenant}");
    }
}
