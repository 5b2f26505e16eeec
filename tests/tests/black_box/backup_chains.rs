//! Backup chains: a region detects missing and damaged files, a trial restore writes no backups, and regions are
//! restored independently.

use crate::backups::{
    back_up, expect_failure, expect_success, format_date, list_files, start_with_backups, timestamp_now,
};
use crate::fixture::Fixture;
use crate::harness::{holdfast, output_text, wait_until};
use crate::people::record_path;
use crate::restores::{restore_region, start_restored, wipe_node};
use aws_lc_rs::signature::Ed25519KeyPair;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};

fn backup_files(fixture: &Fixture) -> Vec<PathBuf> {
    let mut paths = list_files(Path::new(&fixture.cluster.path("backups")));
    paths.sort();
    paths
}

async fn wait_for_log(fixture: &Fixture, text: &str) {
    wait_until(text, async || {
        fs::read_to_string(fixture.cluster.log_path("eu-1")).unwrap().contains(text).then_some(())
    })
    .await;
}

/// Destroys the disk of `eu-1`, restores its latest backup, and checks that these names were restored.
pub async fn restore_and_expect(fixture: &mut Fixture, names: &[&str]) {
    wipe_node(&mut fixture.cluster, "eu-1");
    expect_success(&restore_region(&fixture.cluster, "eu-1", &[]));
    fixture.cluster.restart("eu-1").await;
    for name in names {
        fixture.wait_for_sample("eu-1", name).await;
    }
}

#[tokio::test]
async fn new_backup_chain_starts_when_backup_file_is_missing() {
    let mut fixture = Fixture::new(start_with_backups("eu", "1").await, &["eu"]).await;
    fixture.write_sample("eu-1", "first").await;
    back_up(&fixture.cluster, &fixture.admin);
    for file in backup_files(&fixture)
        .into_iter()
        .filter(|file| file.extension().is_none_or(|extension| extension != "manifest"))
    {
        fs::remove_file(file).unwrap();
    }
    fixture.write_sample("eu-1", "second").await;
    back_up(&fixture.cluster, &fixture.admin);
    wait_for_log(&fixture, "of its files are missing").await;
    restore_and_expect(&mut fixture, &["first", "second"]).await;
}

#[tokio::test]
async fn files_missing_from_backups_raise_an_alert() {
    let mut fixture = Fixture::new(start_with_backups("eu", "1").await, &["eu"]).await;
    fixture.write_sample("eu-1", "first").await;
    back_up(&fixture.cluster, &fixture.admin);
    expect_success(&fixture.run("backups create --full"));
    let should_delete =
        |file: &PathBuf| ["0000000001-data-0", ".recordings/"].iter().any(|part| file.to_str().unwrap().contains(part));
    backup_files(&fixture).into_iter().filter(should_delete).for_each(|file| fs::remove_file(file).unwrap());
    back_up(&fixture.cluster, &fixture.admin);
    for text in ["1 files of recordings are gone", "the earlier chain"] {
        wait_until(text, async || {
            expect_success(&fixture.run("audit list --action backup.overdue --json")).contains(text).then_some(())
        })
        .await;
        // Earlier chains are inspected daily, and under each new lease.
        fixture.cluster.stop("eu-1").await;
        fixture.cluster.restart("eu-1").await;
    }
}

#[tokio::test]
async fn backup_compliance_check_fails_when_earlier_chain_is_damaged() {
    let mut fixture = Fixture::new(start_with_backups("eu", "1").await, &["eu"]).await;
    expect_success(&fixture.run("controls setup"));
    back_up(&fixture.cluster, &fixture.admin);
    expect_success(&fixture.run("backups create --full"));
    fixture.cluster.stop("eu-1").await;
    let file =
        backup_files(&fixture).into_iter().find(|file| file.to_str().unwrap().contains("0000000001-control")).unwrap();
    fs::write(file, "damaged").unwrap();
    fixture.cluster.restart("eu-1").await;
    wait_for_log(&fixture, "the earlier chain").await;
    let has_failed =
        async || output_text(&fixture.run("controls explain tom-9.a")).contains("lost or damaged").then_some(());
    wait_until("the measure fails", has_failed).await;
}

