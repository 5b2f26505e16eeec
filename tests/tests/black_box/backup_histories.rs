//! Backups after a region's past has changed: by a rollback of its disk, a wrong clock, or a lost disk.

use crate::backup_chains::{manifests, restores, sign_again};
use crate::backups::{back_up, backed_up, done, fails, now};
use crate::bed::{holdfast, program, said, until};
use crate::certificates::shifted;
use crate::live_restores::from_eu;
use crate::people::record;
use crate::restores::{destroy, restore};
use crate::settings::append;
use crate::site::Site;
use serde_json::{Value, json};
use std::fs;
use std::process::Command;

fn alerts(site: &Site) -> String {
    done(&site.run("audit list --action backup.overdue --json"))
}

#[tokio::test]
async fn a_region_that_was_rolled_back_begins_a_new_chain_and_raises_the_alert() {
    let mut site = Site::on(backed_up("eu", "1").await, &["eu"]).await;
    let [data, snapshot, backups, away] =
        ["nodes/eu-1/data", "snapshot", "backups", "away"].map(|name| site.bed.path(name));
    site.write("eu-1", "first").await;
    back_up(&site.bed, &site.admin);
    site.bed.stop("eu-1").await;
    done(&Command::new("cp").args(["-a", &data, &snapshot]).output().unwrap());
    site.bed.restart("eu-1").await;
    site.write("eu-1", "lost").await;
    back_up(&site.bed, &site.admin);
    assert!(!alerts(&site).contains("rolled back"));

    site.bed.kill("eu-1");
    fs::remove_dir_all(&data).and_then(|()| fs::rename(&snapshot, &data)).unwrap();
    // All counters overtake those of the last backup before the region sees it.
    fs::rename(&backups, &away).unwrap();
    site.bed.restart("eu-1").await;
    for number in 0..8 {
        site.write("eu-1", &format!("later-{number}")).await;
        assert!(!site.run("backups create").status.success());
    }
    fs::rename(&away, &backups).unwrap();
    back_up(&site.bed, &site.admin);
    done(&holdfast(&[
        "backups",
        "verify",
        "--config",
        &site.bed.config("eu-1"),
        "--identity",
        &site.bed.path("backup.key"),
    ]));
    assert!(alerts(&site).contains("rolled back"));
    restores(&mut site, &["first", "later-0", "later-7"]).await;
    site.app("eu-1").get(&record("acme", "lost")).await.is(404);
}

/// Returns the time of the last backup.
fn last_moment(site: &Site) -> String {
    let list = done(&holdfast(&["backups", "list", "--config", &site.bed.config("eu-1")]));
    list.split_whitespace().rfind(|word| word.ends_with('Z')).unwrap().to_owned()
}

#[tokio::test]
async fn after_a_start_with_the_clock_ahead_a_moment_is_restored_or_refused() {
    let mut site = Site::on(backed_up("eu", "1").await, &["eu"]).await;
    site.write("eu-1", "first").await;
    back_up(&site.bed, &site.admin);
    site.bed.kill("eu-1");
    fs::write(site.bed.path("clock"), "+10m").unwrap();
    site.bed.spawn_as(shifted(&site.bed, program()), "eu-1", &[]);
    site.bed.ready("eu-1").await;
    site.write("eu-1", "ahead").await;
    site.owner
        .post("/v1/tenants/acme/tables", json!({"name": "notes", "fields": [{"name": "a", "kind": "text"}]}))
        .await
        .is(201);
    let during = now().await;
    back_up(&site.bed, &site.admin);
    fails(&from_eu(&site, &format!("tables acme --dry-run --at {during}")), "a clock was wrong");

    site.bed.kill("eu-1");
    site.bed.restart("eu-1").await;
    back_up(&site.bed, &site.admin);
    site.write("eu-1", "second").await;
    // This change inherits the stamp from the future.
    let rename = async |name| site.owner.patch(&record("acme", "ahead"), json!({"set": {"name": name}})).await.is(200);
    rename("before").await;
    back_up(&site.bed, &site.admin);
    let at = now().await;
    for key in ["first", "second"] {
        site.owner.ask(reqwest::Method::DELETE, &record("acme", key)).header("if-match", "*").send().await.is(204);
    }
    let doubtful = {
        back_up(&site.bed, &site.admin);
        rename("after").await;
        now().await
    };
    back_up(&site.bed, &site.admin);
    for at in [during, doubtful] {
        fails(&from_eu(&site, &format!("tables acme --dry-run --at {at}")), "a clock was wrong");
    }
    let config = site.bed.config("eu-1");
    let key = site.bed.path("backup.key");
    done(&holdfast(&["backups", "verify", "--config", &config, "--identity", &key, "--at", &at]));
    let said = done(&from_eu(&site, &format!("tables acme --at {at}")));
    assert!(said.contains("3 records of contacts") && said.contains("0 records of notes"), "{said}");
    let restored = site.owner.get("/v1/tenants/acme/tables/contacts-restored/records/ahead").await;
    assert_eq!(restored.is(200).json()["fields"]["name"], "before");
}

