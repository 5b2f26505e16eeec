//! Restores into a running cluster, and the later changes that survive the restore of a whole cluster.

use crate::backups::{back_up, backed_up, done, fails, now, run};
use crate::bed::{said, until};
use crate::people::{person, record};
use crate::restores::{destroy, restore};
use crate::site::{BUCKET, Site};
use serde_json::json;
use std::fs;
use std::process::Output;

const TENANT: &str = "/v1/tenants/acme";

/// Runs `holdfast restore` as the tenant's owner, with the backups of region eu.
pub fn from_eu(site: &Site, line: &str) -> Output {
    let line =
        format!("restore {line} --config {} --identity {}", site.bed.config("eu-1"), site.bed.path("backup.key"));
    run(&site.bed, &site.owner, &line.split(' ').collect::<Vec<_>>())
}

#[tokio::test]
async fn deleted_recordings_and_lost_files_come_back_from_a_region_that_the_tenant_has_left() {
    let site = Site::on(backed_up("eu,us", "1").await, &["eu"]).await;
    for name in ["deleted", "erased", "overwritten", "lost", "damaged", "intact"] {
        site.write("eu-1", name).await;
    }
    back_up(&site.bed, &site.admin);
    done(&site.run("tenants move acme --regions us --yes"));
    let app = site.app("us-1");
    let owner = site.bed.client("us-1").with(site.owner.token.as_ref().unwrap());
    let view = async |name: &str| app.get(&format!("{BUCKET}/recording?name={name}")).await.json();
    let file = async |name: &str| {
        let id = view(name).await["id"].as_str().unwrap().to_owned();
        site.recordings("us-1").into_iter().find(|path| path.to_str().unwrap().contains(&id)).unwrap()
    };
    let before = view("deleted").await;
    app.delete(&format!("{BUCKET}/recording?name=deleted")).await.is(200);
    owner.post(&format!("{TENANT}/erasures"), json!({"records": {"calls": ["erased"]}})).await.is(202);
    app.post(&format!("{BUCKET}/recordings"), json!({"name": "overwritten", "content": "AAAA"})).await.is(201);
    until("three files are gone", async || (site.recordings("us-1").len() == 4).then_some(())).await;
    fs::remove_file(file("lost").await).unwrap();
    fs::write(file("damaged").await, "noise").unwrap();
    fails(&site.run("cluster compare --files --within 3"), "recordings of tenant acme");

    fails(&from_eu(&site, "recordings acme/calls --name typo"), "had no recording");
    let counts = "3 versions restored, 1 were intact, 1 are erased or restricted, 1 were overwritten";
    let said = done(&from_eu(&site, "recordings acme/calls"));
    assert!(said.contains(counts), "{said}");
    assert!(done(&from_eu(&site, "recordings acme/calls")).contains("0 versions restored, 4 were intact"));
    for name in ["deleted", "lost", "damaged"] {
        let read = app.get(&format!("{BUCKET}/recording/content?name={name}")).await.is(200).json();
        assert!(read["content"] == "UklG".repeat(50_000));
    }
    for member in ["id", "created_ms", "etag"] {
        assert_eq!(view("deleted").await.get(member).unwrap(), &before[member]);
    }
    assert_eq!(view("erased").await["status"], 404);
    assert!(done(&from_eu(&site, "recordings acme/calls --into copies")).contains("5 versions restored, 1 are erased"));
    done(&site.run("cluster compare"));
    app.put("/v1/restores/acme/calls", json!({})).await.is(403);
    owner.put("/v1/restores/acme/calls", json!({})).await.is(400);
}

