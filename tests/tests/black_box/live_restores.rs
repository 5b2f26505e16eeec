//! Restores into a running cluster, and the later changes that survive the restore of a whole cluster.

use crate::backups::{back_up, expect_failure, expect_success, run_as, start_with_backups, timestamp_now};
use crate::fixture::{BUCKET, Fixture};
use crate::harness::{output_text, wait_until};
use crate::people::{create_user, record_path};
use crate::restores::{restore_region, wipe_node};
use serde_json::json;
use std::fs;
use std::process::Output;

const TENANT: &str = "/v1/tenants/acme";

/// Runs `holdfast restore` as the tenant's owner, with the backups of region eu.
pub fn run_live_restore(fixture: &Fixture, line: &str) -> Output {
    let line = format!(
        "restore {line} --config {} --identity {}",
        fixture.cluster.config_path("eu-1"),
        fixture.cluster.path("backup.key")
    );
    run_as(&fixture.cluster, &fixture.owner, &line.split(' ').collect::<Vec<_>>())
}

#[tokio::test]
async fn recordings_are_restored_from_backup_of_tenants_previous_region() {
    let fixture = Fixture::new(start_with_backups("eu,us", "1").await, &["eu"]).await;
    for name in ["deleted", "erased", "overwritten", "lost", "damaged", "intact"] {
        fixture.write_sample("eu-1", name).await;
    }
    back_up(&fixture.cluster, &fixture.admin);
    expect_success(&fixture.run("tenants move acme --regions us --yes"));
    let app = fixture.app_client("us-1");
    let owner = fixture.cluster.client("us-1").with_token(fixture.owner.token.as_ref().unwrap());
    let view = async |name: &str| app.get(&format!("{BUCKET}/recording?name={name}")).await.json();
    let file = async |name: &str| {
        let id = view(name).await["id"].as_str().unwrap().to_owned();
        fixture.recording_files("us-1").into_iter().find(|path| path.to_str().unwrap().contains(&id)).unwrap()
    };
    let before = view("deleted").await;
    app.delete(&format!("{BUCKET}/recording?name=deleted")).await.assert_status(200);
    owner.post(&format!("{TENANT}/erasures"), json!({"records": {"calls": ["erased"]}})).await.assert_status(202);
    app.post(&format!("{BUCKET}/recordings"), json!({"name": "overwritten", "content": "AAAA"}))
        .await
        .assert_status(201);
    wait_until("three files are gone", async || (fixture.recording_files("us-1").len() == 4).then_some(())).await;
    fs::remove_file(file("lost").await).unwrap();
    fs::write(file("damaged").await, "noise").unwrap();
    expect_failure(&fixture.run("cluster compare --files --within 3"), "recordings of tenant acme");

    expect_failure(&run_live_restore(&fixture, "recordings acme/calls --name typo"), "had no recording");
    let counts = "3 versions restored, 1 were intact, 1 are erased or restricted, 1 were overwritten";
    let output = expect_success(&run_live_restore(&fixture, "recordings acme/calls"));
    assert!(output.contains(counts), "{output}");
    assert!(
        expect_success(&run_live_restore(&fixture, "recordings acme/calls"))
            .contains("0 versions restored, 4 were intact")
    );
    for name in ["deleted", "lost", "damaged"] {
        let read = app.get(&format!("{BUCKET}/recording/content?name={name}")).await.assert_status(200).json();
        assert!(read["content"] == "UklG".repeat(50_000));
    }
    for member in ["id", "created_ms", "etag"] {
        assert_eq!(view("deleted").await.get(member).unwrap(), &before[member]);
    }
    assert_eq!(view("erased").await["status"], 404);
    assert!(
        expect_success(&run_live_restore(&fixture, "recordings acme/calls --into copies"))
            .contains("5 versions restored, 1 are erased")
    );
    expect_success(&fixture.run("cluster compare"));
    app.put("/v1/restores/acme/calls", json!({})).await.assert_status(403);
    owner.put("/v1/restores/acme/calls", json!({})).await.assert_status(400);
}