#[tokio::test]
async fn the_advice_after_a_lost_disk_brings_the_audit_log_back() {
    let mut site = Site::on(backed_up("eu,us", "1").await, &["eu"]).await;
    site.write("eu-1", "anna").await;
    back_up(&site.bed, &site.admin);
    let entries = async |site: &Site| site.admin.get("/v1/audit/entries?action=backup.create").await.is(200).json();
    let first = entries(&site).await["entries"][0]["event"].clone();
    // The last backup lacks its own entry.
    let number = back_up(&site.bed, &site.admin)["number"].as_u64().unwrap();
    let has_entry =
        async |site: &Site| entries(site).await["entries"].as_array().unwrap().iter().any(|one| one["event"] == first);
    destroy(&mut site.bed, "eu-1");
    site.bed.spawn("eu-1", &["--rejoin"]);
    site.bed.ready("eu-1").await;
    let warning = async |site: &Site, of: u64| {
        let text = format!("to {of} have an audit log");
        until(&text, async || Some(said(&site.run("backups status"))).filter(|said| said.contains(&text))).await
    };
    let advice = warning(&site, number).await;
    assert!(!has_entry(&site).await && said(&site.run("cluster status")).contains("holdfast restore region"));
    let between = back_up(&site.bed, &site.admin)["number"].as_u64().unwrap();

    destroy(&mut site.bed, "eu-1");
    done(&restore(&site.bed, "eu-1", &["--at", advice.split_once("--at ").unwrap().1.split_once('`').unwrap().0]));
    site.bed.spawn("eu-1", &["--rejoin"]);
    site.bed.ready("eu-1").await;
    site.has("eu-1", "anna").await;
    // The first log is no longer reported as lost, but the short one in between is.
    warning(&site, between).await;
    assert!(has_entry(&site).await);
    site.bed.stop("eu-1").await;
    append(&site.bed.config("eu-1"), &format!("release_through = {between}\n"));
    site.bed.restart("eu-1").await;
    until("the warning ends", async || (!done(&site.run("backups status")).contains("audit log")).then_some(())).await;
}

#[tokio::test]
async fn a_restart_does_not_pass_for_a_backup() {
    let mut site = Site::on(backed_up("eu", "1").await, &["eu"]).await;
    let moment_ms = back_up(&site.bed, &site.admin)["moment_ms"].as_f64().unwrap();
    site.bed.stop("eu-1").await;
    fs::remove_dir_all(site.bed.path("backups")).unwrap();
    site.bed.restart("eu-1").await;
    let covered = until("the metric is there", async || {
        let metrics = site.bed.plain("eu-1", "/metrics").await?.1;
        metrics.lines().find(|line| line.contains("covered_until\""))?.rsplit(' ').next()?.parse::<f64>().ok()
    });
    assert_eq!((covered.await * 1_000.0).round(), moment_ms);
}

