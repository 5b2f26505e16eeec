//! Tests for blocks: which alerts set them, whose list they are on, and how they end.

use crate::fixture::{CLIENT_ADDRESS, Client, wait_until};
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
const BLOCKING_CONFIG: &str = "rules = ['guess', 'r2']\nminutes = 1\n";
const ATTACKER: &str = "203.0.113.7";
/// An address whose block shows that the alerts before it were handled.
const SENTINEL: &str = "203.0.113.99";

async fn start<const N: usize>(regions: [&str; N], config: &str) -> [Client; N] {
    let (rules, errors) = detection::rules::load_texts(vec![("rules.yml".into(), RULES.to_owned())]);
    assert!(errors.is_empty(), "{errors:?}");
    let network = MemoryNetwork::new(7);
    let clients =
        Client::start_with_rules(&network, regions, model::PlantedDefect::NONE, RuleSnapshot::new(rules)).await;
    clients.map(|client| {
        configure(&client, config);
        client.as_user("carol")
    })
}

fn configure(client: &Client, text: &str) {
    client.topics.blocks.configure(toml::from_str::<BlocksConfig>(text).unwrap());
}

/// Sends an event that the rule with this number matches.
async fn send_event(client: &Client, rule: u8, address: &str, age_ms: u64) {
    let event = json!({"x": rule, "src_endpoint": {"ip": address}, "time": client.node.now_ms() - age_ms});
    let response = client.post("/v1/events", event).await;
    assert_eq!(response.status, 202, "{}", response.text());
}

async fn blocklist(client: &Client) -> Vec<String> {
    let list = client.get("/v1/blocklist").await;
    assert_eq!(list.status, 200, "{}", list.text());
    list.text().lines().map(str::to_owned).collect()
}

/// Raises an alert that blocks an address, and returns the blocklist once it contains the address.
async fn block_by_alert(client: &Client, address: &str) -> Vec<String> {
    send_event(client, 0, address, 0).await;
    wait_until(async || Some(blocklist(client).await).filter(|list| list.iter().any(|line| line == address))).await
}

fn manual_block(client: &Client, address: &str) -> Value {
    json!({"address": address, "until_ms": client.node.now_ms() + 3_600_000, "why": "scans"})
}

/// Returns the resources of the audit log entries with an action.
async fn audited_resources(client: &Client, action: &str) -> Vec<Value> {
    let response = client.get(&format!("/v1/audit/entries?action={action}")).await.json();
    response["entries"].as_array().unwrap().iter().map(|entry| entry["event"]["resource"].clone()).collect()
}

fn block_row_count(client: &Client) -> usize {
    let mut count = 0;
    client.node.for_each_record(BLOCKS, "", |_, _| count += 1).unwrap();
    count
}

#[tokio::test(start_paused = true)]
async fn alerts_add_nothing_to_blocklist_by_default() {
    let [carol] = start(["eu"], "").await;
    send_event(&carol, 0, ATTACKER, 0).await;
    wait_until(async || carol.get("/v1/alerts?rule=r0").await.json()["alerts"][0].as_object().map(|_| ())).await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!((carol.get("/v1/blocks").await.json(), block_row_count(&carol)), (json!({"blocks": []}), 0));
}

#[tokio::test(start_paused = true)]
async fn alert_creates_audited_address_block_that_expires() {
    let [carol] = start(["eu"], BLOCKING_CONFIG).await;
    assert_eq!(block_by_alert(&carol, ATTACKER).await, [ATTACKER]);
    let alert = carol.get("/v1/alerts?rule=r0").await.json()["alerts"][0]["id"].as_str().unwrap().to_owned();
    let entry = carol.get("/v1/blocks").await.json()["blocks"][0].clone();
    assert_eq!((&entry["alert"], &entry["why"]), (&json!(alert), &json!("guess")));
    assert_eq!(audited_resources(&carol, "block.set").await, [json!(format!("blocks/{ATTACKER}/{alert}"))]);
    assert!(carol.get("/v1/blocklist?format=nftables").await.text().contains(&format!("  {ATTACKER} timeout ")));
    let expiry_s = entry["until_ms"].as_u64().unwrap().div_ceil(1_000);
    assert!(
        carol.get("/v1/blocklist?format=kamailio").await.text().ends_with(&format!("\n{ATTACKER}:0:1:{expiry_s}:0\n"))
    );
    tokio::time::sleep(Duration::from_secs(61)).await;
    assert!(blocklist(&carol).await.is_empty());
    assert_eq!(block_by_alert(&carol, ATTACKER).await, [ATTACKER], "a new alert blocks again");
    tokio::time::advance(Duration::from_secs(3_700)).await;
    wait_until(async || (block_row_count(&carol) == 0).then_some(())).await;
}

