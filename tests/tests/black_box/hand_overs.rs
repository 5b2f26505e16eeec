//! Moves of partitions and tenants: requests are served throughout, and every point in time of a move can be restored.

use crate::backups::{back_up, backed_up, date, done, files, now};
use crate::bed::{Bed, until};
use crate::people::record;
use crate::restores::{destroy, restore, start};
use crate::site::{BUCKET, Site};
use serde_json::json;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::task::JoinSet;

#[tokio::test]
async fn a_moment_between_moves_to_added_groups_is_restored() {
    let mut site = Site::on(backed_up("eu", "1").await, &["eu"]).await;
    site.write("eu-1", "before").await;
    back_up(&site.bed, &site.admin);
    done(&site.run("cluster add-groups --total 4 --yes"));
    done(&site.run("cluster move-partition acme --group 2 --yes"));
    site.write("eu-1", "between").await;
    let at = now().await;
    done(&site.run("cluster move-partition acme --group 3 --yes"));
    site.write("eu-1", "after").await;
    back_up(&site.bed, &site.admin);

    destroy(&mut site.bed, "eu-1");
    let said = done(&restore(&site.bed, "eu-1", &["--at", &at]));
    assert!(!said.contains("gap"), "{said}");
    site.bed.restart("eu-1").await;
    site.has("eu-1", "before").await;
    site.has("eu-1", "between").await;
    site.app("eu-1").get(&record("acme", "after")).await.is(404);
    site.write("eu-1", "anew").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_wait_for_a_partition_that_moves() {
    let site = Site::on(Bed::start("eu", "1").await, &["eu"]).await;
    site.write("eu-1", "first").await;
    done(&site.run("cluster add-groups --total 4 --yes"));
    let is_moving = Arc::new(AtomicBool::new(true));
    let mut uploaders = JoinSet::new();
    for uploader in 0..3 {
        let app = site.app("eu-1");
        let is_moving = Arc::clone(&is_moving);
        uploaders.spawn(async move {
            for number in (0..).take_while(|_| is_moving.load(Ordering::Relaxed)) {
                let recording = json!({"name": format!("{uploader}-{number}"), "content": "UklG"});
                app.post(&format!("{BUCKET}/recordings"), recording).await.is(201);
            }
        });
    }
    for group in [2, 3, 2] {
        done(&site.run(&format!("cluster move-partition acme --group {group} --yes")));
    }
    is_moving.store(false, Ordering::Relaxed);
    uploaders.join_all().await;
}

/// Returns the time up to which a restore can have changes: later than `at` only if a full backup was being taken.
fn latest_change(backups: &str, at: &str) -> String {
    let manifests = files(Path::new(backups)).into_iter().filter(|path| path.extension() == Some("manifest".as_ref()));
    let taken = manifests.filter_map(|path| {
        let text = fs::read_to_string(path).unwrap();
        let manifest: serde_json::Value = serde_json::from_str(text.lines().next().unwrap()).unwrap();
        let time =
            |member: &str| manifest[member].as_u64().map(|ms| date(&format!("@{}.{:03}", ms / 1_000, ms % 1_000)));
        // The first backups can precede the cluster's feature version.
        if manifest["keep_days"].is_u64() {
            assert_eq!(time("taken_ms").is_some(), manifest["full"] == manifest["number"], "{manifest}");
        }
        time("taken_ms").filter(|_| time("moment_ms").as_deref() <= Some(at))
    });
    taken.fold(at.to_owned(), Ord::max)
}

#[tokio::test]
async fn a_moment_of_a_move_is_restored_with_the_writes_of_a_region_that_stays() {
    const NODES: [&str; 3] = ["eu-1", "us-1", "ap-1"];
    let mut site = Site::on(backed_up("eu,us,ap", "1").await, &["eu", "us"]).await;
    site.write("eu-1", "old").await;
    site.has("us-1", "old").await;
    let back_up_all = |site: &Site| {
        for node in NODES {
            back_up(&site.bed, &site.bed.client(node).with(site.admin.token.as_ref().unwrap()));
        }
    };
    back_up_all(&site);
    done(&site.run("tenants move acme --regions eu,ap --yes --no-wait"));
    let mut written = Vec::new();
    until("the move has ended", async || {
        let path = record("acme", &written.len().to_string());
        if site.app("eu-1").put(&path, json!({"fields": {"name": "late"}})).await.status == 201 {
            written.push((path, now().await));
        }
        (site.app("us-1").get(&record("acme", "old")).await.status == 403).then_some(())
    })
    .await;
    site.finish();
    back_up_all(&site);
    for last in [written.len() - 1, written.len() / 2] {
        site.lose(&NODES);
        for node in NODES {
            done(&restore(&site.bed, node, &["--at", &written[last].1]));
        }
        start(&mut site.bed, &NODES).await;
        site.has("eu-1", "old").await;
        let latest = latest_change(&site.bed.path("first-backups"), &written[last].1);
        for (index, (path, _)) in written.iter().enumerate() {
            if index <= last || written[index - 1].1 >= latest {
                site.app("eu-1").get(path).await.is(if index <= last { 200 } else { 404 });
            }
        }
    }
}

/// Writes to eu until it hands the tenant over. Returns the acknowledged records, each with the time before its write;
/// all those times precede the barrier.
async fn write_until_handed_over(site: &Site) -> Vec<(String, String)> {
    let mut written = Vec::new();
    until("us has the tenant", async || {
        let path = record("acme", &written.len().to_string());
        let at = now().await;
        let status = site.app("eu-1").put(&path, json!({"fields": {"name": "late"}})).await.status;
        written.extend((status == 201).then_some((path, at)));
        (status == 403).then_some(())
    })
    .await;
    written
}

#[tokio::test]
async fn a_region_that_takes_a_tenant_over_does_not_send_its_clients_back() {
    let site = Site::on(backed_up("eu,us", "1").await, &["eu"]).await;
    site.write("eu-1", "old").await;
    let begun = site.run("tenants move acme --regions us --yes --no-wait --json");
    done(&begun);
    let begun: serde_json::Value = serde_json::from_slice(&begun.stdout).unwrap();
    // A change's id is its first epoch. The next one begins the copy.
    let barrier = begun["running"]["id"].as_u64().unwrap() + 2;
    let app = site.app("us-1");
    let mut epoch = 0;
    let served = async {
        loop {
            let response = app.get(&record("acme", "old")).await;
            if response.status == 200 {
                break;
            }
            assert!(epoch < barrier || response.status == 503, "{} at epoch {epoch}", response.status);
            epoch = response.header("holdfast-topology").parse().unwrap();
        }
    };
    tokio::time::timeout(std::time::Duration::from_mins(1), served).await.expect("us serves the tenant");
}

#[tokio::test]
async fn the_moments_on_both_sides_of_a_hand_over_are_restored() {
    let mut site = Site::on(backed_up("eu,us", "1").await, &["eu"]).await;
    site.write("eu-1", "old").await;
    back_up(&site.bed, &site.admin);
    done(&site.run("tenants move acme --regions us --yes --no-wait"));
    let written = write_until_handed_over(&site).await;
    let after = now().await;
    site.finish();
    let ((_, before), earlier) = written.split_last().unwrap();
    for (at, owner, expected) in [(&after, "us-1", &written[..]), (before, "eu-1", earlier)] {
        site.lose(&["eu-1", "us-1"]);
        for node in ["eu-1", "us-1"] {
            let said = done(&restore(&site.bed, node, &["--at", at]));
            assert!(!said.contains("gap") && !said.contains("lacks"), "{node}: {said}");
        }
        start(&mut site.bed, &["eu-1", "us-1"]).await;
        site.has(owner, "old").await;
        for (path, _) in expected {
            site.app(owner).get(path).await.is(200);
        }
    }
}

#[tokio::test]
async fn a_hand_over_is_backed_up_although_the_node_that_makes_backups_dies() {
    let mut site = Site::on(backed_up("eu,us", "3").await, &["eu"]).await;
    site.write("eu-1", "old").await;
    back_up(&site.bed, &site.admin);
    let maker = |bed: &Bed| {
        let started = |node| {
            let log = fs::read_to_string(bed.log(node)).unwrap();
            // A line begins with its time.
            log.lines().rfind(|line| line.contains(r#"starts a leased task","task":"backup"#)).map(str::to_owned)
        };
        ["eu-1", "eu-2", "eu-3"].into_iter().max_by_key(|node| started(*node)).unwrap()
    };
    done(&site.run("tenants move acme --regions us --yes --no-wait"));
    let written = write_until_handed_over(&site).await;
    let first = maker(&site.bed);
    site.bed.kill(first);
    until("another node takes over", async || (maker(&site.bed) != first).then_some(())).await;
    site.bed.restart(first).await;
    site.finish();
    let ((_, before), earlier) = written.split_last().unwrap();
    let nodes = ["eu-1", "eu-2", "eu-3", "us-1", "us-2", "us-3"];
    site.lose(&nodes);
    for node in ["eu-1", "us-1"] {
        let said = done(&restore(&site.bed, node, &["--at", before]));
        assert!(!said.contains("gap") && !said.contains("lacks"), "{node}: {said}");
    }
    start(&mut site.bed, &nodes).await;
    site.has("eu-1", "old").await;
    for (path, _) in earlier {
        site.app("eu-1").get(path).await.is(200);
    }
}

#[tokio::test]
async fn a_tenant_survives_the_loss_of_its_new_region_just_after_the_move() {
    let mut site = Site::on(backed_up("eu,us", "1").await, &["eu"]).await;
    site.write("eu-1", "old").await;
    back_up(&site.bed, &site.admin);
    done(&site.run("tenants move acme --regions us --yes --no-wait"));
    let app = site.app("eu-1");
    let mut written = Vec::new();
    until("eu refuses the tenant", async || {
        let path = record("acme", &written.len().to_string());
        let status = app.put(&path, json!({"fields": {"name": "late"}})).await.status;
        written.extend((status == 201).then_some(path));
        (status == 403).then_some(())
    })
    .await;
    until("eu erases", async || site.recordings("eu-1").is_empty().then_some(())).await;
    assert!(!written.is_empty());

    destroy(&mut site.bed, "us-1");
    done(&restore(&site.bed, "us-1", &[]));
    site.bed.spawn("us-1", &["--rejoin"]);
    site.bed.ready("us-1").await;
    site.has("us-1", "old").await;
    for path in written {
        site.app("us-1").get(&path).await.is(200);
    }
    site.finish();
    let at = now().await;
    back_up(&site.bed, &site.admin);
    destroy(&mut site.bed, "eu-1");
    done(&restore(&site.bed, "eu-1", &["--at", &at]));
}
