//! Backups after a region's past has changed: by a rollback of its disk, a wrong clock, or a lost disk.

use crate::backup_chains::{read_manifests, resign_manifest, restore_and_expect};
use crate::backups::{back_up, expect_failure, expect_success, start_with_backups, timestamp_now};
use crate::certificates::fake_clock_command;
use crate::fixture::Fixture;
use crate::harness::{binary_path, holdfast, output_text, wait_until};
use crate::live_restores::run_live_restore;
use crate::people::record_path;
use crate::restores::{restore_region, wipe_node};
use crate::settings::append_to_file;
use serde_json::{Value, json};
use std::fs;
use std::process::Command;

fn backup_alerts(fixture: &Fixture) -> String {
    expect_success(&fixture.run("audit list --action backup.overdue --json"))
}

#[tokio::test]
async fn region_rollback_causes_new_backup_chain_and_alert() {
    let mut fixture = Fixture::new(start_with_backups("eu", "1").await, &["eu"]).await;
    let [data, snapshot, backups, unmounted] =
        ["nodes/eu-1/data", "snapshot", "backups", "away"].map(|name| fixture.cluster.path(name));
    fixture.write_sample("eu-1", "first").await;
    back_up(&fixture.cluster, &fixture.admin);
    fixture.cluster.stop("eu-1").await;
    expect_success(&Command::new("cp").args(["-a", &data, &snapshot]).output().unwrap());
    fixture.cluster.restart("eu-1").await;
    fixture.write_sample("eu-1", "lost").await;
    back_up(&fixture.cluster, &fixture.admin);
    assert!(!backup_alerts(&fixture).contains("rolled back"));

    fixture.cluster.kill("eu-1");
    fs::remove_dir_all(&data).and_then(|()| fs::rename(&snapshot, &data)).unwrap();
    // Hide the backups until all of the region's counters have passed the counters in the last backup.
    fs::rename(&backups, &unmounted).unwrap();
    fixture.cluster.restart("eu-1").await;
    for number in 0..8 {
        fixture.write_sample("eu-1", &format!("later-{number}")).await;
        assert!(!fixture.run("backups create").status.success());
    }
    fs::rename(&unmounted, &backups).unwrap();
    back_up(&fixture.cluster, &fixture.admin);
    expect_success(&holdfast(&[
        "backups",
        "verify",
        "--config",
        &fixture.cluster.config_path("eu-1"),
        "--identity",
        &fixture.cluster.path("backup.key"),
    ]));
    assert!(backup_alerts(&fixture).contains("rolled back"));
    restore_and_expect(&mut fixture, &["first", "later-0", "later-7"]).await;
    fixture.app_client("eu-1").get(&record_path("acme", "lost")).await.assert_status(404);
}

/// Returns the time of the last backup.
fn last_backup_time(fixture: &Fixture) -> String {
    let list = expect_success(&holdfast(&["backups", "list", "--config", &fixture.cluster.config_path("eu-1")]));
    list.split_whitespace().rfind(|word| word.ends_with('Z')).unwrap().to_owned()
}

#[tokio::test]
async fn restore_rejects_only_times_affected_by_clock_skew() {
    let mut fixture = Fixture::new(start_with_backups("eu", "1").await, &["eu"]).await;
    fixture.write_sample("eu-1", "first").await;
    back_up(&fixture.cluster, &fixture.admin);
    fixture.cluster.kill("eu-1");
    fs::write(fixture.cluster.path("clock"), "+10m").unwrap();
    fixture.cluster.spawn_command(fake_clock_command(&fixture.cluster, binary_path()), "eu-1", &[]);
    fixture.cluster.wait_ready("eu-1").await;
    fixture.write_sample("eu-1", "ahead").await;
    fixture
        .owner
        .post("/v1/tenants/acme/tables", json!({"name": "notes", "fields": [{"name": "a", "kind": "text"}]}))
        .await
        .assert_status(201);
    let during_skew = timestamp_now().await;
    back_up(&fixture.cluster, &fixture.admin);
    expect_failure(
        &run_live_restore(&fixture, &format!("tables acme --dry-run --at {during_skew}")),
        "a clock was wrong",
    );

    fixture.cluster.kill("eu-1");
    fixture.cluster.restart("eu-1").await;
    back_up(&fixture.cluster, &fixture.admin);
    fixture.write_sample("eu-1", "second").await;
    // This change inherits the stamp from the future.
    let rename = async |name| {
        fixture.owner.patch(&record_path("acme", "ahead"), json!({"set": {"name": name}})).await.assert_status(200)
    };
    rename("before").await;
    back_up(&fixture.cluster, &fixture.admin);
    let restore_time = timestamp_now().await;
    for key in ["first", "second"] {
        fixture
            .owner
            .request(reqwest::Method::DELETE, &record_path("acme", key))
            .header("if-match", "*")
            .send()
            .await
            .assert_status(204);
    }
    let ambiguous = {
        back_up(&fixture.cluster, &fixture.admin);
        rename("after").await;
        timestamp_now().await
    };
    back_up(&fixture.cluster, &fixture.admin);
    for restore_time in [during_skew, ambiguous] {
        expect_failure(
            &run_live_restore(&fixture, &format!("tables acme --dry-run --at {restore_time}")),
            "a clock was wrong",
        );
    }
    let config = fixture.cluster.config_path("eu-1");
    let key = fixture.cluster.path("backup.key");
    expect_success(&holdfast(&["backups", "verify", "--config", &config, "--identity", &key, "--at", &restore_time]));
    let output = expect_success(&run_live_restore(&fixture, &format!("tables acme --at {restore_time}")));
    assert!(output.contains("3 records of contacts") && output.contains("0 records of notes"), "{output}");
    let restored = fixture.owner.get("/v1/tenants/acme/tables/contacts-restored/records/ahead").await;
    assert_eq!(restored.assert_status(200).json()["fields"]["name"], "before");
}