#[tokio::test]
async fn trial_restore_of_cluster_creates_no_new_backups() {
    let mut fixture = Fixture::new(start_with_backups("eu", "1").await, &["eu"]).await;
    fixture.write_sample("eu-1", "first").await;
    back_up(&fixture.cluster, &fixture.admin);
    fixture.write_sample("eu-1", "second").await;
    fixture.cluster.stop("eu-1").await;
    let data = fixture.cluster.path("nodes/eu-1/data");
    let original = fixture.cluster.path("original");
    let before = backup_files(&fixture);
    fs::rename(&data, &original).unwrap();

    expect_success(&restore_region(&fixture.cluster, "eu-1", &["--trial"]));
    expect_failure(
        &holdfast(&["start", "--config", &fixture.cluster.config_path("eu-1"), "--rejoin"]),
        "joins no cluster",
    );
    fixture.cluster.restart("eu-1").await;
    fixture.wait_for_sample("eu-1", "first").await;
    wait_for_log(&fixture, "this is a trial restore").await;
    assert_eq!(backup_files(&fixture), before);

    restore_and_expect(&mut fixture, &["first"]).await;
    let is_new =
        |file: &PathBuf| !before.contains(file) && file.extension().is_some_and(|extension| extension == "manifest");
    wait_until("the copy makes a backup", async || backup_files(&fixture).iter().any(is_new).then_some(())).await;
    assert!(!fs::read_to_string(fixture.cluster.log_path("eu-1")).unwrap().contains("chain of backups is broken"));
    fixture.cluster.kill("eu-1");
    fs::remove_dir_all(&data).and_then(|()| fs::rename(&original, &data)).unwrap();
    fixture.cluster.restart("eu-1").await;
    wait_for_log(&fixture, "a restored copy wrote it").await;
    back_up(&fixture.cluster, &fixture.admin);
    restore_and_expect(&mut fixture, &["first", "second"]).await;
}

#[tokio::test]
async fn point_in_time_restore_tolerates_region_whose_backups_end_earlier() {
    let mut fixture = Fixture::new(start_with_backups("eu,us", "1").await, &["eu", "us"]).await;
    fixture.write_sample("us-1", "backed-up").await;
    back_up(&fixture.cluster, &fixture.cluster.client("us-1").with_token(fixture.admin.token.as_ref().unwrap()));
    fixture.write_sample("us-1", "replicated").await;
    wait_until("eu has both files", async || (fixture.recording_files("eu-1").len() == 2).then_some(())).await;
    wipe_node(&mut fixture.cluster, "us-1");
    fixture.write_sample("eu-1", "before").await;
    let restore_time = timestamp_now().await;
    fixture.write_sample("eu-1", "after").await;
    back_up(&fixture.cluster, &fixture.admin);
    wipe_node(&mut fixture.cluster, "eu-1");

    expect_success(&restore_region(&fixture.cluster, "eu-1", &["--at", &restore_time]));
    assert!(
        expect_success(&restore_region(&fixture.cluster, "us-1", &["--at", &restore_time]))
            .contains("The backups end at")
    );
    start_restored(&mut fixture.cluster, &["eu-1", "us-1"]).await;
    for node in ["eu-1", "us-1"] {
        for name in ["backed-up", "replicated", "before"] {
            fixture.wait_for_sample(node, name).await;
        }
        fixture.app_client(node).get(&record_path("acme", "after")).await.assert_status(404);
    }
}

/// Returns the manifest `text` with the content `json`, signed with the region's key.
pub fn resign_manifest(fixture: &Fixture, text: &str, json: &str) -> String {
    let region = json.parse::<serde_json::Value>().unwrap()["region"].as_str().unwrap().to_owned();
    let seed = fs::read_to_string(fixture.cluster.path(&format!("nodes/{region}-1/audit.key"))).unwrap();
    let key = Ed25519KeyPair::from_seed_unchecked(&BASE64_STANDARD.decode(seed.trim()).unwrap()).unwrap();
    let mut signed: serde_json::Value = text.split_once('\n').unwrap().1.parse().unwrap();
    signed["signature"] =
        BASE64_STANDARD.encode(key.sign(format!("holdfast backup manifest\n{json}").as_bytes())).into();
    format!("{json}\n{signed}\n")
}

