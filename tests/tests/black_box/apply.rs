//! `holdfast init --safe`, `apply` and `describe`, with the files of the sample company.

use crate::backups::{done, fails, run};
use crate::bed::{Bed, OUTSIDE, holdfast, said, until};
use crate::client::Client;
use crate::growth::operator::items;
use crate::people::{self, CHOSEN, Codes};
use crate::settings::append;
use crate::site::edit;
use reqwest::Method;
use serde_json::{Value, json};
use std::fs;
use std::process::Output;

/// Logs in a user who has a second factor, and replaces the initial password.
pub async fn first_login(bed: &Bed, login: &str, password: &str, mut codes: Codes) -> Client {
    let client = people::login(&bed.client("eu-1"), login, password, Some(codes.next().await)).await;
    let change = client.ask(Method::PUT, "/v1/me/password").header("prefer", "return=representation");
    let changed = change.json(&json!({"current": password, "new": CHOSEN})).send().await.is(200).json();
    client.with(changed["session"]["token"].as_str().unwrap())
}

/// Logs in one of the people whom `apply --json` has created.
async fn created(bed: &Bed, applied: &Output, login: &str) -> Client {
    let all: Value = serde_json::from_slice(&applied.stdout).unwrap_or_else(|_| panic!("{}", said(applied)));
    let made =
        items(&all["accounts"]).iter().find(|one| one["login"] == login).unwrap_or_else(|| panic!("{}", said(applied)));
    first_login(bed, login, made["password"].as_str().unwrap(), Codes::enrolled(made)).await
}

/// Approves the only waiting proposal, and returns what its approver has read.
async fn approve(bed: &Bed, approver: &Client) -> String {
    let all = approver.get("/v1/access/proposals").await.is(200).json();
    let waiting: Vec<_> = items(&all["proposals"]).iter().filter(|one| one["stage"] == "waiting").collect();
    assert_eq!(waiting.len(), 1, "{all:#}");
    done(&run(bed, approver, &["proposals", "approve", &waiting[0]["id"].to_string()]))
}

async fn safe_cluster() -> (Bed, Client) {
    let safe = ["--admin", "sample-it", "--safe", "--root-keys", OUTSIDE, "--backup-to", OUTSIDE];
    let bed = Bed::start_with(&[&["--regions", "eu,us", "--nodes", "1"], &safe[..]].concat()).await;
    fails(&holdfast(&["init", &bed.path("none"), "--safe"]), "--root-keys");
    let admin = first_login(&bed, &bed.first.login, &bed.first.password, Codes::new(&bed.first.totp)).await;
    for name in ["company.toml", "customer.toml"] {
        fs::copy(format!("../cluster/controls/sample/{name}"), bed.path(name)).unwrap();
    }
    (bed, admin)
}

/// Checks that neither `file` nor the output of `describe` has changes left to apply.
fn is_settled(bed: &Bed, admin: &Client, file: &str) {
    let described = run(bed, admin, &["describe"]);
    done(&described);
    fs::write(bed.path("described.toml"), described.stdout).unwrap();
    for file in [file, &bed.path("described.toml")] {
        let plan = done(&run(bed, admin, &["apply", file, "--plan"]));
        assert!(plan.starts_with("Nothing to change."), "{plan}");
    }
}

#[tokio::test]
async fn a_safe_cluster_takes_its_company_from_a_file_and_then_needs_two_people() {
    let (bed, admin) = safe_cluster().await;
    assert_eq!(bed.cluster.groups, 5);
    assert!(admin.get("/v1/trust").await.is(200).json()["authorities"].to_string().contains("\"online\":true"));
    let mut zone = tokio::process::Command::new(crate::bed::program());
    let _zone =
        zone.args(["start", "--config", &bed.path("backup-zone/node.toml")]).kill_on_drop(true).spawn().unwrap();
    until("the zone reports its test", async || {
        let all = crate::backups::files(&bed.outside());
        all.iter().any(|path| path.to_string_lossy().contains("rehearsal")).then_some(())
    })
    .await;

    let file = bed.path("company.toml");
    edit(&file, "[people]\n", "[people]\nbea = { name = 'Bea', roles = ['platform-admin'] }\n");
    let applied = run(&bed, &admin, &["apply", &file, "--json"]);
    fails(&applied, "the other changes wait");
    let bea = created(&bed, &applied, "bea").await;
    approve(&bed, &bea).await;
    done(&run(&bed, &admin, &["apply", &file]));
    is_settled(&bed, &admin, &file);

    append(&bed.path("settings/settings.toml"), "keep_days = 40\n");
    let push = || run(&bed, &admin, &["settings", "push", &bed.path("settings")]);
    fails(&push(), "proposals approve");
    assert!(approve(&bed, &bea).await.contains("+keep_days = 40"));
    done(&push());
    assert_eq!(admin.get("/v1/backups").await.json()["keep_days"], 40);
}