#[tokio::test]
async fn tenant_restore_recovers_dropped_tables_with_their_references() {
    let fixture = Fixture::new(start_with_backups("eu", "1").await, &["eu"]).await;
    let owner = &fixture.owner;
    let tables = format!("{TENANT}/tables");
    fixture.write_sample("eu-1", "anna").await;
    let fields = json!([{"name": "by", "kind": "text", "references": "contacts"}, {"name": "until", "kind": "time"}]);
    let orders = json!({"name": "orders", "fields": fields, "expires_at": "until"});
    owner.post(&tables, orders.clone()).await.assert_status(201);
    let order = async |key: &str, contact: &str| {
        owner.put(&format!("{tables}/orders/records/{key}"), json!({"fields": {"by": contact}})).await
    };
    order("1", "anna").await.assert_status(201);
    // The first scheduled backup may not have been made yet.
    back_up(&fixture.cluster, &fixture.admin);
    let restore_time = timestamp_now().await;
    fixture.write_sample("eu-1", "ben").await;
    owner.delete(&format!("{tables}/orders")).await.assert_status(204);
    owner.post(&tables, orders).await.assert_status(201);
    owner.delete(&format!("{tables}/orders")).await.assert_status(204);
    let dropped_ms = &owner.get(&tables).await.json()["dropped"][0]["dropped_ms"].to_string();
    expect_success(&run_as(&fixture.cluster, owner, &["tables", "restore", "acme/orders", "--dropped-ms", dropped_ms]));
    owner.get(&format!("{tables}/orders/records/1")).await.assert_status(200);
    owner.delete(&format!("{tables}/orders")).await.assert_status(204);
    back_up(&fixture.cluster, &fixture.admin);

    expect_failure(&run_live_restore(&fixture, &format!("tenant acme --at {restore_time}")), "--yes");
    let line = format!("tenant acme --yes --at {restore_time} --suffix=-replaced");
    expect_success(&run_live_restore(&fixture, &line));
    expect_failure(&run_live_restore(&fixture, &line), "an earlier run has put contacts in place");
    fixture.wait_for_sample("eu-1", "anna").await;
    fixture.app_client("eu-1").get(&record_path("acme", "ben")).await.assert_status(404);
    owner.get(&format!("{tables}/contacts-replaced/records/ben")).await.assert_status(200);
    owner.get(&format!("{tables}/orders/records/1")).await.assert_status(200);
    order("2", "ben").await.assert_status(422);
    for (suffix, expires_at) in [("-again", json!("until")), ("-kept", json!(null))] {
        let flag = if expires_at.is_null() { "" } else { " --with-expiry" };
        expect_success(&run_live_restore(
            &fixture,
            &format!("tables acme/orders --at {restore_time} --suffix={suffix}{flag}"),
        ));
        assert_eq!(
            owner.get(&format!("{tables}/orders{suffix}")).await.assert_status(200).json()["expires_at"],
            expires_at
        );
    }

    let limited_roles = json!([{"role": "tenant-admin"}, {"role": "agent", "tables": {"contacts": null}}]);
    let fixture = Fixture { owner: create_user(owner, "lena", "acme", limited_roles).await, ..fixture };
    expect_failure(&run_live_restore(&fixture, "tables acme/contacts --dry-run"), "both for all tables");
}

