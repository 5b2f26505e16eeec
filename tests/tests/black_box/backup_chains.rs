//! Backup chains: a region detects missing and damaged files, a trial restore writes no backups, and regions are
//! restored independently.

use crate::backups::{back_up, backed_up, date, done, fails, files, now};
use crate::bed::{holdfast, said, until};
use crate::people::record;
use crate::restores::{destroy, restore, start};
use crate::site::Site;
use aws_lc_rs::signature::Ed25519KeyPair;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};

fn stored(site: &Site) -> Vec<PathBuf> {
    let mut all = files(Path::new(&site.bed.path("backups")));
    all.sort();
    all
}

async fn reports(site: &Site, text: &str) {
    until(text, async || fs::read_to_string(site.bed.log("eu-1")).unwrap().contains(text).then_some(())).await;
}

/// Destroys the disk of `eu-1`, restores its latest backup, and checks that these names were restored.
pub async fn restores(site: &mut Site, names: &[&str]) {
    destroy(&mut site.bed, "eu-1");
    done(&restore(&site.bed, "eu-1", &[]));
    site.bed.restart("eu-1").await;
    for name in names {
        site.has("eu-1", name).await;
    }
}

#[tokio::test]
async fn a_missing_file_begins_a_new_chain() {
    let mut site = Site::on(backed_up("eu", "1").await, &["eu"]).await;
    site.write("eu-1", "first").await;
    back_up(&site.bed, &site.admin);
    for file in stored(&site).into_iter().filter(|file| file.extension().is_none_or(|end| end != "manifest")) {
        fs::remove_file(file).unwrap();
    }
    site.write("eu-1", "second").await;
    back_up(&site.bed, &site.admin);
    reports(&site, "of its files are missing").await;
    restores(&mut site, &["first", "second"]).await;
}

#[tokio::test]
async fn missing_files_of_recordings_and_of_earlier_chains_raise_the_alert() {
    let mut site = Site::on(backed_up("eu", "1").await, &["eu"]).await;
    site.write("eu-1", "first").await;
    back_up(&site.bed, &site.admin);
    done(&site.run("backups create --full"));
    let is_hit =
        |file: &PathBuf| ["0000000001-data-0", ".recordings/"].iter().any(|part| file.to_str().unwrap().contains(part));
    stored(&site).into_iter().filter(is_hit).for_each(|file| fs::remove_file(file).unwrap());
    back_up(&site.bed, &site.admin);
    for text in ["1 files of recordings are gone", "the earlier chain"] {
        until(text, async || done(&site.run("audit list --action backup.overdue --json")).contains(text).then_some(()))
            .await;
        // Earlier chains are inspected daily, and under each new lease.
        site.bed.stop("eu-1").await;
        site.bed.restart("eu-1").await;
    }
}

#[tokio::test]
async fn a_damaged_file_of_an_earlier_chain_lets_the_measure_fail() {
    let mut site = Site::on(backed_up("eu", "1").await, &["eu"]).await;
    done(&site.run("controls setup"));
    back_up(&site.bed, &site.admin);
    done(&site.run("backups create --full"));
    site.bed.stop("eu-1").await;
    let file = stored(&site).into_iter().find(|file| file.to_str().unwrap().contains("0000000001-control")).unwrap();
    fs::write(file, "damaged").unwrap();
    site.bed.restart("eu-1").await;
    reports(&site, "the earlier chain").await;
    let has_failed = async || said(&site.run("controls explain tom-9.a")).contains("lost or damaged").then_some(());
    until("the measure fails", has_failed).await;
}

#[tokio::test]
async fn a_trial_writes_no_backup_and_those_of_another_copy_are_reported() {
    let mut site = Site::on(backed_up("eu", "1").await, &["eu"]).await;
    site.write("eu-1", "first").await;
    back_up(&site.bed, &site.admin);
    site.write("eu-1", "second").await;
    site.bed.stop("eu-1").await;
    let data = site.bed.path("nodes/eu-1/data");
    let original = site.bed.path("original");
    let before = stored(&site);
    fs::rename(&data, &original).unwrap();

    done(&restore(&site.bed, "eu-1", &["--trial"]));
    fails(&holdfast(&["start", "--config", &site.bed.config("eu-1"), "--rejoin"]), "joins no cluster");
    site.bed.restart("eu-1").await;
    site.has("eu-1", "first").await;
    reports(&site, "this is a trial restore").await;
    assert_eq!(stored(&site), before);

    restores(&mut site, &["first"]).await;
    let is_new = |file: &PathBuf| !before.contains(file) && file.extension().is_some_and(|end| end == "manifest");
    until("the copy makes a backup", async || stored(&site).iter().any(is_new).then_some(())).await;
    assert!(!fs::read_to_string(site.bed.log("eu-1")).unwrap().contains("chain of backups is broken"));
    site.bed.kill("eu-1");
    fs::remove_dir_all(&data).and_then(|()| fs::rename(&original, &data)).unwrap();
    site.bed.restart("eu-1").await;
    reports(&site, "a restored copy wrote it").await;
    back_up(&site.bed, &site.admin);
    restores(&mut site, &["first", "second"]).await;
}