#[tokio::test]
async fn restore_suggested_by_status_recovers_lost_audit_log() {
    let mut fixture = Fixture::new(start_with_backups("eu,us", "1").await, &["eu"]).await;
    fixture.write_sample("eu-1", "anna").await;
    back_up(&fixture.cluster, &fixture.admin);
    let entries = async |fixture: &Fixture| {
        fixture.admin.get("/v1/audit/entries?action=backup.create").await.assert_status(200).json()
    };
    let first = entries(&fixture).await["entries"][0]["event"].clone();
    // The last backup lacks its own entry.
    let number = back_up(&fixture.cluster, &fixture.admin)["number"].as_u64().unwrap();
    let has_entry = async |fixture: &Fixture| {
        entries(fixture).await["entries"].as_array().unwrap().iter().any(|item| item["event"] == first)
    };
    wipe_node(&mut fixture.cluster, "eu-1");
    fixture.cluster.spawn("eu-1", &["--rejoin"]);
    fixture.cluster.wait_ready("eu-1").await;
    let wait_for_warning = async |fixture: &Fixture, backup_number: u64| {
        let text = format!("to {backup_number} have an audit log");
        wait_until(&text, async || {
            Some(output_text(&fixture.run("backups status"))).filter(|output| output.contains(&text))
        })
        .await
    };
    let advice = wait_for_warning(&fixture, number).await;
    assert!(
        !has_entry(&fixture).await && output_text(&fixture.run("cluster status")).contains("holdfast restore region")
    );
    let between = back_up(&fixture.cluster, &fixture.admin)["number"].as_u64().unwrap();

    wipe_node(&mut fixture.cluster, "eu-1");
    expect_success(&restore_region(
        &fixture.cluster,
        "eu-1",
        &["--at", advice.split_once("--at ").unwrap().1.split_once('`').unwrap().0],
    ));
    fixture.cluster.spawn("eu-1", &["--rejoin"]);
    fixture.cluster.wait_ready("eu-1").await;
    fixture.wait_for_sample("eu-1", "anna").await;
    // The first log is no longer reported as lost, but the short one in between is.
    wait_for_warning(&fixture, between).await;
    assert!(has_entry(&fixture).await);
    fixture.cluster.stop("eu-1").await;
    append_to_file(&fixture.cluster.config_path("eu-1"), &format!("release_through = {between}\n"));
    fixture.cluster.restart("eu-1").await;
    wait_until("the warning ends", async || {
        (!expect_success(&fixture.run("backups status")).contains("audit log")).then_some(())
    })
    .await;
}

#[tokio::test]
async fn node_restart_does_not_change_last_backup_time_metric() {
    let mut fixture = Fixture::new(start_with_backups("eu", "1").await, &["eu"]).await;
    let moment_ms = back_up(&fixture.cluster, &fixture.admin)["moment_ms"].as_f64().unwrap();
    fixture.cluster.stop("eu-1").await;
    fs::remove_dir_all(fixture.cluster.path("backups")).unwrap();
    fixture.cluster.restart("eu-1").await;
    let covered = wait_until("the metric is there", async || {
        let metrics = fixture.cluster.http_get("eu-1", "/metrics").await?.1;
        metrics.lines().find(|line| line.contains("covered_until\""))?.rsplit(' ').next()?.parse::<f64>().ok()
    });
    assert_eq!((covered.await * 1_000.0).round(), moment_ms);
}

