//! The adopted cluster that the third release stored, compared with its recorded responses before and after a restore.

mod changes;

use super::expected::{Accounts, Log, Read, Recording, Search, Tokens, compare, continues, had_contacts, nodes};
use super::{Age, converge, names, start, start_from, start_with, stored, unpack, verify_audit_logs};
use crate::backups::{back_up, done};
use crate::bed::{Bed, holdfast, until};
use crate::restores::restore;
use crate::site::edit;
use changes::{Proposals, Retry, S3Key, Upload};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

const RELEASE: &str = "45b0837b";
/// A time shortly after it was written, at which nothing has expired.
pub const SOON: &str = "2026-12-30 06:00:00 UTC";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Expected {
    accounts: Accounts,
    s3_key: S3Key,
    audit_logs: BTreeMap<String, Vec<Log>>,
    search: Search,
    moment: String,
    contacts_at_moment: BTreeMap<String, Value>,
    strict_notes: BTreeMap<String, Value>,
    restricted_sha256: String,
    proposals: Proposals,
    open_upload: Upload,
    retry: Retry,
    recordings: Vec<Recording>,
    reads: Vec<Read>,
}

pub async fn audits_changed_rules() {
    for is_removed in [false, true] {
        let bed = start_with(RELEASE, |bed| {
for name in names(bed) {
if is_removed {
edit(&bed.config(&name), "\nrule_pack = true", "");
edit(&bed.config(&name), "\n[detection.blocks]", "\n[detection]\nrules = '../../rules'\n[detection.blocks]");
let rule = "{title: One, name: ssh_brute_force, logsource: {product: x}, detection: {s: {a: b}, condition: s}}";
fs::create_dir_all(bed.path("rules")).and_then(|()| fs::write(bed.path("rules/one.yml"), rule)).unwrap();
}
bed.spawn(&name, &[]);
}
}).await;
        let mut expected = expected();
        let sam = bed.client("us-1").with(&expected.accounts.tokens(&bed, &expected.reads).await["sam"]);
        let has = async |action: &str, text: &str| {
            sam.get(&format!("/v1/audit/entries?action={action}")).await.is(200).json().to_string().contains(text)
        };
        until("the shard has the new rules", async || {
            let status = sam.get("/v1/detection").await.is(200).json();
            (status["shards"][0]["report"]["has_same_rules"] == true).then_some(())
        })
        .await;
        assert!(has("config.update", "correlations").await);
        assert_eq!(has("rule.disable", "rules/*").await, is_removed);
    }
}

pub async fn opens_whole_and_comes_back() {
    let mut bed = start(RELEASE, Age::Fresh).await;
    let mut expected = expected();
    let tokens = is_whole(&bed, &mut expected).await;
    changes::make(&bed, &mut expected, &tokens).await;
    converge(&bed, &tokens["ada"]).await;
    crate::settings::import(&bed, &bed.client("eu-1").with(&tokens["ada"])).await;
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
    let restored = start_from(with_new_backups, |bed| restore_all(bed, |bed| done(&restore(bed, "us-1", &[])))).await;
    is_whole_after_restore(&restored, expected).await;
}

/// Restores the backups as that release left them, and those of us by its handover.
pub async fn is_restored() {
    let by_handover = |bed: &Bed| {
        let config = bed.config("us-1");
        let key = bed.path("once.key");
        let handover = bed.path("us.handover");
        done(&holdfast(&["restore", "region", "--config", &config, "--identity", &key, "--handover", &handover]))
    };
    is_whole_after_restore(&start_with(RELEASE, |bed| restore_all(bed, by_handover)).await, expected()).await;
}

fn expected() -> Expected {
    serde_json::from_str(&stored(RELEASE, "expected.json")).unwrap()
}

/// Empties all disks, restores both regions, and starts all nodes.
fn restore_all(bed: &mut Bed, restore_us: impl Fn(&Bed) -> String) {
    for name in names(bed) {
        fs::remove_dir_all(bed.path(&format!("nodes/{name}/data"))).unwrap();
    }
    // A restored cluster has forgotten the online authority, which issued the certificates of eu-2.
    fs::copy(bed.path("ca.pem"), bed.path("nodes/eu-2/ca.pem")).unwrap();
    done(&holdfast(&["certificates", "renew", &bed.path(""), "eu-2", "--replace-foreign"]));
    done(&restore(bed, "eu-1", &[]));
    restore_us(bed);
    bed.spawn("eu-1", &[]);
    for name in ["eu-2", "us-1"] {
        bed.spawn(name, &["--rejoin"]);
    }
}

async fn is_whole_after_restore(bed: &Bed, mut expected: Expected) {
    expected.reads.retain(|read| !read.not_restored);
    let tokens = is_whole(bed, &mut expected).await;
    changes::lift_restriction_for_a_while(bed, &expected, &tokens).await;
    converge(bed, &tokens["ada"]).await;
    bed.assert_no_panic();
}

/// Compares everything on all three nodes. Returns the tokens that it has used.
async fn is_whole(bed: &Bed, expected: &mut Expected) -> Tokens {
    let tokens = expected.accounts.tokens(bed, &expected.reads).await;
    compare(bed, &expected.reads, &tokens, Age::Fresh).await;
    let mut contacts = expected.contacts_at_moment.clone();
    // A restriction also covers the past.
    contacts.remove(changes::RESTRICTED).unwrap();
    for (region, logs) in &expected.audit_logs {
        for (name, node) in nodes(bed, region) {
            let [ann, sam, app] = ["ann", "sam", "strictco-app"].map(|login| node.with(&tokens[login]));
            for recording in expected.recordings.iter().filter(|recording| recording.r#in.contains(region)) {
                recording.plays(&node, &tokens).await;
            }
            had_contacts(&ann, &expected.moment, &contacts).await;
            for (key, fields) in &expected.strict_notes {
                let note = app.get(&format!("/v1/tenants/strictco/tables/notes/records/{key}")).await.is(200).json();
                assert_eq!(note["fields"], *fields, "{key} on {name}");
            }
            for log in logs {
                continues(&sam, log).await;
            }
            // A region searches only its own events, and these were sent to eu.
            if region == "eu" {
                expected.search.finds(&sam).await;
                let answer = sam.post("/v1/events/search", serde_json::json!({"sql": "SELECT 1"})).await;
                assert_eq!(answer.is(200).json()["dialect"], "legacy");
            }
        }
    }
    verify_audit_logs(bed, &tokens["sam"]);
    tokens
}