#[tokio::test]
async fn tenant_restore_keeps_legal_holds_placed_after_backup() {
    let mut fixture = Fixture::new(start_with_backups("eu,us", "1").await, &["eu"]).await;
    fixture.owner.patch(BUCKET, json!({"object_lock": true, "versioning": "enabled"})).await.assert_status(200);
    fixture.write_sample("eu-1", "call").await;
    fixture.write_sample("eu-1", "anna").await;
    let as_owner = |fixture: &Fixture, line: &str| {
        expect_success(&run_as(&fixture.cluster, &fixture.owner, &line.split(' ').collect::<Vec<_>>()))
    };
    for line in ["subjects open r --right restriction --owner tina", "subjects find r anna", "subjects restrict r"] {
        as_owner(&fixture, line);
    }
    // The first scheduled backup may not have been made yet.
    back_up(&fixture.cluster, &fixture.admin);
    let restore_time = timestamp_now().await;
    fixture.owner.put(&format!("{BUCKET}/recording/lock?name=call"), json!({"hold": true})).await.assert_status(204);
    back_up(&fixture.cluster, &fixture.admin);
    wipe_node(&mut fixture.cluster, "eu-1");
    fixture.cluster.spawn("eu-1", &["--rejoin"]);
    fixture.cluster.wait_ready("eu-1").await;
    back_up(&fixture.cluster, &fixture.admin);

    expect_success(&run_live_restore(&fixture, &format!("tenant acme --yes --at {restore_time}")));
    assert_eq!(
        fixture.owner.get(&format!("{BUCKET}/recording?name=call")).await.assert_status(200).json()["lock"]["hold"],
        true
    );
    fixture.owner.get(&record_path("acme", "anna")).await.assert_status(403);
    as_owner(&fixture, "subjects lift r");
    fixture.wait_for_sample("eu-1", "anna").await;
}

#[tokio::test]
async fn region_restore_does_not_undo_later_access_revocations() {
    let mut fixture = Fixture::new(start_with_backups("eu,us", "1").await, &["eu", "us"]).await;
    let owner = &fixture.owner;
    owner.patch(BUCKET, json!({"object_lock": true, "versioning": "enabled"})).await.assert_status(200);
    fixture.write_sample("eu-1", "call").await;
    let mut accounts = Vec::new();
    for name in ["disabled", "narrowed"] {
        let grants = json!([{"role": "agent", "tables": {"contacts": null, "calls": null}}]);
        let created = owner.post("/v1/programs", json!({"name": name, "tenant": "acme", "grants": grants})).await;
        accounts.push(
            fixture.cluster.client("eu-1").with_token(created.assert_status(201).json()["secret"].as_str().unwrap()),
        );
    }
    // The first scheduled backup may not have been made yet.
    back_up(&fixture.cluster, &fixture.admin);
    let restore_time = timestamp_now().await;
    owner.patch("/v1/programs/disabled", json!({"disabled": true})).await.assert_status(200);
    owner
        .patch("/v1/programs/narrowed", json!({"grants": [{"role": "agent", "tables": {"calls": null}}]}))
        .await
        .assert_status(200);
    owner.put(&format!("{BUCKET}/recording/lock?name=call"), json!({"hold": true})).await.assert_status(204);
    for node in ["us-1", "eu-1"] {
        fixture.use_admin_node(node);
        back_up(&fixture.cluster, &fixture.admin);
    }
    for node in ["eu-1", "us-1"] {
        wipe_node(&mut fixture.cluster, node);
        expect_success(&restore_region(&fixture.cluster, node, &["--at", &restore_time]));
    }
    fixture.cluster.restart("eu-1").await;
    let call = format!("{BUCKET}/recording?name=call");
    fixture.app_client("eu-1").get(&record_path("acme", "call")).await.assert_status(200);
    fixture.app_client("eu-1").get(&call).await.assert_status(503);
    accounts[0].get(&record_path("acme", "call")).await.assert_status(401);
    accounts[1].get(&record_path("acme", "call")).await.assert_status(404);
    fixture.cluster.spawn("us-1", &["--rejoin"]);
    fixture.cluster.wait_ready("us-1").await;
    for node in ["eu-1", "us-1"] {
        fixture.wait_for_sample(node, "call").await;
        assert_eq!(fixture.app_client(node).get(&call).await.json()["lock"]["hold"], true);
    }
}

