//! `holdfast init --safe`, `apply` and `describe`, with the files of the sample company.

use crate::backups::{expect_failure, expect_success, run_as};
use crate::client::Client;
use crate::fixture::replace_in_file;
use crate::growth::operator::json_items;
use crate::harness::{OUTSIDE_FOLDER, TestCluster, holdfast, output_text, wait_until};
use crate::people::{self, CHOSEN_PASSWORD, TotpCodes};
use crate::settings::append_to_file;
use reqwest::Method;
use serde_json::{Value, json};
use std::fs;
use std::process::Output;

/// Logs in a user who has a second factor, and replaces the initial password.
pub async fn first_login(cluster: &TestCluster, login: &str, password: &str, mut codes: TotpCodes) -> Client {
    let client = people::login(&cluster.client("eu-1"), login, password, Some(codes.next().await)).await;
    let change = client.request(Method::PUT, "/v1/me/password").header("prefer", "return=representation");
    let changed =
        change.json(&json!({"current": password, "new": CHOSEN_PASSWORD})).send().await.assert_status(200).json();
    client.with_token(changed["session"]["token"].as_str().unwrap())
}

/// Logs in one of the people whom `apply --json` has created.
async fn login_created_user(cluster: &TestCluster, applied: &Output, login: &str) -> Client {
    let result: Value = serde_json::from_slice(&applied.stdout).unwrap_or_else(|_| panic!("{}", output_text(applied)));
    let account = json_items(&result["accounts"])
        .iter()
        .find(|item| item["login"] == login)
        .unwrap_or_else(|| panic!("{}", output_text(applied)));
    first_login(cluster, login, account["password"].as_str().unwrap(), TotpCodes::from_enrolment(account)).await
}

/// Approves the only waiting proposal, and returns what its approver has read.
async fn approve_only_proposal(cluster: &TestCluster, approver: &Client) -> String {
    let list = approver.get("/v1/access/proposals").await.assert_status(200).json();
    let waiting: Vec<_> = json_items(&list["proposals"]).iter().filter(|item| item["stage"] == "waiting").collect();
    assert_eq!(waiting.len(), 1, "{list:#}");
    expect_success(&run_as(cluster, approver, &["proposals", "approve", &waiting[0]["id"].to_string()]))
}

async fn start_safe_cluster() -> (TestCluster, Client) {
    let safe_options = ["--admin", "sample-it", "--safe", "--root-keys", OUTSIDE_FOLDER, "--backup-to", OUTSIDE_FOLDER];
    let cluster = TestCluster::start_with(&[&["--regions", "eu,us", "--nodes", "1"], &safe_options[..]].concat()).await;
    expect_failure(&holdfast(&["init", &cluster.path("none"), "--safe"]), "--root-keys");
    let admin = first_login(
        &cluster,
        &cluster.first_admin.login,
        &cluster.first_admin.password,
        TotpCodes::new(&cluster.first_admin.totp),
    )
    .await;
    for name in ["company.toml", "customer.toml"] {
        fs::copy(format!("../cluster/controls/sample/{name}"), cluster.path(name)).unwrap();
    }
    (cluster, admin)
}

/// Checks that neither `file` nor the output of `describe` has changes left to apply.
fn assert_nothing_to_change(cluster: &TestCluster, admin: &Client, file: &str) {
    let described = run_as(cluster, admin, &["describe"]);
    expect_success(&described);
    fs::write(cluster.path("described.toml"), described.stdout).unwrap();
    for file in [file, &cluster.path("described.toml")] {
        let plan = expect_success(&run_as(cluster, admin, &["apply", file, "--plan"]));
        assert!(plan.starts_with("Nothing to change."), "{plan}");
    }
}

#[tokio::test]
async fn apply_command_in_strict_mode_requires_second_approver() {
    let (cluster, admin) = start_safe_cluster().await;
    assert_eq!(cluster.description.groups, 5);
    assert!(
        admin.get("/v1/trust").await.assert_status(200).json()["authorities"].to_string().contains("\"online\":true")
    );
    let mut zone = tokio::process::Command::new(crate::harness::binary_path());
    let _zone =
        zone.args(["start", "--config", &cluster.path("backup-zone/node.toml")]).kill_on_drop(true).spawn().unwrap();
    wait_until("the zone reports its test", async || {
        let paths = crate::backups::list_files(&cluster.outside_folder());
        paths.iter().any(|path| path.to_string_lossy().contains("rehearsal")).then_some(())
    })
    .await;

    let file = cluster.path("company.toml");
    replace_in_file(&file, "[people]\n", "[people]\nbea = { name = 'Bea', roles = ['platform-admin'] }\n");
    let applied = run_as(&cluster, &admin, &["apply", &file, "--json"]);
    expect_failure(&applied, "the other changes wait");
    let bea = login_created_user(&cluster, &applied, "bea").await;
    approve_only_proposal(&cluster, &bea).await;
    expect_success(&run_as(&cluster, &admin, &["apply", &file]));
    assert_nothing_to_change(&cluster, &admin, &file);

    append_to_file(&cluster.path("settings/settings.toml"), "keep_days = 40\n");
    let push = || run_as(&cluster, &admin, &["settings", "push", &cluster.path("settings")]);
    expect_failure(&push(), "proposals approve");
    assert!(approve_only_proposal(&cluster, &bea).await.contains("+keep_days = 40"));
    expect_success(&push());
    assert_eq!(admin.get("/v1/backups").await.json()["keep_days"], 40);
}