#[tokio::test]
async fn after_the_signing_key_is_replaced_earlier_backups_verify_and_the_former_key_signs_no_more() {
    let mut site = Site::on(backed_up("eu", "1").await, &["eu"]).await;
    site.write("eu-1", "first").await;
    back_up(&site.bed, &site.admin);
    let at = last_moment(&site);
    let config = site.bed.config("eu-1");
    let former = site.admin.get("/v1/backups").await.json()["signer"].as_str().unwrap().to_owned();
    site.bed.stop("eu-1").await;
    fs::write(site.bed.path("nodes/eu-1/signing.key"), "A".repeat(43) + "=\n").unwrap();
    append(&config, "signing_key = 'signing.key'\n");
    site.bed.restart("eu-1").await;
    site.write("eu-1", "second").await;
    back_up(&site.bed, &site.admin);
    assert!(!done(&site.run("backups status")).contains(&former) && !alerts(&site).contains("broken"));
    let verify = |more: &[&str]| holdfast(&[&["backups", "verify", "--config", &config], more].concat());
    done(&verify(&["--at", &at]));
    fails(&verify(&["--signer", &former]), "not signed by the key of its region");
    restores(&mut site, &["first", "second"]).await;

    // Forge the last backup by signing it with the old key.
    site.bed.kill("eu-1");
    let (_, text, path) = manifests(&site, "eu").pop().unwrap();
    fs::write(path, sign_again(&site, &text, text.lines().next().unwrap())).unwrap();
    fails(&verify(&[]), "not signed by the key of its region");
}

/// Changes the manifests from a number on as an earlier release would have written them, and signs them again.
fn rewrite(site: &Site, first: u64, change: impl Fn(&Value, &str) -> String) {
    let mut digests = [String::new(), String::new()];
    for (manifest, text, path) in manifests(site, "eu").iter().filter(|(one, ..)| one["number"].as_u64() >= Some(first))
    {
        let json = text.lines().next().unwrap();
        let changed = change(manifest, json).replace(&digests[0], &digests[1]);
        fs::write(path, sign_again(site, text, &changed)).unwrap();
        digests = [json, &changed].map(|json| blake3::hash(json.as_bytes()).to_string());
    }
}

#[tokio::test]
async fn misdated_and_forked_chains_of_earlier_releases_are_found() {
    let mut site = Site::on(backed_up("eu", "1").await, &["eu"]).await;
    let first = back_up(&site.bed, &site.admin)["number"].as_u64().unwrap();
    site.write("eu-1", "ahead").await;
    back_up(&site.bed, &site.admin);
    site.write("eu-1", "corrected").await;
    let at = now().await;
    let last_ms = back_up(&site.bed, &site.admin)["moment_ms"].as_u64().unwrap();
    site.bed.stop("eu-1").await;

    // Earlier releases repeated the time of a backup from the future. This time is too near for the command to detect
    // it by its own clock.
    rewrite(&site, first + 1, |manifest, json| {
        json.replace(
            &format!(r#""moment_ms":{}"#, manifest["moment_ms"]),
            &format!(r#""moment_ms":{}"#, last_ms + 5_000),
        )
    });
    let config = site.bed.config("eu-1");
    let key = site.bed.path("backup.key");
    let verify = |at: &str| holdfast(&["backups", "verify", "--config", &config, "--identity", &key, "--at", at]);
    fails(&verify(&at), "a clock was wrong");
    done(&verify(&last_moment(&site)));

    // Earlier releases continued a chain whose history the region does not have.
    rewrite(&site, first + 1, |manifest, json| {
        let parts = manifest["parts"].as_object().unwrap().iter();
        let parts =
            parts.filter(|(name, _)| manifest["number"] == first + 1 && *name != "control").map(|(_, part)| part);
        parts.fold(json.to_owned(), |json, part| {
            json.replace(part["state"]["audit_root"].as_str().unwrap(), &"0".repeat(64))
        })
    });
    fails(
        &holdfast(&["backups", "verify", "--config", &config, "--identity", &key]),
        "differs from the one that was backed up",
    );
    until("the time of the last backup has come", async || (now().await > last_moment(&site)).then_some(())).await;
    site.bed.restart("eu-1").await;
    back_up(&site.bed, &site.admin);
    assert!(alerts(&site).contains(&format!("backup {} has changes that the region lacks", first + 1)));
    restores(&mut site, &["ahead", "corrected"]).await;
}