#[tokio::test]
async fn restored_region_fetches_tenant_that_its_backup_lacks() {
    let mut fixture = Fixture::new(start_with_backups("eu,us", "1").await, &["eu"]).await;
    fixture.write_sample("eu-1", "call").await;
    expect_success(&fixture.run("cluster compare"));
    fixture.use_admin_node("us-1");
    back_up(&fixture.cluster, &fixture.admin);
    let folder =
        std::path::Path::new(&fixture.cluster.path("backups")).join(&fixture.cluster.description.name).join("us");
    let earlier = crate::backups::list_files(&folder);
    expect_success(&fixture.run("tenants move acme --regions eu,us --yes"));
    fixture.use_admin_node("eu-1");
    back_up(&fixture.cluster, &fixture.admin);
    let nodes = ["eu-1", "us-1"];
    nodes.iter().for_each(|node| wipe_node(&mut fixture.cluster, node));
    crate::backups::list_files(&folder)
        .iter()
        .filter(|file| !earlier.contains(file))
        .for_each(|file| fs::remove_file(file).unwrap());
    for node in nodes {
        expect_success(&restore_region(&fixture.cluster, node, &[]));
    }
    crate::restores::start_restored(&mut fixture.cluster, &nodes).await;
    assert_ne!(fixture.app_client("us-1").get(&record_path("acme", "call")).await.status, 404);
    fixture.wait_for_sample("us-1", "call").await;
}

#[tokio::test]
async fn restore_never_brings_back_erased_data_subject() {
    const PHONE: &str = "+41445550102";
    let mut fixture = Fixture::new(start_with_backups("eu,us,ap", "1").await, &["eu", "us"]).await;
    let subjects = |fixture: &Fixture, line: &str| {
        run_as(&fixture.cluster, &fixture.owner, &format!("subjects {line}").split(' ').collect::<Vec<_>>())
    };
    let owner = fixture.owner.clone();
    let recordings = format!("{BUCKET}/recordings");
    fixture.admin.patch("/v1/retention", json!({"logs": {"changes": 1}})).await.assert_status(200);
    // Once this is overwritten, only the backup links it to the person.
    owner
        .post(&recordings, json!({"name": "a", "content": "AAAA", "metadata": {"caller": PHONE}}))
        .await
        .assert_status(201);
    owner.put(&record_path("acme", "c-9"), json!({"fields": {"name": "044 555 01 02"}})).await.assert_status(201);
    let sender = create_user(&owner, "pbx", "acme", json!([{"role": "soc"}])).await;
    let event = json!({"message": format!("call from {PHONE}")}).to_string();
    assert!(
        sender
            .request(reqwest::Method::POST, "/v1/events")
            .body("application/x-ndjson", event)
            .send()
            .await
            .status
            .is_success()
    );
    back_up(&fixture.cluster, &fixture.admin);
    let restore_time = timestamp_now().await;
    owner.post(&recordings, json!({"name": "a", "content": "BBBB"})).await.assert_status(201);
    owner
        .request(reqwest::Method::DELETE, &record_path("acme", "c-9"))
        .header("if-match", "*")
        .send()
        .await
        .assert_status(204);

    expect_success(&subjects(&fixture, "open r --right erasure"));
    fixture.cluster.kill("us-1");
    wait_until("the control group has a leader", async || subjects(&fixture, "lift r").status.success().then_some(()))
        .await;
    expect_failure(&subjects(&fixture, &format!("find r {PHONE}")), "left out region us");
    expect_failure(&subjects(&fixture, "erase r --yes"), "left out region us");
    fixture.cluster.spawn("us-1", &[]);
    fixture.cluster.wait_ready("us-1").await;
    let matches = expect_success(&subjects(&fixture, "find r"));
    assert!(matches.contains("contacts/c-9") && matches.contains("audit log"), "{matches}");
    expect_success(&subjects(&fixture, "erase r --yes"));
    let list = async || {
        Some(expect_success(&run_as(&fixture.cluster, &owner, &["erasures", "list"])))
            .filter(|list| list.contains("was verified"))
    };
    let certificate = wait_until("the erasure is verified", list).await;
    assert!(certificate.contains("leaves events in region eu (1), until"), "{certificate}");
    assert!(certificate.contains("- alerts, incidents and tickets: they are evidence"), "{certificate}");
    let requested_ms =
        owner.get("/v1/erasures").await.assert_status(200).json()["erasures"][0]["requested_ms"].as_u64();
    assert!(
        fixture.admin.get("/v1/backups").await.assert_status(200).json()["last"]["moment_ms"].as_u64() >= requested_ms
    );

    back_up(&fixture.cluster, &fixture.admin);
    // The changes after the first backup have expired, so the restore uses the first backup instead.
    let output = expect_success(&run_live_restore(
        &fixture,
        &format!("recordings acme/calls --into old --at {restore_time} --accept-gap"),
    ));
    assert!(output.contains("0 versions restored, 1 are erased"), "{output}");
    expect_success(&run_live_restore(
        &fixture,
        &format!("tables acme/contacts --at {restore_time} --suffix=-old --accept-gap"),
    ));
    assert_eq!(owner.get(&format!("{TENANT}/tables/contacts-old/count")).await.assert_status(200).json()["count"], 0);
}