#[tokio::test]
async fn applying_tenant_config_file_requires_approval() {
    let (cluster, operator) = start_safe_cluster().await;
    let file = cluster.path("customer.toml");
    let apply = |client: &Client, extra: &[&str]| run_as(&cluster, client, &[&["apply", &file], extra].concat());
    replace_in_file(&file, "[people]\n", "[people]\nzoe = { name = 'Zoe', roles = ['tenant-admin'] }\n");
    let admin = login_created_user(&cluster, &apply(&operator, &["--json"]), "customer-it").await;
    let zoe = login_created_user(&cluster, &apply(&admin, &["--json"]), "zoe").await;
    approve_only_proposal(&cluster, &zoe).await;
    expect_success(&apply(&admin, &[]));
    append_to_file(&file, "[retention]\ncalls = \"300d\"\n");
    expect_failure(&apply(&operator, &[]), "proposals approve");
    approve_only_proposal(&cluster, &zoe).await;
    expect_success(&apply(&operator, &[]));
    assert_nothing_to_change(&cluster, &admin, &file);

    replace_in_file(&file, "\"seconds\"", "\"length\"");
    append_to_file(&file, "[tables.a]\nfields = [{ name = 'b', kind = 'text', references = 'b' }]\n[buckets.audio]\n");
    append_to_file(&file, "[tables.b]\nfields = [{ name = 'c', kind = 'text', references = 'audio' }]\n");
    expect_failure(&apply(&admin, &[]), "proposals approve");
    assert!(approve_only_proposal(&cluster, &zoe).await.contains("POST /v1/tenants/customer/buckets"));
    let tables = "/v1/tenants/customer/tables";
    let proposal_id = zoe.get("/v1/access/proposals").await.json()["proposals"][0]["id"].to_string();
    admin
        .request(Method::DELETE, &format!("{tables}/calls"))
        .header("holdfast-proposal", &proposal_id)
        .send()
        .await
        .assert_status(403);
    assert!(expect_success(&apply(&admin, &[])).contains("kept without --delete"));
    let has_seconds = async || admin.get(tables).await.assert_status(200).json().to_string().contains("\"seconds\"");
    assert!(has_seconds().await);
    expect_failure(&apply(&admin, &["--delete"]), "proposals approve");
    approve_only_proposal(&cluster, &zoe).await;
    expect_success(&apply(&admin, &["--delete"]));
    assert!(!has_seconds().await);
    assert_nothing_to_change(&cluster, &admin, &file);

    append_to_file(
        &file,
        "[tables.c]\nfields = [{ name = 't', kind = 'time', default = 2026-01-01T00:00:00Z }]\nunique_indexes = [['t']]\n",
    );
    expect_success(&run_as(&cluster, &operator, &["registers", "close", "safeguard", "grants"]));
    append_to_file(&file, "[people.yves]\nname = 'Yves'\nroles = [\"tenant-admin\"] #\n");
    for edits in [&[][..], &[("unique_indexes", "indexes"), ("roles = [\"tenant-admin\"] #", "")]] {
        edits.iter().for_each(|(old, new)| replace_in_file(&file, old, new));
        expect_failure(&apply(&admin, &["--delete"]), "proposals approve");
        approve_only_proposal(&cluster, &zoe).await;
        expect_success(&apply(&admin, &["--delete"]));
    }
    assert!(expect_success(&run_as(&cluster, &admin, &["describe"])).contains("name = \"Yves\"\n\n"));
    for (valid, misspelt) in [("[['t']]", "[['x']]"), ("\"agent\"", "\"agnet\""), ("calls = \"300d", "cals = \"300d")] {
        replace_in_file(&file, valid, misspelt);
        expect_failure(&apply(&admin, &["--plan"]), "there is no");
        replace_in_file(&file, misspelt, valid);
    }

    let line = fs::read_to_string(&file).unwrap().lines().count() + 1;
    append_to_file(&file, "[registers.nda.other]\ncolour = 'red'\n");
    expect_failure(
        &apply(&admin, &[]),
        &format!("customer.toml:{line}: registers.nda.other: there is no field colour"),
    );
}

#[test]
fn safe_init_sets_up_encrypted_backups() {
    let outside = tempfile::tempdir().unwrap();
    let [folder, keys, backup_folder] =
        ["try", "keys", "to"].map(|name| outside.path().join(name).display().to_string());
    let output =
        expect_success(&holdfast(&["init", &folder, "--safe", "--root-keys", &keys, "--backup-to", &backup_folder]));
    assert!(output.contains("the recipient `vault`"), "{output}");
    let zone = format!("{folder}/backup-zone/node.toml");
    expect_failure(&holdfast(&["backups", "test", "--config", &zone]), "configures the backup zone");
}