#[tokio::test]
async fn a_region_whose_backups_end_earlier_is_restored_with_the_others() {
    let mut site = Site::on(backed_up("eu,us", "1").await, &["eu", "us"]).await;
    site.write("us-1", "backed-up").await;
    back_up(&site.bed, &site.bed.client("us-1").with(site.admin.token.as_ref().unwrap()));
    site.write("us-1", "replicated").await;
    until("eu has both files", async || (site.recordings("eu-1").len() == 2).then_some(())).await;
    destroy(&mut site.bed, "us-1");
    site.write("eu-1", "before").await;
    let at = now().await;
    site.write("eu-1", "after").await;
    back_up(&site.bed, &site.admin);
    destroy(&mut site.bed, "eu-1");

    done(&restore(&site.bed, "eu-1", &["--at", &at]));
    assert!(done(&restore(&site.bed, "us-1", &["--at", &at])).contains("The backups end at"));
    start(&mut site.bed, &["eu-1", "us-1"]).await;
    for node in ["eu-1", "us-1"] {
        for name in ["backed-up", "replicated", "before"] {
            site.has(node, name).await;
        }
        site.app(node).get(&record("acme", "after")).await.is(404);
    }
}

/// Returns the manifest `text` with the content `json`, signed with the region's key.
pub fn sign_again(site: &Site, text: &str, json: &str) -> String {
    let region = json.parse::<serde_json::Value>().unwrap()["region"].as_str().unwrap().to_owned();
    let seed = fs::read_to_string(site.bed.path(&format!("nodes/{region}-1/audit.key"))).unwrap();
    let key = Ed25519KeyPair::from_seed_unchecked(&BASE64_STANDARD.decode(seed.trim()).unwrap()).unwrap();
    let mut signed: serde_json::Value = text.split_once('\n').unwrap().1.parse().unwrap();
    signed["signature"] =
        BASE64_STANDARD.encode(key.sign(format!("holdfast backup manifest\n{json}").as_bytes())).into();
    format!("{json}\n{signed}\n")
}

fn time(ms: u64) -> String {
    date(&format!("@{}.{:03}", ms / 1_000, ms % 1_000))
}

/// Returns the manifests of a region, each with its text and path.
pub fn manifests(site: &Site, region: &str) -> Vec<(serde_json::Value, String, PathBuf)> {
    let paths = stored(site).into_iter().filter(|path| path.extension() == Some("manifest".as_ref()));
    let read = |path| {
        let text = fs::read_to_string(&path).unwrap();
        (text.lines().next().unwrap().parse::<serde_json::Value>().unwrap(), text, path)
    };
    paths.map(read).filter(|(one, ..)| one["region"] == region).collect()
}

/// Returns the manifests of a region, starting with the last one before `at`.
fn manifests_from(site: &Site, region: &str, at: &str) -> Vec<(serde_json::Value, String, PathBuf)> {
    let mut all = manifests(site, region);
    let from = all.iter().rposition(|(one, ..)| time(one["moment_ms"].as_u64().unwrap()).as_str() < at).unwrap();
    all.split_off(from)
}

