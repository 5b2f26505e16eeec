//! Backups, and what comes back from them.

use crate::bed::{Bed, binary, holdfast, said, until};
use crate::client::Client;
use crate::people::{self, Codes, Tenant, person, record};
use serde_json::{Value, json};
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

/// The example of the age specification: a private key and its public key.
const IDENTITY: &str = "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX\n";
const RECIPIENT: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";
const CONTACTS: &str = "/v1/tenants/acme/tables/contacts";

/// Starts a cluster that is backed up to the folder `backups`.
async fn backed_up(regions: &str, nodes: &str) -> Option<Bed> {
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
fn run(bed: &Bed, client: &Client, arguments: &[&str]) -> Output {
    let (api, ca) = (client.base().to_owned(), bed.path("ca.pem"));
    let token = client.token.clone().unwrap_or_default();
    holdfast(&[arguments, &["--api", &api, "--ca", &ca, "--token", &token]].concat())
}

fn back_up(bed: &Bed, admin: &Client) -> Value {
    let made = run(bed, admin, &["backup", "now", "--json"]);
    assert!(made.status.success(), "{}", said(&made));
    serde_json::from_slice(&made.stdout).unwrap()
}

fn now() -> String {
    let date = Command::new("date").args(["-u", "+%Y-%m-%dT%H:%M:%S.%3NZ"]).output().unwrap();
    String::from_utf8(date.stdout).unwrap().trim().to_owned()
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let mut all = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { all.extend(files(&path)) } else { all.push(path) }
    }
    all
}

#[tokio::test]
async fn a_table_comes_back_beside_the_living_one_as_it_was_before_a_mistake() {
    let Some(bed) = backed_up("eu", "1").await else { return };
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
    let before = now();
    tokio::time::sleep(Duration::from_millis(5)).await;
    acme.agent.ask(reqwest::Method::DELETE, &record("acme", "grace")).header("if-match", "*").send().await.is(204);
    let second = back_up(&bed, &admin);
    assert!(second["number"].as_u64() > first["number"].as_u64(), "{first} {second}");

    let (config, key) = (bed.config("eu-1"), bed.path("backup.key"));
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
    assert_eq!(read(CONTACTS).await, expected[..2], "the living table is as it was");
    let erase = json!({"records": {"contacts": ["grace"]}});
    acme.admin.post("/v1/tenants/acme/erasures", erase).await.is(202);
    let restored = restore(&["contacts", "--at", &before, "--identity", &key, "--suffix", "-later"]);
    assert!(restored.status.success(), "{}", said(&restored));
    assert_eq!(read(&format!("{CONTACTS}-later")).await, expected[..2], "what was erased does not come back");

    let merge = json!({"change_fields": [{"name": "visits", "kind": "int", "merge": "max"}]});
    acme.admin.ask(reqwest::Method::PATCH, CONTACTS).json(&merge).send().await.is(200);
    acme.agent.patch(&record("acme", "alan"), json!({"set": {"visits": 9}})).await.is(200);
    back_up(&bed, &admin);
    let restored = restore(&["contacts", "--identity", &key, "--suffix", "-changed"]);
    assert!(restored.status.success(), "{}", said(&restored));
    assert_eq!(read(&format!("{CONTACTS}-changed")).await, read(CONTACTS).await, "changed fields have their values");

    // Nobody reads a backup without the private key, and other programs read it with it.
    for path in files(Path::new(&bed.path("backups"))) {
        let content = fs::read(&path).unwrap();
        assert!(!content.windows(6).any(|part| part == b"Marked"), "{}", path.display());
    }
    let whole =
        files(Path::new(&bed.path("backups"))).into_iter().find(|path| path.display().to_string().contains("whole"));
    let opened = Command::new("age").args(["-d", "-i", &key]).arg(whole.unwrap()).stderr(Stdio::null()).output();
    match opened {
        Ok(opened) => assert!(opened.status.success() && opened.stdout.starts_with(&[0x28, 0xb5, 0x2f, 0xfd]), "zstd"),
        Err(_) => eprintln!("skipped: the program age is not installed"),
    }
    // A disk that is not mounted is not filled, and is used again once it is back.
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
    let (config, cluster) = (bed.path("zone.toml"), &bed.cluster.name);
    let text = "zone = 'backup'\nidentity = 'backup.key'\ndata = 'zone'\nfrom = 'backups'\n";
    fs::write(&config, format!("{text}regions.eu = {signer}")).unwrap();
    assert!(said(&holdfast(&["check-config", &config])).contains("regions.eu: like \"main/eu\""));
    fs::write(&config, format!("{text}regions.'{cluster}/eu' = {signer}")).unwrap();
    let (output, input) = std::io::pipe().unwrap();
    let mut start = Command::new(binary().unwrap());
    let mut node =
        start.args(["start", "--config", &config]).stdout(input.try_clone().unwrap()).stderr(input).spawn().unwrap();
    drop(start);
    let lines: Vec<String> = BufReader::new(output).lines().take(2).map_while(Result::ok).collect();
    node.kill().and_then(|()| node.wait()).unwrap();
    lines.join("\n")
}

