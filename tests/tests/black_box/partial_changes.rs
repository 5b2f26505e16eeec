//! A command that changes one setting leaves the others unchanged, also those that somebody else changed meanwhile.

use crate::backups::{expect_failure, expect_success, run_as};
use crate::fixture::{Fixture, replace_in_file};
use crate::harness::{TestCluster, holdfast};
use crate::settings::{append_to_file, import_settings};
use serde_json::json;
use std::fs;

#[tokio::test]
async fn settings_push_never_undoes_later_changes() {
    let fixture = Fixture::new(TestCluster::start("eu", "1").await, &["eu"]).await;
    import_settings(&fixture.cluster, &fixture.admin).await;
    let [mine, theirs] = ["git", "theirs"].map(|name| fixture.cluster.path(name));
    let settings = |line: &str| fixture.run(&format!("settings {line}"));
    let read = |name: &str| fs::read_to_string(format!("{mine}/{name}")).unwrap();
    expect_success(&settings(&format!("pull {theirs}")));
    replace_in_file(&format!("{theirs}/settings.toml"), "\"info\"", "\"warn\"");
    expect_success(&settings(&format!("push {theirs}")));

    append_to_file(&format!("{mine}/exceptions/why.md"), "Ask Ann.\n");
    expect_failure(
        &settings(&format!("push {mine}")),
        "is of version 1, and would undo later changes of settings.toml",
    );
    expect_success(&settings(&format!("pull {mine} --merge")));
    assert!(expect_success(&settings(&format!("push {mine}"))).contains("All nodes run version 3."));
    assert!(read("settings.toml").contains("warn"));

    expect_failure(&settings(&format!("push {theirs} --delete")), "later changes of exceptions/why.md");
    append_to_file(&format!("{theirs}/settings.toml"), "# theirs\n");
    expect_success(&settings(&format!("push {theirs}")));
    append_to_file(&format!("{mine}/settings.toml"), "# mine\n");
    expect_failure(&settings(&format!("pull {mine} --merge")), "repeat your edits");
    assert!(read("settings.toml").ends_with("# theirs\n") && read("settings.toml.mine").ends_with("# mine\n"));

    append_to_file(&format!("{mine}/settings.toml"), "[regions.eu.detection]\npipeline = 'chat.toml'\n");
    let url = "https://localhost/services/T01/B01/aBcDeFgHiJkLmNoPqRsTuVwX";
    append_to_file(
        &format!("{mine}/chat.toml"),
        &format!("[sinks.chat]\ntype = 'webhook'\nformat = 'slack'\nurl = '{url}'\n"),
    );
    expect_failure(&settings(&format!("push {mine}")), "sinks.chat.url seems to contain a token");
}

#[tokio::test]
async fn cli_updates_never_silently_remove_unspecified_settings() {
    let fixture = Fixture::new(TestCluster::start("eu", "1").await, &["eu"]).await;
    let as_owner = |line: &str| run_as(&fixture.cluster, &fixture.owner, &Vec::from_iter(line.split(' ')));
    let quota = async || fixture.admin.get("/v1/tenants/acme").await.json()["quota"].take();
    expect_success(&fixture.run("tenants change acme --stored-bytes 6"));
    let replaced = expect_success(&fixture.run("tenants change acme --requests 5000 --bytes 90000000"));
    assert!(replaced.contains("removes --stored-bytes 6") && quota().await["stored_bytes"].is_null(), "{replaced}");
    expect_success(&fixture.run("tenants change acme --stored-bytes 7 --bytes none --merge"));
    assert_eq!(quota().await, json!({"requests_per_second": 5000, "stored_bytes": 7}));

    let file = fixture.cluster.path("acme.toml");
    append_to_file(&file, "tenant = 'acme'\nquota = { stored_bytes = 8 }\nretention = { contacts = '90d' }\n");
    assert!(
        expect_success(&fixture.run(&format!("apply {file}")))
            .contains("kept without --delete: quota.requests_per_second")
    );
    assert_eq!(quota().await, json!({"requests_per_second": 5000, "stored_bytes": 8}));
    replace_in_file(&file, "90d", "9d");
    expect_failure(&fixture.run(&format!("apply {file}")), "a shorter period deletes older data");
    expect_success(&fixture.run(&format!("apply {file} --delete")));
    assert_eq!(quota().await, json!({"stored_bytes": 8}));

    expect_success(&as_owner("tables change acme/contacts --history-days 9 --add-field until:time:max:required"));
    for (field, setting, advice) in [
        ("name", "history_days = 1", "fewer delete earlier versions"),
        ("name", "expires_at = 'until'", "deletes the records whose until has passed"),
        ("title", "", "--rename-field name=title"),
    ] {
        let fields = format!("fields = [{{ name = '{field}', kind = 'text' }}, {{ name = 'until', kind = 'time' }}]");
        fs::write(&file, format!("tenant = 'acme'\n[tables.contacts]\n{fields}\n{setting}\n")).unwrap();
        expect_failure(
            &as_owner(&format!("apply {file}{}", if setting.is_empty() { " --delete" } else { "" })),
            advice,
        );
    }
    let fields = "fields = [{ name = 'name', kind = 'text', max_length = 9 }, { name = 'until', kind = 'time' }]";
    fs::write(&file, format!("tenant = 'acme'\n[tables.contacts]\n{fields}\n")).unwrap();
    let applied = expect_success(&as_owner(&format!("apply {file}")));
    assert!(applied.contains("kept without --delete: tables.contacts.until.required"), "{applied}");
    assert!(expect_success(&as_owner(&format!("apply {file} --delete --plan"))).contains("- until.merge = "));
    let changed = expect_success(&as_owner("tables change acme/contacts --change-field until:time"));
    assert!(changed.contains("until.merge=max") && changed.contains("until.required"), "{changed}");

    assert!(
        expect_success(&as_owner("records put acme/contacts name=Ann name=Bea")).contains("missing before 'name=Ann'")
    );
    assert!(
        !expect_success(&as_owner("records put acme/contacts name=Cem name=Bea --literal-key")).contains("missing")
    );
    let matches = expect_success(&as_owner("subjects find none BEA --dry-run"));
    assert!(matches.contains("contacts/name=Ann\ncontacts/name=Cem"), "{matches}");
    let rows = fixture.cluster.path("rows.csv");
    append_to_file(&rows, "key,name,ctiy\nk,Dee,Bern\n");
    let imported = as_owner(&format!("records import acme/contacts {rows} --merge --skip-unknown --json"));
    assert!(expect_success(&imported).contains("left out: ctiy"));
    assert_eq!(serde_json::from_slice::<serde_json::Value>(&imported.stdout).unwrap()["counts"]["new"], 1);
    assert!(
        expect_success(&fixture.run("retention change changes=80d changes=90d")).contains("'changes' is given twice")
    );
    let console = format!("{}/console/", fixture.admin.base_url());
    let ca = fixture.cluster.path("ca.pem");
    expect_failure(&holdfast(&["tenants", "list", "--api", &console, "--ca", &ca, "--token", "t"]), "has a path");
}