/// Makes the full backup before `at` look as if it had taken an hour.
fn slow_down(site: &Site, region: &str, at: &str) {
    let all = manifests_from(site, region, at);
    let taken_ms = all[0].0["taken_ms"].as_u64().unwrap();
    let [mut old, mut new] = [taken_ms, taken_ms + 3_600_000].map(|ms| format!(r#""taken_ms":{ms}"#));
    for (_, text, path) in &all {
        let json = text.lines().next().unwrap();
        let changed = json.replace(&old, &new);
        fs::write(path, sign_again(site, text, &changed)).unwrap();
        // The next manifest contains the digest of this one.
        [old, new] = [json, &changed].map(|json| blake3::hash(json.as_bytes()).to_string());
    }
}

#[tokio::test]
async fn a_moment_during_the_slow_full_backup_of_a_move_is_restored() {
    let mut site = Site::on(backed_up("eu", "1").await, &["eu"]).await;
    site.write("eu-1", "erased").await;
    done(&site.run("cluster add-groups --total 4 --yes"));
    back_up(&site.bed, &site.admin);
    // A scheduled backup can come in between, so it may take several moves.
    let mut round = 0;
    let at = until("the restore time follows the backup of a move", async || {
        round += 1;
        site.write("eu-1", &format!("before-{round}")).await;
        done(&site.run(&format!("cluster move-partition acme --group {} --yes", 2 + round % 2)));
        back_up(&site.bed, &site.admin);
        site.write("eu-1", &format!("during-{round}")).await;
        let at = now().await;
        site.write("eu-1", &format!("after-{round}")).await;
        back_up(&site.bed, &site.admin);
        (manifests_from(&site, "eu", &at)[0].0["bridges"] == true).then_some(at)
    })
    .await;
    site.owner.post("/v1/tenants/acme/erasures", json!({"records": {"contacts": ["erased"]}})).await.is(202);
    let hold = json!({"holds": [{"tenant": "acme", "reason": "file 7"}]});
    site.admin.ask(reqwest::Method::PATCH, "/v1/retention").json(&hold).send().await.is(200);
    back_up(&site.bed, &site.admin);
    destroy(&mut site.bed, "eu-1");
    slow_down(&site, "eu", &at);
    let said = done(&restore(&site.bed, "eu-1", &["--at", &at]));
    assert!(!said.contains("gap") && said.contains("stays: file 7"), "{said}");
    site.bed.restart("eu-1").await;
    site.has("eu-1", &format!("before-{round}")).await;
    site.app("eu-1").get(&record("acme", "erased")).await.is(404);
    site.has("eu-1", &format!("during-{round}")).await;
    site.app("eu-1").get(&record("acme", &format!("after-{round}"))).await.is(404);
    site.write("eu-1", "anew").await;
}

#[tokio::test]
async fn a_moment_during_the_slow_full_backups_around_a_hand_over_is_restored() {
    const NODES: [&str; 2] = ["eu-1", "us-1"];
    let mut site = Site::on(backed_up("eu,us", "1").await, &["eu"]).await;
    site.write("eu-1", "old").await;
    back_up(&site.bed, &site.admin);
    done(&site.run("tenants move acme --regions us --yes"));
    site.write("us-1", "new").await;
    for node in NODES {
        back_up(&site.bed, &site.bed.client(node).with(site.admin.token.as_ref().unwrap()));
    }
    // Each region backs up a whole copy while the other one has the tenant: us before the hand-over, and eu after it.
    let has_spare_copy = |manifest: &serde_json::Value| {
        let parts = manifest["parts"].as_object().unwrap().values();
        parts.filter_map(|part| part["state"]["copies"].as_object()).flatten().any(|(_, states)| states[1].is_string())
    };
    for (slow, owner) in [("us", "eu"), ("eu", "us")] {
        site.lose(&NODES);
        let (full, ..) = manifests(&site, slow).into_iter().find(|(one, ..)| has_spare_copy(one)).unwrap();
        let at = time(full["moment_ms"].as_u64().unwrap() + 1);
        slow_down(&site, slow, &at);
        let said = NODES.map(|node| done(&restore(&site.bed, node, &["--at", &at]))).concat();
        assert!(!said.contains("gap") && !said.contains("lacks"), "{said}");
        assert!(said.contains(&format!("tenant acme are only in the backups of {owner}")), "{said}");
        start(&mut site.bed, &NODES).await;
        let [slow, owner] = [slow, owner].map(|region| format!("{region}-1"));
        site.has(&owner, "old").await;
        site.app(&owner).get(&record("acme", "new")).await.is(404);
        until("the spare copy is erased", async || site.recordings(&slow).is_empty().then_some(())).await;
    }
}

#[tokio::test]
async fn a_moment_that_the_only_full_backup_has_outrun_is_refused_whichever_release_made_it() {
    let mut site = Site::on(backed_up("eu", "1").await, &["eu"]).await;
    site.write("eu-1", "late").await;
    done(&site.run("backups create --full"));
    destroy(&mut site.bed, "eu-1");
    let mut manifests = stored(&site);
    manifests.retain(|path| path.extension() == Some("manifest".as_ref()));
    let path = manifests.iter().rfind(|path| fs::read_to_string(path).unwrap().contains("taken_ms")).unwrap();
    let text = fs::read_to_string(path).unwrap();
    manifests.iter().for_each(|path| fs::remove_file(path).unwrap());
    let json = text.lines().next().unwrap();
    let manifest: serde_json::Value = json.parse().unwrap();
    let [moment_ms, taken_ms] = ["moment_ms", "taken_ms"].map(|member| manifest[member].as_u64().unwrap());

    // As if the backup had begun an hour before it took its states.
    let begun_ms = moment_ms - 3_600_000;
    let slow = json.replace(&format!(r#""moment_ms":{moment_ms}"#), &format!(r#""moment_ms":{begun_ms}"#));
    let released = slow.replace(&format!(r#","taken_ms":{taken_ms}"#), "");
    for json in [slow, released] {
        fs::write(path, sign_again(&site, &text, &json)).unwrap();
        // The second attempt resumes the first.
        for _ in 0..2 {
            fails(&restore(&site.bed, "eu-1", &["--at", &time(begun_ms + 1)]), "was being taken then");
        }
    }
    done(&restore(&site.bed, "eu-1", &["--at", &time(taken_ms)]));
    site.bed.restart("eu-1").await;
    site.has("eu-1", "late").await;
}