#[tokio::test]
async fn test_restores_of_the_backup_zone_are_on_record_and_a_damaged_file_is_an_incident() {
    let Some(mut bed) = backed_up("eu", "1").await else { return };
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let soc = person(&admin, "sam-watch", "platform", json!([{"role": "soc"}])).await;
    back_up(&bed, &admin);
    let signer = admin.get("/v1/backups").await.is(200).json()["signer"].clone();
    bed.kill("eu-1");
    let (config, key) = (bed.config("eu-1"), bed.path("backup.key"));
    let zone = || holdfast(&["backup", "zone", "--config", &config, "--identity", &key]);
    let printed = first_round_of_a_zone_node(&bed, &signer);
    assert!(printed.contains("was restored"), "{printed}");
    let all = files(Path::new(&bed.path("backups")));
    let segment = all.iter().filter(|path| path.extension().is_some_and(|ending| ending == "age")).min().unwrap();
    let mut content = fs::read(segment).unwrap();
    *content.last_mut().unwrap() ^= 1;
    fs::write(segment, content).unwrap();
    let (failed, name) = (zone(), segment.file_name().unwrap().to_str().unwrap());
    assert!(!failed.status.success() && said(&failed).contains(name), "{}", said(&failed));
    fs::write(bed.path(&format!("backups/{}/eu.rehearsals/forged.report", bed.cluster.name)), "{}").unwrap();

    let line = printed.lines().find_map(|line| line.split_once("node.toml: ")).unwrap().1;
    fs::write(&config, fs::read_to_string(&config).unwrap() + line).unwrap();
    bed.spawn("eu-1", &[]);
    bed.ready("eu-1").await;
    let entries = until("all reports are on record", async || {
        let found = admin.get("/v1/audit/entries?action=backup.restore").await.is(200).json();
        (found["entries"].as_array()?.len() == 3).then(|| found.to_string())
    })
    .await;
    for expected in ["\"success\"", name, "forged.report is damaged, or not signed"] {
        assert!(entries.contains(expected), "{expected}: {entries}");
    }
    until("the failure is an incident", async || {
        soc.get("/v1/incidents").await.is(200).json().to_string().contains("Restore failed").then_some(())
    })
    .await;
    bed.assert_no_panic();
}

