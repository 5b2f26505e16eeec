//! Backups, restores of single tables and test restores. Also has the functions with which other tests run commands.

use crate::bed::{Bed, holdfast, program, said, until};
use crate::client::Client;
use crate::people::{self, Tenant, person, record};
use serde_json::{Value, json};
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

/// The example of the age specification: a private key and its public key.
pub const IDENTITY: &str = "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX\n";
pub const RECIPIENT: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";
pub const CONTACTS: &str = "/v1/tenants/acme/tables/contacts";

/// Starts a cluster that is backed up to the folder `backups`.
pub async fn backed_up(regions: &str, nodes: &str) -> Bed {
    let configure = |bed: &Bed| {
        fs::create_dir_all(bed.path("backups")).unwrap();
        fs::write(bed.path("backup.key"), IDENTITY).unwrap();
        for (_, node) in bed.cluster.nodes() {
            let path = bed.config(&node.name);
            let section = format!("\n[backup]\nto = {:?}\nrecipients = [{RECIPIENT:?}]\n", bed.path("backups"));
            fs::write(&path, fs::read_to_string(&path).unwrap() + &section).unwrap();
        }
    };
    Bed::start_changed(&["--regions", regions, "--nodes", nodes], configure).await
}

/// Runs a command with a user's session.
pub fn run(bed: &Bed, client: &Client, arguments: &[&str]) -> Output {
    let api = client.base().to_owned();
    let ca = bed.path("ca.pem");
    let token = client.token.clone().unwrap_or_default();
    holdfast(&[arguments, &["--api", &api, "--ca", &ca, "--token", &token]].concat())
}

pub fn back_up(bed: &Bed, admin: &Client) -> Value {
    let made = run(bed, admin, &["backup", "now", "--json"]);
    assert!(made.status.success(), "{}", said(&made));
    serde_json::from_slice(&made.stdout).unwrap()
}

/// Returns a point in time that is strictly between the earlier and the later operations of the test.
pub async fn now() -> String {
    tokio::time::sleep(Duration::from_millis(5)).await;
    let now = date("now");
    tokio::time::sleep(Duration::from_millis(5)).await;
    now
}

/// Formats a time as `--at` takes it.
pub fn date(time: &str) -> String {
    let date = Command::new("date").args(["-u", "-d", time, "+%Y-%m-%dT%H:%M:%S.%3NZ"]).output().unwrap();
    String::from_utf8(date.stdout).unwrap().trim().to_owned()
}

/// Checks that a command succeeded, and returns its output.
#[track_caller]
pub fn done(output: &Output) -> String {
    assert!(output.status.success(), "{}", said(output));
    said(output)
}

/// Checks that a command fails with a text.
#[track_caller]
pub fn fails(output: &Output, text: &str) {
    assert!(!output.status.success() && said(output).contains(text), "{text}: {}", said(output));
}

pub fn files(folder: &Path) -> Vec<PathBuf> {
    let mut all = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { all.extend(files(&path)) } else { all.push(path) }
    }
    all
}