fn format_time_ms(ms: u64) -> String {
    format_date(&format!("@{}.{:03}", ms / 1_000, ms % 1_000))
}

/// Returns the manifests of a region, each with its text and path.
pub fn read_manifests(fixture: &Fixture, region: &str) -> Vec<(serde_json::Value, String, PathBuf)> {
    let paths = backup_files(fixture).into_iter().filter(|path| path.extension() == Some("manifest".as_ref()));
    let read = |path| {
        let text = fs::read_to_string(&path).unwrap();
        (text.lines().next().unwrap().parse::<serde_json::Value>().unwrap(), text, path)
    };
    paths.map(read).filter(|(manifest, ..)| manifest["region"] == region).collect()
}

/// Returns the manifests of a region, starting with the last one before `restore_time`.
fn manifests_since(fixture: &Fixture, region: &str, restore_time: &str) -> Vec<(serde_json::Value, String, PathBuf)> {
    let mut manifests = read_manifests(fixture, region);
    let start = manifests
        .iter()
        .rposition(|(manifest, ..)| format_time_ms(manifest["moment_ms"].as_u64().unwrap()).as_str() < restore_time)
        .unwrap();
    manifests.split_off(start)
}

/// Makes the full backup before `restore_time` look as if it had taken an hour.
fn prolong_full_backup(fixture: &Fixture, region: &str, restore_time: &str) {
    let manifests = manifests_since(fixture, region, restore_time);
    let taken_ms = manifests[0].0["taken_ms"].as_u64().unwrap();
    let [mut old, mut new] = [taken_ms, taken_ms + 3_600_000].map(|ms| format!(r#""taken_ms":{ms}"#));
    for (_, text, path) in &manifests {
        let json = text.lines().next().unwrap();
        let changed = json.replace(&old, &new);
        fs::write(path, resign_manifest(fixture, text, &changed)).unwrap();
        // The next manifest contains the digest of this one.
        [old, new] = [json, &changed].map(|json| blake3::hash(json.as_bytes()).to_string());
    }
}

#[tokio::test]
async fn restore_works_for_time_shortly_after_partition_move() {
    let mut fixture = Fixture::new(start_with_backups("eu", "1").await, &["eu"]).await;
    fixture.write_sample("eu-1", "erased").await;
    expect_success(&fixture.run("cluster add-groups --total 4 --yes"));
    back_up(&fixture.cluster, &fixture.admin);
    // A scheduled backup can come in between, so it may take several moves.
    let mut round = 0;
    let restore_time = wait_until("the restore time follows the backup of a move", async || {
        round += 1;
        fixture.write_sample("eu-1", &format!("before-{round}")).await;
        expect_success(&fixture.run(&format!("cluster move-partition acme --group {} --yes", 2 + round % 2)));
        back_up(&fixture.cluster, &fixture.admin);
        fixture.write_sample("eu-1", &format!("during-{round}")).await;
        let restore_time = timestamp_now().await;
        fixture.write_sample("eu-1", &format!("after-{round}")).await;
        back_up(&fixture.cluster, &fixture.admin);
        (manifests_since(&fixture, "eu", &restore_time)[0].0["bridges"] == true).then_some(restore_time)
    })
    .await;
    fixture
        .owner
        .post("/v1/tenants/acme/erasures", json!({"records": {"contacts": ["erased"]}}))
        .await
        .assert_status(202);
    let hold = json!({"holds": [{"tenant": "acme", "reason": "file 7"}]});
    fixture.admin.request(reqwest::Method::PATCH, "/v1/retention").json(&hold).send().await.assert_status(200);
    back_up(&fixture.cluster, &fixture.admin);
    wipe_node(&mut fixture.cluster, "eu-1");
    prolong_full_backup(&fixture, "eu", &restore_time);
    let output = expect_success(&restore_region(&fixture.cluster, "eu-1", &["--at", &restore_time]));
    assert!(!output.contains("gap") && output.contains("stays: file 7"), "{output}");
    fixture.cluster.restart("eu-1").await;
    fixture.wait_for_sample("eu-1", &format!("before-{round}")).await;
    fixture.app_client("eu-1").get(&record_path("acme", "erased")).await.assert_status(404);
    fixture.wait_for_sample("eu-1", &format!("during-{round}")).await;
    fixture.app_client("eu-1").get(&record_path("acme", &format!("after-{round}"))).await.assert_status(404);
    fixture.write_sample("eu-1", "anew").await;
}

#[tokio::test]
async fn point_in_time_restore_works_in_middle_of_tenant_move() {
    const NODES: [&str; 2] = ["eu-1", "us-1"];
    let mut fixture = Fixture::new(start_with_backups("eu,us", "1").await, &["eu"]).await;
    fixture.write_sample("eu-1", "old").await;
    back_up(&fixture.cluster, &fixture.admin);
    expect_success(&fixture.run("tenants move acme --regions us --yes"));
    fixture.write_sample("us-1", "new").await;
    for node in NODES {
        back_up(&fixture.cluster, &fixture.cluster.client(node).with_token(fixture.admin.token.as_ref().unwrap()));
    }
    // Each region backs up a whole copy while the other one has the tenant: us before the hand-over, and eu after it.
    let has_spare_copy = |manifest: &serde_json::Value| {
        let parts = manifest["parts"].as_object().unwrap().values();
        parts.filter_map(|part| part["state"]["copies"].as_object()).flatten().any(|(_, states)| states[1].is_string())
    };
    for (slow, owner) in [("us", "eu"), ("eu", "us")] {
        fixture.wipe_nodes(&NODES);
        let (full, ..) =
            read_manifests(&fixture, slow).into_iter().find(|(candidate, ..)| has_spare_copy(candidate)).unwrap();
        let restore_time = format_time_ms(full["moment_ms"].as_u64().unwrap() + 1);
        prolong_full_backup(&fixture, slow, &restore_time);
        let output = NODES
            .map(|node| expect_success(&restore_region(&fixture.cluster, node, &["--at", &restore_time])))
            .concat();
        assert!(!output.contains("gap") && !output.contains("lacks"), "{output}");
        assert!(output.contains(&format!("tenant acme are only in the backups of {owner}")), "{output}");
        start_restored(&mut fixture.cluster, &NODES).await;
        let [slow, owner] = [slow, owner].map(|region| format!("{region}-1"));
        fixture.wait_for_sample(&owner, "old").await;
        fixture.app_client(&owner).get(&record_path("acme", "new")).await.assert_status(404);
        wait_until("the spare copy is erased", async || fixture.recording_files(&slow).is_empty().then_some(())).await;
    }
}

#[tokio::test]
async fn restore_rejects_time_before_first_full_backup_completed() {
    let mut fixture = Fixture::new(start_with_backups("eu", "1").await, &["eu"]).await;
    fixture.write_sample("eu-1", "late").await;
    expect_success(&fixture.run("backups create --full"));
    wipe_node(&mut fixture.cluster, "eu-1");
    let mut manifests = backup_files(&fixture);
    manifests.retain(|path| path.extension() == Some("manifest".as_ref()));
    let path = manifests.iter().rfind(|path| fs::read_to_string(path).unwrap().contains("taken_ms")).unwrap();
    let text = fs::read_to_string(path).unwrap();
    manifests.iter().for_each(|path| fs::remove_file(path).unwrap());
    let json = text.lines().next().unwrap();
    let manifest: serde_json::Value = json.parse().unwrap();
    let [moment_ms, taken_ms] = ["moment_ms", "taken_ms"].map(|member| manifest[member].as_u64().unwrap());

    // As if the backup had begun an hour before it took its states.
    let started_ms = moment_ms - 3_600_000;
    let slow = json.replace(&format!(r#""moment_ms":{moment_ms}"#), &format!(r#""moment_ms":{started_ms}"#));
    let old_format = slow.replace(&format!(r#","taken_ms":{taken_ms}"#), "");
    for json in [slow, old_format] {
        fs::write(path, resign_manifest(&fixture, &text, &json)).unwrap();
        // The second attempt resumes the first.
        for _ in 0..2 {
            expect_failure(
                &restore_region(&fixture.cluster, "eu-1", &["--at", &format_time_ms(started_ms + 1)]),
                "was being taken then",
            );
        }
    }
    expect_success(&restore_region(&fixture.cluster, "eu-1", &["--at", &format_time_ms(taken_ms)]));
    fixture.cluster.restart("eu-1").await;
    fixture.wait_for_sample("eu-1", "late").await;
}
