//! Recordings leave a disk that is nearly full, and return once it has room.

use crate::backups::expect_success;
use crate::fixture::{Fixture, replace_in_file};
use crate::harness::{RESERVE_SETTING, TestCluster, output_text, wait_until};
use std::process::Command;

const RECORDINGS: usize = 24;

/// A small tmpfs that is mounted over a folder, with a copy of its content.
struct TmpfsDisk(String);

impl TmpfsDisk {
    fn mount(folder: String) -> Self {
        let disk = Self(folder);
        disk.run_script(
            r#"mv "$0" "$0.old"; mkdir "$0"; mount -t tmpfs -o size=400M tmpfs "$0"; cp -a "$0.old/." "$0""#,
        );
        disk
    }

    fn run_script(&self, script: &str) {
        expect_success(&Command::new("sh").args(["-ec", script, &self.0]).output().unwrap());
    }
}

impl Drop for TmpfsDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").args(["--lazy", &self.0]).status();
    }
}

#[tokio::test]
async fn recordings_move_off_full_disk_and_return_after_rebalance() {
    let mut fixture = Fixture::new(TestCluster::start("eu", "4").await, &["eu"]).await;
    fixture.cluster.stop("eu-2").await;
    let disk = TmpfsDisk::mount(fixture.cluster.path("nodes/eu-2/data"));
    fixture.cluster.restart("eu-2").await;
    expect_success(&fixture.run("cluster healing on --dead-after 10s --yes"));
    for number in 0..RECORDINGS {
        fixture.write_sample("eu-1", &number.to_string()).await;
    }
    let copies = |nodes: &[&str]| nodes.iter().map(|node| fixture.recording_files(node).len()).sum::<usize>();
    let has_three_copies = || copies(&["eu-1", "eu-2", "eu-3", "eu-4"]) == 3 * RECORDINGS;
    wait_until("each recording has three copies", async || has_three_copies().then_some(())).await;
    let share = copies(&["eu-2"]);
    assert!(share > 0);

    disk.run_script(r#"fallocate --length $(($(stat -f -c '(%a - %b / 8) * %S' "$0"))) "$0/ballast""#);
    let wait_for_status = async |text: &str| {
        wait_until(text, async || expect_success(&fixture.run("cluster nodes")).contains(text).then_some(())).await;
    };
    wait_for_status("the disk of eu-2 is nearly full").await;
    wait_until("the files have left", async || (copies(&["eu-2"]) == 0 && has_three_copies()).then_some(())).await;
    wait_for_status("nothing more can move off it").await;
    for number in 0..RECORDINGS {
        fixture.wait_for_sample("eu-2", &number.to_string()).await;
    }

    // Healing does not rebalance so few bytes by itself.
    disk.run_script(r#"rm "$0/ballast""#);
    let has_room = || expect_success(&fixture.run("cluster rebalance --plan")).contains("slots of recordings to eu-2");
    wait_until("eu-2 has measured its disk", async || has_room().then_some(())).await;
    expect_success(&fixture.run("cluster rebalance --yes"));
    assert!(copies(&["eu-2"]) == share && has_three_copies());
    fixture.wait_for_topology_change();
}

#[tokio::test]
async fn status_reports_recording_copies_missing_due_to_full_disk() {
    let fill_disk = |cluster: &TestCluster| {
        replace_in_file(&cluster.config_path("eu-2"), RESERVE_SETTING, &format!("reserve_mib = {}", u32::MAX))
    };
    let fixture =
        Fixture::new(TestCluster::start_configured(&["--regions", "eu", "--nodes", "3"], fill_disk).await, &["eu"])
            .await;
    fixture.write_sample("eu-1", "call").await;
    let is_reported =
        || output_text(&fixture.run("status")).contains("1 files of the tenants that it leads lack a copy");
    wait_until("the status reports the missing copy", async || is_reported().then_some(())).await;
}
