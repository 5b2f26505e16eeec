//! Backups after a region's past has changed: by a rollback of its disk, a wrong clock, or a lost disk.

use crate::backup_chains::restores;
use crate::backups::{back_up, backed_up, done};
use crate::bed::holdfast;
use crate::people::record;
use crate::site::Site;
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
