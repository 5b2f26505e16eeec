//! The cluster that the fourth release stored, compared with its recorded responses before and after a restore.

mod changes;
mod slow;

use super::expected::{Accounts, Log, Read, Recording, Search, Tokens, compare, continues, nodes};
use super::{Age, names, start, start_from, start_with, stored, unpack, verify_audit_logs};
use crate::backups::{back_up, done};
use crate::bed::{Bed, holdfast};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

const RELEASE: &str = "a3cf2b85";
/// A time shortly after it was written, at which nothing has expired.
pub const SOON: &str = "2027-01-04 16:00:00 UTC";

#[derive(Deserialize)]
struct Expected {
    accounts: Accounts,
    audit_logs: BTreeMap<String, Vec<Log>>,
    /// The key that signs the backups of each region.
    signers: BTreeMap<String, String>,
    searches: Vec<Search>,
    /// A time before `us` lost its disk, and with it the data of `gapco`.
    before_loss: String,
    gapco: Lost,
    restricted_sha256: String,
    badge: Value,
    recordings: Vec<Recording>,
    reads: Vec<Read>,
}

#[derive(Deserialize)]
struct Lost {
    notes: BTreeMap<String, Value>,
    sha256: String,
}

pub async fn opens_whole_and_comes_back() {
    let mut bed = start(RELEASE, Age::Fresh).await;
    let mut expected = expected();
    let tokens = is_whole(&bed, &mut expected).await;
    changes::exceed_baseline(&bed, &tokens).await;
    changes::make(&bed, &mut expected, &tokens).await;
    // The region that starts first after a restore needs the newest control plane.
    for node in ["us-1", "eu-1"] {
        back_up(&bed, &bed.client(node).with(&tokens["ada"]));
    }
    names(&bed).iter().for_each(|name| bed.kill(name));
    bed.assert_no_panic();

    let with_new_backups = || {
        let new = unpack(RELEASE);
        fs::remove_dir_all(new.path("backups")).unwrap();
        done(&Command::new("cp").args(["-a", &bed.path("backups"), &new.path("")]).output().unwrap());
        new
    };
    let restored = start_from(with_new_backups, |bed| restore_all(bed, &["--identity", &bed.path("backup.key")])).await;
    expected.reads.retain(|read| !read.not_restored);
    is_whole(&restored, &mut expected).await;
    restored.assert_no_panic();
}

/// Restores the backups as that release left them, and those of us by its handover.
pub async fn is_restored() {
    let by_handover = |bed: &mut Bed| {
        restore_all(bed, &["--identity", &bed.path("once.key"), "--handover", &bed.path("us.handover")]);
    };
    let bed = start_with(RELEASE, by_handover).await;
    let mut expected = expected();
    expected.reads.retain(|read| !read.not_restored);
    let tokens = is_whole(&bed, &mut expected).await;
    changes::make(&bed, &mut expected, &tokens).await;
    bed.assert_no_panic();
}

fn expected() -> Expected {
    serde_json::from_str(&stored(RELEASE, "expected.json")).unwrap()
}

/// Leaves the first node of each region, restores both onto empty disks, and starts them.
fn restore_all(bed: &mut Bed, key_of_us: &[&str]) {
    bed.cluster.regions.iter_mut().for_each(|region| region.nodes.truncate(1));
    for gone in ["eu-2", "eu-3", "eu-1/data", "us-1/data"] {
        fs::remove_dir_all(bed.path(&format!("nodes/{gone}"))).unwrap();
    }
    for file in ["cluster.toml", "nodes/us-1/cluster.toml"] {
        fs::write(bed.path(file), bed.cluster.to_toml()).unwrap();
    }
    // A restored cluster has forgotten the online authority.
    fs::copy(bed.path("ca.pem"), bed.path("nodes/us-1/ca.pem")).unwrap();
    done(&holdfast(&["certificates", "renew", &bed.path(""), "--replace-foreign"]));
    for (node, key) in [("eu-1", &["--identity", &bed.path("backup.key")][..]), ("us-1", key_of_us)] {
        let restore = ["restore", "region", "--config", &bed.config(node), "--location", &bed.path("backups")];
        done(&holdfast(&[&restore, key].concat()));
    }
    bed.spawn("eu-1", &[]);
    bed.spawn("us-1", &["--rejoin"]);
}

/// Compares everything on all nodes. Returns the tokens that it has used.
async fn is_whole(bed: &Bed, expected: &mut Expected) -> Tokens {
    let tokens = expected.accounts.tokens(bed, &expected.reads).await;
    compare(bed, &expected.reads, &tokens, Age::Fresh).await;
    for (region, logs) in &expected.audit_logs {
        for (_, node) in nodes(bed, region) {
            for recording in expected.recordings.iter().filter(|recording| recording.r#in.contains(region)) {
                recording.plays(&node, &tokens).await;
            }
            let sam = node.with(&tokens["sam"]);
            for log in logs {
                continues(&sam, log).await;
            }
            // A region searches only its own events, and these were sent to eu.
            for search in expected.searches.iter().filter(|_| region == "eu") {
                search.finds(&sam).await;
            }
            let answer = sam.post("/v1/events/search", serde_json::json!({"sql": "SELECT 1"})).await;
            assert_eq!(answer.is(200).json()["dialect"], "postgresql");
        }
    }
    verify_audit_logs(bed, &tokens["sam"]);
    tokens
}
