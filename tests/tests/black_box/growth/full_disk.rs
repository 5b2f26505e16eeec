//! Recordings leave a disk that is nearly full, and return once it has room.

use crate::backups::done;
use crate::bed::{Bed, RESERVE, said, until};
use crate::site::{Site, edit};
use std::process::Command;

const RECORDINGS: usize = 24;

/// A small tmpfs that is mounted over a folder, with a copy of its content.
struct Disk(String);

impl Disk {
    fn mount(folder: String) -> Self {
        let disk = Self(folder);
        disk.run(r#"mv "$0" "$0.old"; mkdir "$0"; mount -t tmpfs -o size=400M tmpfs "$0"; cp -a "$0.old/." "$0""#);
        disk
    }

    fn run(&self, script: &str) {
        done(&Command::new("sh").args(["-ec", script, &self.0]).output().unwrap());
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("umount").args(["--lazy", &self.0]).status();
    }
}

#[tokio::test]
async fn recordings_leave_a_full_disk_and_return() {
    let mut site = Site::on(Bed::start("eu", "4").await, &["eu"]).await;
    site.bed.stop("eu-2").await;
    let disk = Disk::mount(site.bed.path("nodes/eu-2/data"));
    site.bed.restart("eu-2").await;
    done(&site.run("cluster healing on --dead-after 10s --yes"));
    for number in 0..RECORDINGS {
        site.write("eu-1", &number.to_string()).await;
    }
    let copies = |nodes: &[&str]| nodes.iter().map(|node| site.recordings(node).len()).sum::<usize>();
    let has_three = || copies(&["eu-1", "eu-2", "eu-3", "eu-4"]) == 3 * RECORDINGS;
    until("each recording has three copies", async || has_three().then_some(())).await;
    let share = copies(&["eu-2"]);
    assert!(share > 0);

    disk.run(r#"fallocate --length $(($(stat -f -c '(%a - %b / 8) * %S' "$0"))) "$0/ballast""#);
    let reports = async |text: &str| {
        until(text, async || done(&site.run("cluster nodes")).contains(text).then_some(())).await;
    };
    reports("the disk of eu-2 is nearly full").await;
    until("the files have left", async || (copies(&["eu-2"]) == 0 && has_three()).then_some(())).await;
    reports("nothing more can move off it").await;
    for number in 0..RECORDINGS {
        site.has("eu-2", &number.to_string()).await;
    }

    // Healing does not rebalance so few bytes by itself.
    disk.run(r#"rm "$0/ballast""#);
    let has_room = || done(&site.run("cluster rebalance --plan")).contains("slots of recordings to eu-2");
    until("eu-2 has measured its disk", async || has_room().then_some(())).await;
    done(&site.run("cluster rebalance --yes"));
    assert!(copies(&["eu-2"]) == share && has_three());
    site.finish();
}

#[tokio::test]
async fn the_status_tells_of_copies_that_a_full_node_cannot_store() {
    let is_full = |bed: &Bed| edit(&bed.config("eu-2"), RESERVE, &format!("reserve_mib = {}", u32::MAX));
    let site = Site::on(Bed::start_changed(&["--regions", "eu", "--nodes", "3"], is_full).await, &["eu"]).await;
    site.write("eu-1", "call").await;
    let is_told = || said(&site.run("status")).contains("1 files of the tenants that it leads lack a copy");
    until("the status reports the missing copy", async || is_told().then_some(())).await;
}