#[tokio::test]
async fn a_table_comes_back_beside_the_living_one_as_it_was_before_a_mistake() {
    let bed = backed_up("eu", "1").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let acme = Tenant::create(&admin, "acme").await;
    let both = json!([{"role": "tenant-admin"}, {"role": "agent"}]);
    let owner = person(&acme.admin, "acme-olga", "acme", both).await;
    for (key, city) in [("grace", "Marked-Bern"), ("alan", "Lyon")] {
        let fields = json!({"fields": {"name": key, "city": city, "visits": 3}});
        acme.agent.put(&record("acme", key), fields).await.is(201);
    }
    let first = back_up(&bed, &admin);
    acme.agent
        .patch(&record("acme", "alan"), json!({"set": {"city": "Paris"}, "increment": {"visits": 4}}))
        .await
        .is(200);
    acme.agent.put(&record("acme", "edsger"), json!({"fields": {"name": "edsger"}})).await.is(201);
    let before = now().await;
    acme.agent.ask(reqwest::Method::DELETE, &record("acme", "grace")).header("if-match", "*").send().await.is(204);
    let second = back_up(&bed, &admin);
    assert!(second["number"].as_u64() > first["number"].as_u64(), "{first} {second}");

    let config = bed.config("eu-1");
    let key = bed.path("backup.key");
    let restore =
        |more: &[&str]| run(&bed, &owner, &[&["restore", "tables", "acme", "--config", &config], more].concat());
    let refused = restore(&["contacts"]);
    assert!(!refused.status.success() && said(&refused).contains("backup zone"), "{}", said(&refused));
    let unknown = restore(&["calls", "--identity", &key]);
    assert!(said(&unknown).contains("it had contacts"), "{}", said(&unknown));
    let tried = restore(&["--at", &before, "--identity", &key, "--dry-run"]);
    assert!(said(&tried).contains("3 records would be in acme/contacts-restored"), "{}", said(&tried));
    acme.agent.get("/v1/tenants/acme/tables/contacts-restored").await.problem(404, "not-found");
    for _ in 0..2 {
        let restored = restore(&["contacts", "--at", &before, "--identity", &key]);
        assert!(restored.status.success(), "{}", said(&restored));
    }
    let read = async |table: &str| {
        let found = acme.agent.get(&format!("{table}/records")).await.is(200).json();
        let records = found["records"].as_array().unwrap().iter();
        records.map(|one| (one["key"].clone(), one["fields"].clone())).collect::<Vec<_>>()
    };
    let alan = json!({"name": "alan", "city": "Paris", "visits": 7});
    let expected = [
        (json!("alan"), alan.clone()),
        (json!("edsger"), json!({"name": "edsger"})),
        (json!("grace"), json!({"name": "grace", "city": "Marked-Bern", "visits": 3})),
    ];
    assert_eq!(read(&format!("{CONTACTS}-restored")).await, expected);
    assert_eq!(read(CONTACTS).await, expected[..2], "the live table is unchanged");
    let erase = json!({"records": {"contacts": ["grace"]}});
    acme.admin.post("/v1/tenants/acme/erasures", erase).await.is(202);
    let restored = restore(&["contacts", "--at", &before, "--identity", &key, "--suffix", "-later"]);
    assert!(restored.status.success(), "{}", said(&restored));
    assert_eq!(read(&format!("{CONTACTS}-later")).await, expected[..2], "erased records are not restored");

    let merge = json!({"change_fields": [{"name": "visits", "kind": "int", "merge": "max"}]});
    acme.admin.ask(reqwest::Method::PATCH, CONTACTS).json(&merge).send().await.is(200);
    acme.agent.patch(&record("acme", "alan"), json!({"set": {"visits": 9}})).await.is(200);
    back_up(&bed, &admin);
    let restored = restore(&["contacts", "--identity", &key, "--suffix", "-changed"]);
    assert!(restored.status.success(), "{}", said(&restored));
    assert_eq!(read(&format!("{CONTACTS}-changed")).await, read(CONTACTS).await, "changed fields have their values");

    // Backups are encrypted, and the standard `age` tool decrypts them with the private key.
    for path in files(Path::new(&bed.path("backups"))) {
        let content = fs::read(&path).unwrap();
        assert!(!content.windows(6).any(|part| part == b"Marked"), "{}", path.display());
    }
    let whole =
        files(Path::new(&bed.path("backups"))).into_iter().find(|path| path.display().to_string().contains("whole"));
    let opened = Command::new("age").args(["-d", "-i", &key]).arg(whole.unwrap()).stderr(Stdio::null()).output();
    let opened = opened.expect("age is installed, as by ./dev test");
    assert!(opened.status.success() && opened.stdout.starts_with(&[0x28, 0xb5, 0x2f, 0xfd]), "zstd");
    // Nothing is written while the backup disk is not mounted, and backups continue once it is back.
    fs::rename(bed.path("backups"), bed.path("away")).unwrap();
    let failed = run(&bed, &admin, &["backup", "now"]);
    assert!(!failed.status.success() && said(&failed).contains("mount its disk"), "{}", said(&failed));
    assert!(!Path::new(&bed.path("backups")).exists());
    fs::rename(bed.path("away"), bed.path("backups")).unwrap();
    back_up(&bed, &admin);
    let planned = said(&run(&bed, &admin, &["backup", "plan", "--explain"]));
    assert!(planned.contains("every") && planned.contains("may lose"), "{planned}");
    let entries = admin.get("/v1/audit/entries?action=backup.create").await.is(200).json();
    assert!(entries["entries"].as_array().is_some_and(|all| all.len() >= 2), "{entries}");
    bed.assert_no_panic();
}

/// Runs a node of the backup zone, and returns its first two lines.
fn first_round_of_a_zone_node(bed: &Bed, signer: &Value) -> String {
    let config = bed.path("zone.toml");
    let cluster = &bed.cluster.name;
    let text = "zone = 'backup'\nidentity = 'backup.key'\ndata = 'zone'\nfrom = 'backups'\n";
    fs::write(&config, format!("{text}regions.eu = {signer}")).unwrap();
    assert!(said(&holdfast(&["check-config", &config])).contains("regions.eu: like \"main/eu\""));
    fs::write(&config, format!("{text}regions.'{cluster}/eu' = {signer}")).unwrap();
    let (output, input) = std::io::pipe().unwrap();
    let mut start = Command::new(program());
    let mut node =
        start.args(["start", "--config", &config]).stdout(input.try_clone().unwrap()).stderr(input).spawn().unwrap();
    // The command holds the pipe's write end, so reading would block if the node exited early.
    drop(start);
    let lines: Vec<String> = BufReader::new(output).lines().take(2).map_while(Result::ok).collect();
    node.kill().and_then(|()| node.wait()).unwrap();
    lines.join("\n")
}