#[tokio::test]
async fn a_customer_s_file_changes_by_one_proposal_and_deletes_only_on_request() {
    let (bed, operator) = safe_cluster().await;
    let file = bed.path("customer.toml");
    let apply = |by: &Client, more: &[&str]| run(&bed, by, &[&["apply", &file], more].concat());
    edit(&file, "[people]\n", "[people]\nzoe = { name = 'Zoe', roles = ['tenant-admin'] }\n");
    let admin = created(&bed, &apply(&operator, &["--json"]), "customer-it").await;
    let zoe = created(&bed, &apply(&admin, &["--json"]), "zoe").await;
    approve(&bed, &zoe).await;
    done(&apply(&admin, &[]));
    append(&file, "[retention]\ncalls = \"300d\"\n");
    fails(&apply(&operator, &[]), "proposals approve");
    approve(&bed, &zoe).await;
    done(&apply(&operator, &[]));
    is_settled(&bed, &admin, &file);

    edit(&file, "\"seconds\"", "\"length\"");
    append(&file, "[tables.a]\nfields = [{ name = 'b', kind = 'text', references = 'b' }]\n[buckets.audio]\n");
    append(&file, "[tables.b]\nfields = [{ name = 'c', kind = 'text', references = 'audio' }]\n");
    fails(&apply(&admin, &[]), "proposals approve");
    assert!(approve(&bed, &zoe).await.contains("POST /v1/tenants/customer/buckets"));
    let tables = "/v1/tenants/customer/tables";
    let number = zoe.get("/v1/access/proposals").await.json()["proposals"][0]["id"].to_string();
    admin.ask(Method::DELETE, &format!("{tables}/calls")).header("holdfast-proposal", &number).send().await.is(403);
    assert!(done(&apply(&admin, &[])).contains("kept without --delete"));
    let has_seconds = async || admin.get(tables).await.is(200).json().to_string().contains("\"seconds\"");
    assert!(has_seconds().await);
    fails(&apply(&admin, &["--delete"]), "proposals approve");
    approve(&bed, &zoe).await;
    done(&apply(&admin, &["--delete"]));
    assert!(!has_seconds().await);
    is_settled(&bed, &admin, &file);

    append(
        &file,
        "[tables.c]\nfields = [{ name = 't', kind = 'time', default = 2026-01-01T00:00:00Z }]\nunique_indexes = [['t']]\n",
    );
    done(&run(&bed, &operator, &["registers", "close", "safeguard", "grants"]));
    append(&file, "[people.yves]\nname = 'Yves'\nroles = [\"tenant-admin\"] #\n");
    for edits in [&[][..], &[("unique_indexes", "indexes"), ("roles = [\"tenant-admin\"] #", "")]] {
        edits.iter().for_each(|(old, new)| edit(&file, old, new));
        fails(&apply(&admin, &["--delete"]), "proposals approve");
        approve(&bed, &zoe).await;
        done(&apply(&admin, &["--delete"]));
    }
    assert!(done(&run(&bed, &admin, &["describe"])).contains("name = \"Yves\"\n\n"));
    for (right, wrong) in [("[['t']]", "[['x']]"), ("\"agent\"", "\"agnet\""), ("calls = \"300d", "cals = \"300d")] {
        edit(&file, right, wrong);
        fails(&apply(&admin, &["--plan"]), "there is no");
        edit(&file, wrong, right);
    }

    let line = fs::read_to_string(&file).unwrap().lines().count() + 1;
    append(&file, "[registers.nda.other]\ncolour = 'red'\n");
    fails(&apply(&admin, &[]), &format!("customer.toml:{line}: registers.nda.other: there is no field colour"));
}

#[test]
fn a_safe_cluster_names_its_recipient_and_the_use_of_its_backup_zone() {
    let outside = tempfile::tempdir().unwrap();
    let [folder, keys, to] = ["try", "keys", "to"].map(|name| outside.path().join(name).display().to_string());
    let told = done(&holdfast(&["init", &folder, "--safe", "--root-keys", &keys, "--backup-to", &to]));
    assert!(told.contains("the recipient `vault`"), "{told}");
    let zone = format!("{folder}/backup-zone/node.toml");
    fails(&holdfast(&["backups", "test", "--config", &zone]), "configures the backup zone");
}