#[tokio::test]
async fn a_tenant_goes_back_with_its_references_and_its_dropped_tables() {
    let site = Site::on(backed_up("eu", "1").await, &["eu"]).await;
    let owner = &site.owner;
    let tables = format!("{TENANT}/tables");
    site.write("eu-1", "anna").await;
    let fields = json!([{"name": "by", "kind": "text", "references": "contacts"}, {"name": "until", "kind": "time"}]);
    let orders = json!({"name": "orders", "fields": fields, "expires_at": "until"});
    owner.post(&tables, orders.clone()).await.is(201);
    let order = async |key: &str, by: &str| {
        owner.put(&format!("{tables}/orders/records/{key}"), json!({"fields": {"by": by}})).await
    };
    order("1", "anna").await.is(201);
    // The first scheduled backup may not have been made yet.
    back_up(&site.bed, &site.admin);
    let at = now().await;
    site.write("eu-1", "ben").await;
    owner.delete(&format!("{tables}/orders")).await.is(204);
    owner.post(&tables, orders).await.is(201);
    owner.delete(&format!("{tables}/orders")).await.is(204);
    let first = &owner.get(&tables).await.json()["dropped"][0]["dropped_ms"].to_string();
    done(&run(&site.bed, owner, &["tables", "restore", "acme/orders", "--dropped-ms", first]));
    owner.get(&format!("{tables}/orders/records/1")).await.is(200);
    owner.delete(&format!("{tables}/orders")).await.is(204);
    back_up(&site.bed, &site.admin);

    fails(&from_eu(&site, &format!("tenant acme --at {at}")), "--yes");
    let line = format!("tenant acme --yes --at {at} --suffix=-replaced");
    done(&from_eu(&site, &line));
    fails(&from_eu(&site, &line), "an earlier run has put contacts in place");
    site.has("eu-1", "anna").await;
    site.app("eu-1").get(&record("acme", "ben")).await.is(404);
    owner.get(&format!("{tables}/contacts-replaced/records/ben")).await.is(200);
    owner.get(&format!("{tables}/orders/records/1")).await.is(200);
    order("2", "ben").await.is(422);
    for (suffix, expires_at) in [("-again", json!("until")), ("-kept", json!(null))] {
        let flag = if expires_at.is_null() { "" } else { " --with-expiry" };
        done(&from_eu(&site, &format!("tables acme/orders --at {at} --suffix={suffix}{flag}")));
        assert_eq!(owner.get(&format!("{tables}/orders{suffix}")).await.is(200).json()["expires_at"], expires_at);
    }

    let limited = json!([{"role": "tenant-admin"}, {"role": "agent", "tables": {"contacts": null}}]);
    let site = Site { owner: person(owner, "lena", "acme", limited).await, ..site };
    fails(&from_eu(&site, "tables acme/contacts --dry-run"), "both for all tables");
}

#[tokio::test]
async fn a_lost_tenant_comes_back_with_later_locks_and_restrictions() {
    let mut site = Site::on(backed_up("eu,us", "1").await, &["eu"]).await;
    site.owner.patch(BUCKET, json!({"object_lock": true, "versioning": "enabled"})).await.is(200);
    site.write("eu-1", "call").await;
    site.write("eu-1", "anna").await;
    let as_owner = |site: &Site, line: &str| done(&run(&site.bed, &site.owner, &line.split(' ').collect::<Vec<_>>()));
    for line in ["subjects open r --right restriction --owner tina", "subjects find r anna", "subjects restrict r"] {
        as_owner(&site, line);
    }
    // The first scheduled backup may not have been made yet.
    back_up(&site.bed, &site.admin);
    let at = now().await;
    site.owner.put(&format!("{BUCKET}/recording/lock?name=call"), json!({"hold": true})).await.is(204);
    back_up(&site.bed, &site.admin);
    destroy(&mut site.bed, "eu-1");
    site.bed.spawn("eu-1", &["--rejoin"]);
    site.bed.ready("eu-1").await;
    back_up(&site.bed, &site.admin);

    done(&from_eu(&site, &format!("tenant acme --yes --at {at}")));
    assert_eq!(site.owner.get(&format!("{BUCKET}/recording?name=call")).await.is(200).json()["lock"]["hold"], true);
    site.owner.get(&record("acme", "anna")).await.is(403);
    as_owner(&site, "subjects lift r");
    site.has("eu-1", "anna").await;
}