#[tokio::test]
async fn test_restores_of_the_backup_zone_are_on_record_and_a_damaged_file_is_an_incident() {
    let mut bed = backed_up("eu", "1").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let soc = person(&admin, "sam-watch", "platform", json!([{"role": "soc"}])).await;
    back_up(&bed, &admin);
    let signer = admin.get("/v1/backups").await.is(200).json()["signer"].clone();
    bed.kill("eu-1");
    let config = bed.config("eu-1");
    let key = bed.path("backup.key");
    let zone = || holdfast(&["backup", "zone", "--config", &config, "--identity", &key]);
    let printed = first_round_of_a_zone_node(&bed, &signer);
    assert!(printed.contains("was restored"), "{printed}");
    let all = files(Path::new(&bed.path("backups")));
    let segment = all.iter().filter(|path| path.extension().is_some_and(|ending| ending == "age")).min().unwrap();
    let mut content = fs::read(segment).unwrap();
    *content.last_mut().unwrap() ^= 1;
    fs::write(segment, content).unwrap();
    let failed = zone();
    let name = segment.file_name().unwrap().to_str().unwrap();
    assert!(!failed.status.success() && said(&failed).contains(name), "{}", said(&failed));
    fs::write(bed.path(&format!("backups/{}/eu.rehearsals/forged.report", bed.cluster.name)), "{}").unwrap();

    let line = printed.lines().find_map(|line| line.split_once("node.toml: ")).unwrap().1;
    fs::write(&config, fs::read_to_string(&config).unwrap() + line).unwrap();
    bed.spawn("eu-1", &[]);
    bed.ready("eu-1").await;
    let entries = until("all reports are in the audit log", async || {
        let found = admin.get("/v1/audit/entries?action=backup.restore").await.is(200).json();
        (found["entries"].as_array()?.len() == 3).then(|| found.to_string())
    })
    .await;
    for expected in ["\"success\"", name, "forged.report is damaged, or not signed"] {
        assert!(entries.contains(expected), "{expected}: {entries}");
    }
    until("a full backup has healed the chain", async || zone().status.success().then_some(())).await;
    until("the failure is an incident", async || {
        soc.get("/v1/incidents").await.is(200).json().to_string().contains("Restore failed").then_some(())
    })
    .await;
    bed.assert_no_panic();
}

#[tokio::test]
async fn a_restored_table_takes_the_living_one_s_place_with_its_rules_and_without_erased_records() {
    let bed = backed_up("eu", "1").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let acme = Tenant::create(&admin, "acme").await;
    let owner = person(&acme.admin, "olga", "acme", json!([{"role": "tenant-admin"}, {"role": "agent"}])).await;
    let clerk = person(&acme.admin, "carl", "acme", json!([{"role": "agent", "tables": {"contacts": ["name"]}}])).await;
    back_up(&bed, &admin);
    let change = async |changes: Value| owner.ask(reqwest::Method::PATCH, CONTACTS).json(&changes).send().await;
    let parts: Vec<Value> = (0..20).map(|part| json!({"name": format!("part{part}"), "kind": "text"})).collect();
    let city = json!({"name": "city", "kind": "text", "max_length": 5});
    change(json!({"add_fields": parts, "change_fields": [city], "add_unique_indexes": [["name"]]})).await.is(200);
    for key in ["alan", "grace", "late"] {
        owner.put(&record("acme", key), json!({"fields": {"name": key, "city": "Bern"}})).await.is(201);
    }
    for part in 0..20 {
        owner.patch(&record("acme", "alan"), json!({"set": {format!("part{part}"): "x".repeat(60_000)}})).await.is(200);
    }
    let alan = owner.get(&record("acme", "alan")).await.is(200).json();
    let before = now().await;
    // The mistakes come before the next backup.
    change(json!({"retire_fields": ["city"]})).await.is(200);
    let erase = async |table: &str, key: &str| {
        owner.post("/v1/tenants/acme/erasures", json!({"records": {table: [key]}})).await.is(202).json()
    };
    erase("contacts", "grace").await;
    owner.ask(reqwest::Method::DELETE, CONTACTS).send().await.is(204);
    back_up(&bed, &admin);

    let config = bed.config("eu-1");
    let key = bed.path("backup.key");
    let restore = |more: &[&str]| {
        run(
            &bed,
            &owner,
            &[&["restore", "tables", "acme", "contacts", "--config", &config, "--identity", &key], more].concat(),
        )
    };
    fails(&restore(&["--at", &before, "--suffix", ""]), "never writes into a live table");
    assert!(done(&restore(&["--at", &before])).contains("2 records"), "the erasure is in a table that is dropped");
    owner.post(&format!("{CONTACTS}/restore"), json!({})).await.is(200);
    back_up(&bed, &admin);
    for dry_run in [&["--dry-run"][..], &[]] {
        fails(&restore(dry_run), "is from another time");
    }
    erase("contacts", "late").await;
    owner.get(&format!("{CONTACTS}-restored/records/late")).await.is(404);
    assert!(done(&restore(&["--at", &before])).contains("1 records"));
    owner.get(&format!("{CONTACTS}-restored/records/late")).await.is(404);
    done(&run(&bed, &owner, &["tables", "swap", "acme/contacts", "contacts-restored"]));
    assert_eq!(owner.get(&record("acme", "alan")).await.is(200).json()["fields"], alan["fields"]);
    assert_eq!(clerk.get(&record("acme", "alan")).await.is(200).json()["fields"], json!({"name": "alan"}));
    clerk.get(&format!("{CONTACTS}-restored/records/alan")).await.is(404);
    owner.put(&record("acme", "far"), json!({"fields": {"city": "Reykjavik"}})).await.is(422);
    owner.put(&record("acme", "twin"), json!({"fields": {"name": "alan"}})).await.is(409);
    fails(&restore(&["--at", &before]), "holds other records");
    bed.assert_no_panic();
}