#[tokio::test]
async fn table_restore_explains_each_required_approval() {
    let fixture = Fixture::new(start_with_backups("eu", "1").await, &["eu"]).await;
    let bob = create_user(&fixture.owner, "bob", "acme", json!([{"role": "tenant-admin"}])).await;
    fixture.owner.patch("/v1/tenants/acme/tables/contacts", json!({"history_days": 9})).await.assert_status(200);
    fixture.write_sample("eu-1", "anna").await;
    back_up(&fixture.cluster, &fixture.admin);
    let line = format!("tables acme/contacts --at {}", timestamp_now().await);
    expect_success(&run_as(&fixture.cluster, &fixture.owner, &["registers", "put", "safeguard", "changes"]));
    back_up(&fixture.cluster, &fixture.admin);
    for (proposal, state) in [("1", "and later another"), ("2", "has its records")] {
        let message = output_text(&run_live_restore(&fixture, &line));
        assert!(
            message.contains(state) && message.contains("--at") && !message.contains("nothing was changed"),
            "{message}"
        );
        expect_success(&run_as(&fixture.cluster, &bob, &["proposals", "approve", proposal]));
    }
    expect_success(&run_live_restore(&fixture, &line));
}

#[tokio::test]
async fn tenant_restore_warns_of_unreachable_region() {
    let mut fixture = Fixture::new(start_with_backups("eu,us,ap", "1").await, &["eu", "us"]).await;
    fixture.write_sample("eu-1", "anna").await;
    back_up(&fixture.cluster, &fixture.admin);
    fixture.cluster.stop("us-1").await;
    let output = expect_success(&run_live_restore(&fixture, "tenant acme --yes"));
    assert!(
        output.contains("region us is away") && output.contains("keep it") && !output.contains("delete it"),
        "{output}"
    );
}

#[tokio::test]
async fn restore_warns_of_recordings_past_retention() {
    let fixture = Fixture::new(start_with_backups("eu", "1").await, &["eu"]).await;
    fixture.write_sample("eu-1", "old").await;
    back_up(&fixture.cluster, &fixture.admin);
    let restore_time = timestamp_now().await;
    expect_success(&fixture.run("retention change acme/calls=2s --yes"));
    wait_until("the recording has expired", async || fixture.recording_files("eu-1").is_empty().then_some(())).await;
    // The hold keeps it from expiring again while it is being restored.
    let hold = json!({"holds": [{"tenant": "acme", "reason": "file 7"}]});
    fixture.admin.patch("/v1/retention", hold).await.assert_status(200);
    back_up(&fixture.cluster, &fixture.admin);
    let output = expect_success(&run_live_restore(&fixture, &format!("recordings acme/calls --at {restore_time}")));
    assert!(
        output.contains("old is older than the retention period") && output.contains("1 of them are purged"),
        "{output}"
    );
}