#[tokio::test]
async fn later_locks_and_revocations_outlast_a_restore_and_constraints_wait_for_all_regions() {
    let mut site = Site::on(backed_up("eu,us", "1").await, &["eu", "us"]).await;
    let owner = &site.owner;
    owner.patch(BUCKET, json!({"object_lock": true, "versioning": "enabled"})).await.is(200);
    site.write("eu-1", "call").await;
    let mut secrets = Vec::new();
    for name in ["disabled", "narrowed"] {
        let grants = json!([{"role": "agent", "tables": {"contacts": null, "calls": null}}]);
        let created = owner.post("/v1/programs", json!({"name": name, "tenant": "acme", "grants": grants})).await;
        secrets.push(site.bed.client("eu-1").with(created.is(201).json()["secret"].as_str().unwrap()));
    }
    // The first scheduled backup may not have been made yet.
    back_up(&site.bed, &site.admin);
    let at = now().await;
    owner.patch("/v1/programs/disabled", json!({"disabled": true})).await.is(200);
    owner
        .patch("/v1/programs/narrowed", json!({"grants": [{"role": "agent", "tables": {"calls": null}}]}))
        .await
        .is(200);
    owner.put(&format!("{BUCKET}/recording/lock?name=call"), json!({"hold": true})).await.is(204);
    for node in ["us-1", "eu-1"] {
        site.ask_at(node);
        back_up(&site.bed, &site.admin);
    }
    for node in ["eu-1", "us-1"] {
        destroy(&mut site.bed, node);
        done(&restore(&site.bed, node, &["--at", &at]));
    }
    site.bed.restart("eu-1").await;
    let call = format!("{BUCKET}/recording?name=call");
    site.app("eu-1").get(&record("acme", "call")).await.is(200);
    site.app("eu-1").get(&call).await.is(503);
    secrets[0].get(&record("acme", "call")).await.is(401);
    secrets[1].get(&record("acme", "call")).await.is(404);
    site.bed.spawn("us-1", &["--rejoin"]);
    site.bed.ready("us-1").await;
    for node in ["eu-1", "us-1"] {
        site.has(node, "call").await;
        assert_eq!(site.app(node).get(&call).await.json()["lock"]["hold"], true);
    }
}

#[tokio::test]
async fn a_region_whose_backups_are_from_before_a_tenant_came_copies_it_from_another_restored_one() {
    let mut site = Site::on(backed_up("eu,us", "1").await, &["eu"]).await;
    site.write("eu-1", "call").await;
    done(&site.run("cluster compare"));
    site.ask_at("us-1");
    back_up(&site.bed, &site.admin);
    let folder = std::path::Path::new(&site.bed.path("backups")).join(&site.bed.cluster.name).join("us");
    let earlier = crate::backups::files(&folder);
    done(&site.run("tenants move acme --regions eu,us --yes"));
    site.ask_at("eu-1");
    back_up(&site.bed, &site.admin);
    let nodes = ["eu-1", "us-1"];
    nodes.iter().for_each(|node| destroy(&mut site.bed, node));
    crate::backups::files(&folder)
        .iter()
        .filter(|file| !earlier.contains(file))
        .for_each(|file| fs::remove_file(file).unwrap());
    for node in nodes {
        done(&restore(&site.bed, node, &[]));
    }
    crate::restores::start(&mut site.bed, &nodes).await;
    assert_ne!(site.app("us-1").get(&record("acme", "call")).await.status, 404);
    site.has("us-1", "call").await;
}