#[tokio::test(start_paused = true)]
async fn blocklist_ignores_exempt_addresses_old_alerts_and_unlisted_rules() {
    let [carol] = start(["eu"], &format!("{BLOCKING_CONFIG}spare = ['198.51.100.0/24']")).await;
    send_event(&carol, 0, "203.0.113.1", 3_600_000).await;
    send_event(&carol, 1, "203.0.113.2", 0).await;
    send_event(&carol, 2, "203.0.113.3", 0).await;
    for exempt in ["198.51.100.9", "::ffff:198.51.100.10", "127.0.0.9", "::1"] {
        send_event(&carol, 0, exempt, 0).await;
        assert_eq!(carol.post("/v1/blocks", manual_block(&carol, exempt)).await.status, 422, "{exempt}");
    }
    assert_eq!(block_by_alert(&carol, SENTINEL).await, [SENTINEL]);
    assert_eq!(block_row_count(&carol), 1);
}

#[tokio::test(start_paused = true)]
async fn exempting_address_removes_it_from_blocklist_with_audit_entry() {
    let [carol] = start(["eu"], "").await;
    assert_eq!(carol.post("/v1/blocks", manual_block(&carol, ATTACKER)).await.status, 201);
    assert_eq!(blocklist(&carol).await, [ATTACKER]);
    configure(&carol, &format!("spare = ['{ATTACKER}']"));
    assert!(blocklist(&carol).await.is_empty());
    tokio::time::sleep(Duration::from_secs(70)).await;
    assert_eq!(audited_resources(&carol, "block.lift").await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn unblocked_address_stays_unblocked_after_task_lease_is_reassigned() {
    let [eu, us] = start(["eu", "us"], BLOCKING_CONFIG).await;
    block_by_alert(&eu, ATTACKER).await;
    wait_until(async || (blocklist(&us).await == [ATTACKER]).then_some(())).await;
    assert_eq!(us.send("DELETE", &format!("/v1/blocks/{ATTACKER}"), &[], "").await.status, 204);
    wait_until(async || blocklist(&eu).await.is_empty().then_some(())).await;
    let assign = Command::AssignLease { task: "blocks".into(), to: eu.node.local.id };
    eu.node.propose_and_apply(eu.node.home_group_id(), &assign).await.unwrap();
    assert_eq!(block_by_alert(&eu, SENTINEL).await, [SENTINEL]);
    assert_eq!(audited_resources(&eu, "block.set").await.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn blocklist_is_per_tenant_and_read_only_for_firewall_role() {
    let [carol] = start(["eu"], BLOCKING_CONFIG).await;
    let sven = carol.add_user("sven", "acme", Grant::unrestricted(Role::Soc)).await;
    assert_eq!(block_by_alert(&sven, ATTACKER).await, [ATTACKER]);
    assert_eq!(block_by_alert(&carol, SENTINEL).await, [SENTINEL]);
    assert_eq!(sven.send("DELETE", &format!("/v1/blocks/{SENTINEL}"), &[], "").await.status, 404);
    let account =
        json!({"name": "acme-edge", "tenant": "acme", "grants": [{"role": "firewall"}], "networks": [CLIENT_ADDRESS]});
    let mut firewall = carol.as_user("alice");
    firewall.bearer = firewall.post("/v1/programs", account).await.json()["secret"].as_str().map(str::to_owned);
    assert_eq!(blocklist(&firewall).await, [ATTACKER]);
    assert_eq!(firewall.post("/v1/blocks", manual_block(&firewall, SENTINEL)).await.status, 403);
    assert_eq!(firewall.get("/v1/alerts").await.status, 403);
    assert_eq!(carol.as_user("bob").get("/v1/blocklist").await.status, 403);
}

#[tokio::test(start_paused = true)]
async fn blocklist_of_deleted_tenant_is_erased_after_grace_period() {
    let [carol] = start(["eu"], "").await;
    let sven = carol.add_user("sven", "acme", Grant::unrestricted(Role::Soc)).await;
    assert_eq!(sven.post("/v1/blocks", manual_block(&sven, ATTACKER)).await.status, 201);
    assert_eq!(carol.post("/v1/blocks", manual_block(&carol, SENTINEL)).await.status, 201);
    let shortened = carol.send_json("PATCH", "/v1/retention", &[], json!({"logs": {"deleted-tenants": 80}})).await;
    assert_eq!(shortened.status, 200, "{}", shortened.text());
    assert_eq!(carol.send("DELETE", "/v1/tenants/acme", &[], "").await.status, 202);
    tokio::time::sleep(Duration::from_secs(70)).await;
    assert_eq!(block_row_count(&carol), 2);
    wait_until(async || (block_row_count(&carol) == 1).then_some(())).await;
    assert_eq!(blocklist(&carol).await, [SENTINEL]);
}

#[tokio::test(start_paused = true)]
async fn manual_blocklist_entry_requires_valid_address_expiry_and_reason() {
    let [carol] = start(["eu"], "").await;
    for (member, value) in [
        ("address", json!("pbx.example")),
        ("address", json!("203.0.113.0/24")),
        ("until_ms", json!(carol.node.now_ms() - 1)),
        ("until_ms", json!(carol.node.now_ms() + 31 * 86_400_000)),
        ("why", json!(" ")),
    ] {
        let mut request = manual_block(&carol, ATTACKER);
        request[member] = value;
        assert_eq!(carol.post("/v1/blocks", request).await.json()["violations"][0]["at"], member);
    }
    let added = carol.post("/v1/blocks", manual_block(&carol, "2001:DB8:0::1")).await.json();
    assert_eq!((&added["address"], &added["by"]), (&json!("2001:db8::1"), &json!("carol")));
}

fn saved_search() -> Value {
    json!({"name": "scanner", "language": "words", "text": ATTACKER})
}

#[tokio::test(start_paused = true)]
async fn single_region_tenant_cannot_add_manual_blocklist_entries() {
    let [carol, _us] = start(["eu", "us"], BLOCKING_CONFIG).await;
    let created =
        carol.post("/v1/tenants", json!({"name": "bolt", "continuity_class": 1, "allowed_regions": ["eu"]})).await;
    assert_eq!(created.status, 201, "{}", created.text());
    let sven = carol.add_user("sven", "bolt", Grant::unrestricted(Role::Soc)).await;
    assert_eq!(sven.post("/v1/events/searches", saved_search()).await.status, 200);
    crate::safeguards::enable_safeguard(&carol, "baseline").await;
    for (path, body) in [("/v1/blocks", manual_block(&sven, ATTACKER)), ("/v1/events/searches", saved_search())] {
        let refused = sven.post(path, body).await;
        assert!(refused.status == 409 && refused.text().contains("allowed_regions lacks us"), "{}", refused.text());
    }
    assert_eq!(block_by_alert(&sven, SENTINEL).await, [SENTINEL]);
}

#[tokio::test(start_paused = true)]
async fn data_subject_search_finds_address_in_legacy_blocklist_audit_entries() {
    let network = MemoryNetwork::new(7);
    let rules = RuleSnapshot::new(std::sync::Arc::default());
    let [alice] = Client::start_with_groups(&network, ["eu"], 4, model::PlantedDefect::NONE, rules).await;
    for (tenant, address) in [("acme", ATTACKER), ("acme", SENTINEL), ("globex", ATTACKER)] {
        let tenant = Some(tenant.into());
        let resource = Some(format!("blocks/{address}/a1"));
        let draft = AuditDraft { tenant, resource, ..AuditDraft::new(audit::Action::BlockSet) };
        alice.node.write_audit(model::TenantId::PLATFORM, draft).await.unwrap();
    }
    let opened = alice.post("/v1/subject-requests", json!({"id": "t-1", "right": "erasure", "owner": "alice"})).await;
    assert!(opened.status.is_success(), "{}", opened.text());
    let response = alice.post("/v1/subject-requests/t-1", json!({"step": "find", "values": [ATTACKER]})).await.json();
    let remains = &response["search"]["remains"][0];
    assert_eq!((&remains["why"], &remains["count"]), (&json!("entries cannot be changed"), &json!(1)), "{response}");
}

#[tokio::test(start_paused = true)]
async fn tenant_erasure_removes_saved_searches_and_blocked_addresses() {
    let network = MemoryNetwork::new(7);
    let rules = RuleSnapshot::new(std::sync::Arc::default());
    let [alice] = Client::start_with_groups(&network, ["eu"], 4, model::PlantedDefect::NONE, rules).await;
    let carol = alice.as_user("carol");
    let node = &alice.node;
    assert_ne!(node.tenant_group_id(node.control().tenant("acme").unwrap().id), node.home_group_id());
    let sven = carol.add_user("sven", "acme", Grant::unrestricted(Role::Soc)).await;
    assert_eq!(sven.post("/v1/blocks", manual_block(&sven, ATTACKER)).await.status, 201);
    assert_eq!(sven.post("/v1/events/searches", saved_search()).await.status, 200);
    let count_remains = || {
        let state_store = node.home_group().machine.read_store();
        let log = [keys::AUDIT_LEAF, keys::AUDIT_DETAIL]
            .map(|column| state_store.scan(column, Unbounded, Unbounded, false, 9_999).unwrap());
        let mentions = log.iter().flatten().filter(|(_, row)| String::from_utf8_lossy(row).contains(ATTACKER));
        (mentions.count(), node.json_records::<Value>(SEARCHES, "").unwrap().len())
    };
    assert_eq!(count_remains(), (2, 1));
    let shortened = carol.send_json("PATCH", "/v1/retention", &[], json!({"logs": {"deleted-tenants": 80}})).await;
    assert_eq!(shortened.status, 200);
    assert_eq!(carol.send("DELETE", "/v1/tenants/acme", &[], "").await.status, 202);
    tokio::time::sleep(Duration::from_secs(240)).await;
    assert_eq!(count_remains(), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn platform_analyst_can_manage_blocklists_of_tenants() {
    let [carol] = start(["eu"], BLOCKING_CONFIG).await;
    let sue = carol.add_user("sue", "acme", Grant::unrestricted(Role::Soc)).await;
    block_by_alert(&sue, ATTACKER).await;
    let blocks = async |client: &Client, path: &str| {
        let entries = client.get(path).await.json()["blocks"].take();
        Value::from_iter(entries.as_array().unwrap().iter().map(|entry| json!([entry["tenant"], entry["address"]])))
    };
    let incident = wait_until(async || carol.get("/v1/incidents").await.json()["incidents"].get(0).cloned()).await;
    for path in ["/v1/blocks?tenant=*", &format!("/v1/incidents/{}", incident["id"].as_str().unwrap())] {
        assert_eq!(blocks(&carol, path).await, json!([["acme", ATTACKER]]), "{path}");
    }
    let timeline = carol.get(&format!("/v1/incidents/{}/timeline", incident["id"].as_str().unwrap())).await;
    assert!(timeline.text().contains(&format!("{ATTACKER} for acme")), "{}", timeline.text());
    assert_eq!(carol.post("/v1/blocks?tenant=acme", manual_block(&carol, SENTINEL)).await.status, 201);
    assert_eq!(carol.send("DELETE", &format!("/v1/blocks/{ATTACKER}?tenant=acme"), &[], "").await.status, 204);
    assert_eq!((blocklist(&sue).await, blocklist(&carol).await), (vec![SENTINEL.to_owned()], Vec::new()));
    let timeline = carol.get(&format!("/v1/incidents/{}/timeline", incident["id"].as_str().unwrap())).await.text();
    assert!(timeline.contains("\"blocked\"") && timeline.contains("\"dropped\""), "{timeline}");

    assert_eq!(carol.post("/v1/blocks", manual_block(&carol, ATTACKER)).await.status, 201);
    assert_eq!(blocks(&sue, "/v1/blocks?tenant=*").await, json!([["acme", SENTINEL]]));
    let firewall = carol.add_user("edge", "platform", Grant::unrestricted(Role::Firewall)).await;
    for (client, tenant) in [(&sue, "platform"), (&sue, "nobody"), (&firewall, "acme")] {
        let path = format!("/v1/blocks?tenant={tenant}");
        assert!(client.get(&path).await.status.is_client_error(), "{tenant}");
        assert!(client.post(&path, manual_block(&carol, ATTACKER)).await.status.is_client_error(), "{tenant}");
    }
}