#[tokio::test]
async fn replaced_signing_key_verifies_only_older_backups() {
    let mut fixture = Fixture::new(start_with_backups("eu", "1").await, &["eu"]).await;
    fixture.write_sample("eu-1", "first").await;
    back_up(&fixture.cluster, &fixture.admin);
    let restore_time = last_backup_time(&fixture);
    let config = fixture.cluster.config_path("eu-1");
    let old_signer = fixture.admin.get("/v1/backups").await.json()["signer"].as_str().unwrap().to_owned();
    fixture.cluster.stop("eu-1").await;
    fs::write(fixture.cluster.path("nodes/eu-1/signing.key"), "A".repeat(43) + "=\n").unwrap();
    append_to_file(&config, "signing_key = 'signing.key'\n");
    fixture.cluster.restart("eu-1").await;
    fixture.write_sample("eu-1", "second").await;
    back_up(&fixture.cluster, &fixture.admin);
    assert!(
        !expect_success(&fixture.run("backups status")).contains(&old_signer)
            && !backup_alerts(&fixture).contains("broken")
    );
    let verify = |extra: &[&str]| holdfast(&[&["backups", "verify", "--config", &config], extra].concat());
    expect_success(&verify(&["--at", &restore_time]));
    expect_failure(&verify(&["--signer", &old_signer]), "not signed by the key of its region");
    restore_and_expect(&mut fixture, &["first", "second"]).await;

    // Forge the last backup by signing it with the old key.
    fixture.cluster.kill("eu-1");
    let (_, text, path) = read_manifests(&fixture, "eu").pop().unwrap();
    fs::write(path, resign_manifest(&fixture, &text, text.lines().next().unwrap())).unwrap();
    expect_failure(&verify(&[]), "not signed by the key of its region");
}

/// Changes the manifests from a number on as an earlier release would have written them, and signs them again.
fn rewrite_manifests(fixture: &Fixture, first_number: u64, change: impl Fn(&Value, &str) -> String) {
    let mut digests = [String::new(), String::new()];
    for (manifest, text, path) in
        read_manifests(fixture, "eu").iter().filter(|(item, ..)| item["number"].as_u64() >= Some(first_number))
    {
        let json = text.lines().next().unwrap();
        let changed = change(manifest, json).replace(&digests[0], &digests[1]);
        fs::write(path, resign_manifest(fixture, text, &changed)).unwrap();
        digests = [json, &changed].map(|json| blake3::hash(json.as_bytes()).to_string());
    }
}

#[tokio::test]
async fn misdated_or_forked_backups_from_older_releases_are_detected() {
    let mut fixture = Fixture::new(start_with_backups("eu", "1").await, &["eu"]).await;
    let first = back_up(&fixture.cluster, &fixture.admin)["number"].as_u64().unwrap();
    fixture.write_sample("eu-1", "ahead").await;
    back_up(&fixture.cluster, &fixture.admin);
    fixture.write_sample("eu-1", "corrected").await;
    let restore_time = timestamp_now().await;
    let last_ms = back_up(&fixture.cluster, &fixture.admin)["moment_ms"].as_u64().unwrap();
    fixture.cluster.stop("eu-1").await;

    // Earlier releases repeated the time of a backup from the future. This time is too near for the command to detect
    // it by its own clock.
    rewrite_manifests(&fixture, first + 1, |manifest, json| {
        json.replace(
            &format!(r#""moment_ms":{}"#, manifest["moment_ms"]),
            &format!(r#""moment_ms":{}"#, last_ms + 5_000),
        )
    });
    let config = fixture.cluster.config_path("eu-1");
    let key = fixture.cluster.path("backup.key");
    let verify = |restore_time: &str| {
        holdfast(&["backups", "verify", "--config", &config, "--identity", &key, "--at", restore_time])
    };
    expect_failure(&verify(&restore_time), "a clock was wrong");
    expect_success(&verify(&last_backup_time(&fixture)));

    // Earlier releases continued a chain whose history the region does not have.
    rewrite_manifests(&fixture, first + 1, |manifest, json| {
        let parts = manifest["parts"].as_object().unwrap().iter();
        let parts =
            parts.filter(|(name, _)| manifest["number"] == first + 1 && *name != "control").map(|(_, part)| part);
        parts.fold(json.to_owned(), |json, part| {
            json.replace(part["state"]["audit_root"].as_str().unwrap(), &"0".repeat(64))
        })
    });
    expect_failure(
        &holdfast(&["backups", "verify", "--config", &config, "--identity", &key]),
        "differs from the one that was backed up",
    );
    wait_until("the time of the last backup has come", async || {
        (timestamp_now().await > last_backup_time(&fixture)).then_some(())
    })
    .await;
    fixture.cluster.restart("eu-1").await;
    back_up(&fixture.cluster, &fixture.admin);
    assert!(backup_alerts(&fixture).contains(&format!("backup {} has changes that the region lacks", first + 1)));
    restore_and_expect(&mut fixture, &["ahead", "corrected"]).await;
}
