//! A command that changes one setting leaves the others unchanged, also those that somebody else changed meanwhile.

use crate::backups::{done, fails, run};
use crate::bed::{Bed, holdfast};
use crate::settings::{append, import};
use crate::site::{Site, edit};
use serde_json::json;
use std::fs;

#[tokio::test]
async fn a_push_undoes_no_later_change_of_the_settings() {
    let site = Site::on(Bed::start("eu", "1").await, &["eu"]).await;
    import(&site.bed, &site.admin).await;
    let [mine, theirs] = ["git", "theirs"].map(|name| site.bed.path(name));
    let settings = |line: &str| site.run(&format!("settings {line}"));
    let read = |name: &str| fs::read_to_string(format!("{mine}/{name}")).unwrap();
    done(&settings(&format!("pull {theirs}")));
    edit(&format!("{theirs}/settings.toml"), "\"info\"", "\"warn\"");
    done(&settings(&format!("push {theirs}")));

    append(&format!("{mine}/exceptions/why.md"), "Ask Ann.\n");
    fails(&settings(&format!("push {mine}")), "is of version 1, and would undo later changes of settings.toml");
    done(&settings(&format!("pull {mine} --merge")));
    assert!(done(&settings(&format!("push {mine}"))).contains("All nodes run version 3."));
    assert!(read("settings.toml").contains("warn"));

    fails(&settings(&format!("push {theirs} --delete")), "later changes of exceptions/why.md");
    append(&format!("{theirs}/settings.toml"), "# theirs\n");
    done(&settings(&format!("push {theirs}")));
    append(&format!("{mine}/settings.toml"), "# mine\n");
    fails(&settings(&format!("pull {mine} --merge")), "repeat your edits");
    assert!(read("settings.toml").ends_with("# theirs\n") && read("settings.toml.mine").ends_with("# mine\n"));

    append(&format!("{mine}/settings.toml"), "[regions.eu.detection]\npipeline = 'chat.toml'\n");
    let url = "https://localhost/services/T01/B01/aBcDeFgHiJkLmNoPqRsTuVwX";
    append(&format!("{mine}/chat.toml"), &format!("[sinks.chat]\ntype = 'webhook'\nformat = 'slack'\nurl = '{url}'\n"));
    fails(&settings(&format!("push {mine}")), "sinks.chat.url seems to contain a token");
}

#[tokio::test]
async fn commands_keep_what_they_do_not_name() {
    let site = Site::on(Bed::start("eu", "1").await, &["eu"]).await;
    let as_owner = |line: &str| run(&site.bed, &site.owner, &Vec::from_iter(line.split(' ')));
    let quota = async || site.admin.get("/v1/tenants/acme").await.json()["quota"].take();
    done(&site.run("tenants change acme --stored-bytes 6"));
    let replaced = done(&site.run("tenants change acme --requests 5000 --bytes 90000000"));
    assert!(replaced.contains("removes --stored-bytes 6") && quota().await["stored_bytes"].is_null(), "{replaced}");
    done(&site.run("tenants change acme --stored-bytes 7 --bytes none --merge"));
    assert_eq!(quota().await, json!({"requests_per_second": 5000, "stored_bytes": 7}));

    let file = site.bed.path("acme.toml");
    append(&file, "tenant = 'acme'\nquota = { stored_bytes = 8 }\nretention = { contacts = '90d' }\n");
    assert!(done(&site.run(&format!("apply {file}"))).contains("kept without --delete: quota.requests_per_second"));
    assert_eq!(quota().await, json!({"requests_per_second": 5000, "stored_bytes": 8}));
    edit(&file, "90d", "9d");
    fails(&site.run(&format!("apply {file}")), "a shorter period deletes older data");
    done(&site.run(&format!("apply {file} --delete")));
    assert_eq!(quota().await, json!({"stored_bytes": 8}));

    done(&as_owner("tables change acme/contacts --history-days 9 --add-field until:time:max:required"));
    for (field, setting, advice) in [
        ("name", "history_days = 1", "fewer delete earlier versions"),
        ("name", "expires_at = 'until'", "deletes the records whose until has passed"),
        ("title", "", "--rename-field name=title"),
    ] {
        let fields = format!("fields = [{{ name = '{field}', kind = 'text' }}, {{ name = 'until', kind = 'time' }}]");
        fs::write(&file, format!("tenant = 'acme'\n[tables.contacts]\n{fields}\n{setting}\n")).unwrap();
        fails(&as_owner(&format!("apply {file}{}", if setting.is_empty() { " --delete" } else { "" })), advice);
    }
    let fields = "fields = [{ name = 'name', kind = 'text', max_length = 9 }, { name = 'until', kind = 'time' }]";
    fs::write(&file, format!("tenant = 'acme'\n[tables.contacts]\n{fields}\n")).unwrap();
    let applied = done(&as_owner(&format!("apply {file}")));
    assert!(applied.contains("kept without --delete: tables.contacts.until.required"), "{applied}");
    assert!(done(&as_owner(&format!("apply {file} --delete --plan"))).contains("- until.merge = "));
    let changed = done(&as_owner("tables change acme/contacts --change-field until:time"));
    assert!(changed.contains("until.merge=max") && changed.contains("until.required"), "{changed}");

    assert!(done(&as_owner("records put acme/contacts name=Ann name=Bea")).contains("missing before 'name=Ann'"));
    assert!(!done(&as_owner("records put acme/contacts name=Cem name=Bea --literal-key")).contains("missing"));
    let found = done(&as_owner("subjects find none BEA --dry-run"));
    assert!(found.contains("contacts/name=Ann\ncontacts/name=Cem"), "{found}");
    let rows = site.bed.path("rows.csv");
    append(&rows, "key,name,ctiy\nk,Dee,Bern\n");
    let imported = as_owner(&format!("records import acme/contacts {rows} --merge --skip-unknown --json"));
    assert!(done(&imported).contains("left out: ctiy"));
    assert_eq!(serde_json::from_slice::<serde_json::Value>(&imported.stdout).unwrap()["counts"]["new"], 1);
    assert!(done(&site.run("retention change changes=80d changes=90d")).contains("'changes' is given twice"));
    let console = format!("{}/console/", site.admin.base());
    let ca = site.bed.path("ca.pem");
    fails(&holdfast(&["tenants", "list", "--api", &console, "--ca", &ca, "--token", "t"]), "has a path");
}