#[tokio::test]
async fn a_cluster_without_disks_comes_back_from_the_backups_of_a_region() {
    let Some(mut bed) = backed_up("eu,us", "1").await else { return };
    // The restored cluster knows which one-time codes were used.
    let mut codes = Codes::new(&bed.first.totp);
    let (name, password) = (bed.first.login.clone(), bed.first.password.clone());
    let admin = people::login(&bed.client("eu-1"), &name, &password, Some(codes.next().await)).await;
    let acme = Tenant::create(&admin, "acme").await;
    acme.agent.put(&record("acme", "grace"), json!({"fields": {"name": "Grace", "visits": 2}})).await.is(201);
    back_up(&bed, &admin);
    acme.agent.patch(&record("acme", "grace"), json!({"increment": {"visits": 5}})).await.is(200);
    let tag = acme.agent.get(&record("acme", "grace")).await.is(200).header("etag").to_owned();
    acme.agent.put(&record("acme", "erased"), json!({"fields": {"name": "Nobody"}})).await.is(201);
    let before = now();
    tokio::time::sleep(Duration::from_millis(5)).await;
    acme.admin.post("/v1/tenants/acme/erasures", json!({"records": {"contacts": ["erased"]}})).await.is(202);
    back_up(&bed, &admin);
    let (config, key) = (bed.config("eu-1"), bed.path("backup.key"));
    let restore =
        |more: &[&str]| holdfast(&[&["restore", "region", "--config", &config, "--identity", &key], more].concat());
    let refused = restore(&[]);
    assert!(said(&refused).contains("there is data"), "{}", said(&refused));
    for name in ["eu-1", "us-1"] {
        bed.kill(name);
        fs::remove_dir_all(bed.path(&format!("nodes/{name}/data"))).unwrap();
    }
    assert!(restore(&["--dry-run"]).status.success());
    // A restore that lacks a segment in the middle leaves nothing that starts, and goes on without those before it.
    let mut segments = files(Path::new(&bed.path("backups")));
    segments
        .retain(|path| path.display().to_string().contains("/eu/") && path.display().to_string().contains("-data-"));
    segments.sort();
    let (wholes, news): (Vec<_>, Vec<_>) =
        segments.iter().partition(|path| path.display().to_string().contains("whole"));
    let group = |path: &Path| path.file_name().unwrap().to_str().unwrap().split('-').nth(2).unwrap().to_owned();
    let (missing, taken) = (news[0], wholes.iter().find(|whole| group(whole) == group(news[0])).unwrap());
    fs::rename(missing, bed.path("aside")).unwrap();
    let cut_off = restore(&["--at", &before]);
    assert!(said(&cut_off).contains(missing.file_name().unwrap().to_str().unwrap()), "{}", said(&cut_off));
    let started = holdfast(&["start", "--config", &config, "--first"]);
    assert!(!cut_off.status.success() && said(&started).contains("a restore into this folder"), "{}", said(&started));
    fs::rename(bed.path("aside"), missing).unwrap();
    fs::rename(taken, bed.path("aside")).unwrap();
    let restored = restore(&["--at", &before]);
    assert!(restored.status.success(), "{}", said(&restored));
    fs::rename(bed.path("aside"), taken).unwrap();
    bed.spawn("eu-1", &[]);
    bed.spawn("us-1", &["--rejoin"]);
    for name in ["eu-1", "us-1"] {
        bed.ready(name).await;
    }
    // Sessions have ended, accounts and passwords are there.
    acme.agent.get(&record("acme", "grace")).await.problem(401, "session-invalid");
    let mut agents = Vec::new();
    for name in ["us-1", "eu-1"] {
        let agent = people::login(&bed.client(name), "acme-ann", people::CHOSEN, None).await;
        let found = agent.get(&record("acme", "grace")).await.is(200);
        assert_eq!((found.json()["fields"]["visits"].clone(), found.header("etag")), (json!(7), &*tag));
        agents.push(agent);
    }
    until("what was erased after that moment is erased again", async || {
        (agents[0].get(&record("acme", "erased")).await.status == 404).then_some(())
    })
    .await;
    for agent in agents {
        agent.patch(&record("acme", "grace"), json!({"increment": {"visits": 1}})).await.is(200);
    }
    let admin = people::login(&bed.client("eu-1"), &name, &password, Some(codes.next().await)).await;
    let verified = run(&bed, &admin, &["audit", "verify"]);
    assert!(verified.status.success(), "{}", said(&verified));
    until("both regions are equal", async || run(&bed, &admin, &["cluster", "compare"]).status.success().then_some(()))
        .await;
    let entries = admin.get("/v1/audit/entries?action=backup.restore").await.is(200).json();
    assert_eq!(entries["entries"].as_array().map(Vec::len), Some(1), "{entries}");
    back_up(&bed, &admin);
    let proven = holdfast(&["backup", "verify", "--config", &config, "--identity", &key]);
    assert!(proven.status.success() && said(&proven).contains("what comes out"), "{}", said(&proven));
    bed.assert_no_panic();
}