#[tokio::test]
async fn damage_blocks_only_the_moments_that_need_it_and_a_full_backup_heals_the_chain() {
    let mut bed = backed_up("eu", "1").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let acme = Tenant::create(&admin, "acme").await;
    let mut numbers = Vec::new();
    for key in ["a", "b", "c"] {
        acme.agent.put(&record("acme", key), json!({"fields": {"name": key}})).await.is(201);
        numbers.push(back_up(&bed, &admin)["number"].as_u64().unwrap());
    }
    let config = bed.config("eu-1");
    let key = bed.path("backup.key");
    let folder = bed.path("backups");
    let of = |number: u64, kind: &str| {
        let is_it = |path: &PathBuf| path.display().to_string().contains(&format!("{number:010}{kind}"));
        files(Path::new(&folder)).into_iter().find(is_it).unwrap()
    };
    let verify =
        |more: &[&str]| holdfast(&[&["backup", "verify", "--config", &config, "--identity", &key], more].concat());
    fs::remove_file(of(numbers[1], "-data")).unwrap();
    let refused = said(&verify(&[]));
    let advice = format!("that of backup {}: --at ", numbers[1] - 1);
    let good =
        refused.split_once(&advice).unwrap_or_else(|| panic!("{refused}")).1.split_once("Z.").unwrap().0.to_owned()
            + "Z";
    done(&verify(&["--at", &good]));
    done(&run(&bed, &admin, &["backup", "now", "--full"]));
    assert!(done(&verify(&[])).contains(" ago"));

    // The last manifest is damaged while no node runs.
    bed.stop("eu-1").await;
    let last = files(Path::new(&folder))
        .into_iter()
        .filter(|path| path.extension().is_some_and(|one| one == "manifest"))
        .max();
    fs::write(last.unwrap(), "").unwrap();
    let listed = holdfast(&["backup", "list", "--config", &config]);
    fails(&listed, "damaged or missing backups: 1");
    assert!(said(&listed).contains("increment"), "{}", said(&listed));
    assert!(done(&verify(&["--at", &good])).contains("what comes out"));
    bed.restart("eu-1").await;
    back_up(&bed, &admin);
    done(&verify(&[]));

    // A stray manifest has a future number, and then the destination is emptied.
    fs::write(format!("{folder}/{}/eu/0000000099.manifest", bed.cluster.name), "").unwrap();
    done(&run(&bed, &admin, &["backup", "now", "--full"]));
    done(&verify(&[]));
    fs::remove_dir_all(format!("{folder}/{}", bed.cluster.name)).unwrap();
    back_up(&bed, &admin);
    done(&verify(&[]));

    fs::rename(&folder, bed.path("away")).unwrap();
    fails(&run(&bed, &admin, &["backup", "now"]), "mount its disk");
    assert!(said(&run(&bed, &admin, &["cluster", "status"])).contains("backups of region eu"));
    fs::rename(bed.path("away"), &folder).unwrap();
    back_up(&bed, &admin);
    assert_eq!(admin.get("/v1/cluster/status").await.is(200).json()["stuck"], json!([]));
    assert!(done(&run(&bed, &admin, &["backup", "plan"])).contains("warning: backup.to is on the disk of the data"));
    bed.assert_no_panic();
}