#[tokio::test]
async fn a_certificate_lists_the_events_that_stay_and_no_restore_brings_the_person_back() {
    const PHONE: &str = "+41445550102";
    let mut site = Site::on(backed_up("eu,us,ap", "1").await, &["eu", "us"]).await;
    let subjects = |site: &Site, line: &str| {
        run(&site.bed, &site.owner, &format!("subjects {line}").split(' ').collect::<Vec<_>>())
    };
    let owner = site.owner.clone();
    let recordings = format!("{BUCKET}/recordings");
    site.admin.patch("/v1/retention", json!({"logs": {"changes": 1}})).await.is(200);
    // Once this is overwritten, only the backup links it to the person.
    owner.post(&recordings, json!({"name": "a", "content": "AAAA", "metadata": {"caller": PHONE}})).await.is(201);
    owner.put(&record("acme", "c-9"), json!({"fields": {"name": "044 555 01 02"}})).await.is(201);
    let sender = person(&owner, "pbx", "acme", json!([{"role": "soc"}])).await;
    let event = json!({"message": format!("call from {PHONE}")}).to_string();
    assert!(
        sender
            .ask(reqwest::Method::POST, "/v1/events")
            .body("application/x-ndjson", event)
            .send()
            .await
            .status
            .is_success()
    );
    back_up(&site.bed, &site.admin);
    let at = now().await;
    owner.post(&recordings, json!({"name": "a", "content": "BBBB"})).await.is(201);
    owner.ask(reqwest::Method::DELETE, &record("acme", "c-9")).header("if-match", "*").send().await.is(204);

    done(&subjects(&site, "open r --right erasure"));
    site.bed.kill("us-1");
    until("the control group has a leader", async || subjects(&site, "lift r").status.success().then_some(())).await;
    fails(&subjects(&site, &format!("find r {PHONE}")), "left out region us");
    fails(&subjects(&site, "erase r --yes"), "left out region us");
    site.bed.spawn("us-1", &[]);
    site.bed.ready("us-1").await;
    let found = done(&subjects(&site, "find r"));
    assert!(found.contains("contacts/c-9") && found.contains("audit log"), "{found}");
    done(&subjects(&site, "erase r --yes"));
    let list = async || {
        Some(done(&run(&site.bed, &owner, &["erasures", "list"]))).filter(|list| list.contains("was verified"))
    };
    let certificate = until("the erasure is verified", list).await;
    assert!(certificate.contains("leaves events in region eu (1), until"), "{certificate}");
    assert!(certificate.contains("- alerts, incidents and tickets: they are evidence"), "{certificate}");
    let requested_ms = owner.get("/v1/erasures").await.is(200).json()["erasures"][0]["requested_ms"].as_u64();
    assert!(site.admin.get("/v1/backups").await.is(200).json()["last"]["moment_ms"].as_u64() >= requested_ms);

    back_up(&site.bed, &site.admin);
    // The changes after the first backup have expired, so that one stands in.
    let said = done(&from_eu(&site, &format!("recordings acme/calls --into old --at {at} --accept-gap")));
    assert!(said.contains("0 versions restored, 1 are erased"), "{said}");
    done(&from_eu(&site, &format!("tables acme/contacts --at {at} --suffix=-old --accept-gap")));
    assert_eq!(owner.get(&format!("{TENANT}/tables/contacts-old/count")).await.is(200).json()["count"], 0);
}

#[tokio::test]
async fn a_restore_under_change_control_says_what_each_approval_is_for() {
    let site = Site::on(backed_up("eu", "1").await, &["eu"]).await;
    let bob = person(&site.owner, "bob", "acme", json!([{"role": "tenant-admin"}])).await;
    site.owner.patch("/v1/tenants/acme/tables/contacts", json!({"history_days": 9})).await.is(200);
    site.write("eu-1", "anna").await;
    back_up(&site.bed, &site.admin);
    let line = format!("tables acme/contacts --at {}", now().await);
    done(&run(&site.bed, &site.owner, &["registers", "put", "safeguard", "changes"]));
    back_up(&site.bed, &site.admin);
    for (proposal, state) in [("1", "and later another"), ("2", "has its records")] {
        let told = said(&from_eu(&site, &line));
        assert!(told.contains(state) && told.contains("--at") && !told.contains("nothing was changed"), "{told}");
        done(&run(&site.bed, &bob, &["proposals", "approve", proposal]));
    }
    done(&from_eu(&site, &line));
}

#[tokio::test]
async fn the_restore_of_a_tenant_names_a_region_that_is_away() {
    let mut site = Site::on(backed_up("eu,us,ap", "1").await, &["eu", "us"]).await;
    site.write("eu-1", "anna").await;
    back_up(&site.bed, &site.admin);
    site.bed.stop("us-1").await;
    let said = done(&from_eu(&site, "tenant acme --yes"));
    assert!(said.contains("region us is away") && said.contains("keep it") && !said.contains("delete it"), "{said}");
}

#[tokio::test]
async fn restored_recordings_that_will_expire_again_are_named() {
    let site = Site::on(backed_up("eu", "1").await, &["eu"]).await;
    site.write("eu-1", "old").await;
    back_up(&site.bed, &site.admin);
    let at = now().await;
    done(&site.run("retention change acme/calls=2s --yes"));
    until("the recording has expired", async || site.recordings("eu-1").is_empty().then_some(())).await;
    // The hold keeps it from expiring again while it is being restored.
    let hold = json!({"holds": [{"tenant": "acme", "reason": "file 7"}]});
    site.admin.patch("/v1/retention", hold).await.is(200);
    back_up(&site.bed, &site.admin);
    let said = done(&from_eu(&site, &format!("recordings acme/calls --at {at}")));
    assert!(said.contains("old is older than the retention period") && said.contains("1 of them are purged"), "{said}");
}
