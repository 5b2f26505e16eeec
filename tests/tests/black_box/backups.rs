//! Backups, restores of single tables and test restores. Also has the functions with which other tests run commands.

use crate::client::Client;
use crate::harness::{TestCluster, binary_path, holdfast, output_text, wait_until};
use crate::people::{self, TestTenant, create_user, record_path};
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
pub async fn start_with_backups(regions: &str, nodes: &str) -> TestCluster {
    let configure = |cluster: &TestCluster| {
        fs::create_dir_all(cluster.path("backups")).unwrap();
        fs::write(cluster.path("backup.key"), IDENTITY).unwrap();
        for (_, node) in cluster.description.nodes() {
            let path = cluster.config_path(&node.name);
            let section = format!("\n[backup]\nto = {:?}\nrecipients = [{RECIPIENT:?}]\n", cluster.path("backups"));
            fs::write(&path, fs::read_to_string(&path).unwrap() + &section).unwrap();
        }
    };
    TestCluster::start_configured(&["--regions", regions, "--nodes", nodes], configure).await
}

/// Runs a command with a user's session.
pub fn run_as(cluster: &TestCluster, client: &Client, arguments: &[&str]) -> Output {
    let api = client.base_url().to_owned();
    let ca = cluster.path("ca.pem");
    let token = client.token.clone().unwrap_or_default();
    holdfast(&[arguments, &["--api", &api, "--ca", &ca, "--token", &token]].concat())
}

pub fn back_up(cluster: &TestCluster, admin: &Client) -> Value {
    let output = run_as(cluster, admin, &["backup", "now", "--json"]);
    assert!(output.status.success(), "{}", output_text(&output));
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Returns a point in time that is strictly between the earlier and the later operations of the test.
pub async fn timestamp_now() -> String {
    tokio::time::sleep(Duration::from_millis(5)).await;
    let now = format_date("now");
    tokio::time::sleep(Duration::from_millis(5)).await;
    now
}

/// Formats a time as `--at` takes it.
pub fn format_date(time: &str) -> String {
    let date = Command::new("date").args(["-u", "-d", time, "+%Y-%m-%dT%H:%M:%S.%3NZ"]).output().unwrap();
    String::from_utf8(date.stdout).unwrap().trim().to_owned()
}

/// Checks that a command succeeded, and returns its output.
#[track_caller]
pub fn expect_success(output: &Output) -> String {
    assert!(output.status.success(), "{}", output_text(output));
    output_text(output)
}

/// Checks that a command fails with a text.
#[track_caller]
pub fn expect_failure(output: &Output, text: &str) {
    assert!(!output.status.success() && output_text(output).contains(text), "{text}: {}", output_text(output));
}

pub fn list_files(folder: &Path) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { paths.extend(list_files(&path)) } else { paths.push(path) }
    }
    paths
}

#[tokio::test]
async fn table_restore_creates_new_table_and_keeps_live_one() {
    let cluster = start_with_backups("eu", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let acme = TestTenant::create(&admin, "acme").await;
    let roles = json!([{"role": "tenant-admin"}, {"role": "agent"}]);
    let owner = create_user(&acme.admin, "acme-olga", "acme", roles).await;
    for (key, city) in [("grace", "Marked-Bern"), ("alan", "Lyon")] {
        let fields = json!({"fields": {"name": key, "city": city, "visits": 3}});
        acme.agent.put(&record_path("acme", key), fields).await.assert_status(201);
    }
    let first = back_up(&cluster, &admin);
    acme.agent
        .patch(&record_path("acme", "alan"), json!({"set": {"city": "Paris"}, "increment": {"visits": 4}}))
        .await
        .assert_status(200);
    acme.agent.put(&record_path("acme", "edsger"), json!({"fields": {"name": "edsger"}})).await.assert_status(201);
    let before = timestamp_now().await;
    acme.agent
        .request(reqwest::Method::DELETE, &record_path("acme", "grace"))
        .header("if-match", "*")
        .send()
        .await
        .assert_status(204);
    let second = back_up(&cluster, &admin);
    assert!(second["number"].as_u64() > first["number"].as_u64(), "{first} {second}");

    let config = cluster.config_path("eu-1");
    let key = cluster.path("backup.key");
    let restore = |extra: &[&str]| {
        run_as(&cluster, &owner, &[&["restore", "tables", "acme", "--config", &config], extra].concat())
    };
    let refused = restore(&["contacts"]);
    assert!(!refused.status.success() && output_text(&refused).contains("backup zone"), "{}", output_text(&refused));
    let unknown = restore(&["calls", "--identity", &key]);
    assert!(output_text(&unknown).contains("it had contacts"), "{}", output_text(&unknown));
    let dry_run = restore(&["--at", &before, "--identity", &key, "--dry-run"]);
    assert!(
        output_text(&dry_run).contains("3 records would be in acme/contacts-restored"),
        "{}",
        output_text(&dry_run)
    );
    acme.agent.get("/v1/tenants/acme/tables/contacts-restored").await.assert_problem(404, "not-found");
    for _ in 0..2 {
        let restored = restore(&["contacts", "--at", &before, "--identity", &key]);
        assert!(restored.status.success(), "{}", output_text(&restored));
    }
    let read = async |table: &str| {
        let list = acme.agent.get(&format!("{table}/records")).await.assert_status(200).json();
        let records = list["records"].as_array().unwrap().iter();
        records.map(|item| (item["key"].clone(), item["fields"].clone())).collect::<Vec<_>>()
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
    acme.admin.post("/v1/tenants/acme/erasures", erase).await.assert_status(202);
    let restored = restore(&["contacts", "--at", &before, "--identity", &key, "--suffix", "-later"]);
    assert!(restored.status.success(), "{}", output_text(&restored));
    assert_eq!(read(&format!("{CONTACTS}-later")).await, expected[..2], "erased records are not restored");

    let merge = json!({"change_fields": [{"name": "visits", "kind": "int", "merge": "max"}]});
    acme.admin.request(reqwest::Method::PATCH, CONTACTS).json(&merge).send().await.assert_status(200);
    acme.agent.patch(&record_path("acme", "alan"), json!({"set": {"visits": 9}})).await.assert_status(200);
    back_up(&cluster, &admin);
    let restored = restore(&["contacts", "--identity", &key, "--suffix", "-changed"]);
    assert!(restored.status.success(), "{}", output_text(&restored));
    assert_eq!(read(&format!("{CONTACTS}-changed")).await, read(CONTACTS).await, "changed fields have their values");

    // Backups are encrypted, and the standard `age` tool decrypts them with the private key.
    for path in list_files(Path::new(&cluster.path("backups"))) {
        let content = fs::read(&path).unwrap();
        assert!(!content.windows(6).any(|part| part == b"Marked"), "{}", path.display());
    }
    let full_backup = list_files(Path::new(&cluster.path("backups")))
        .into_iter()
        .find(|path| path.display().to_string().contains("whole"));
    let decrypted =
        Command::new("age").args(["-d", "-i", &key]).arg(full_backup.unwrap()).stderr(Stdio::null()).output();
    let decrypted = decrypted.expect("age is installed, as by ./dev test");
    assert!(decrypted.status.success() && decrypted.stdout.starts_with(&[0x28, 0xb5, 0x2f, 0xfd]), "zstd");
    // Nothing is written while the backup disk is not mounted, and backups continue once it is back.
    fs::rename(cluster.path("backups"), cluster.path("away")).unwrap();
    let failed = run_as(&cluster, &admin, &["backup", "now"]);
    assert!(!failed.status.success() && output_text(&failed).contains("mount its disk"), "{}", output_text(&failed));
    assert!(!Path::new(&cluster.path("backups")).exists());
    fs::rename(cluster.path("away"), cluster.path("backups")).unwrap();
    back_up(&cluster, &admin);
    let planned = output_text(&run_as(&cluster, &admin, &["backup", "plan", "--explain"]));
    assert!(planned.contains("every") && planned.contains("may lose"), "{planned}");
    let entries = admin.get("/v1/audit/entries?action=backup.create").await.assert_status(200).json();
    assert!(entries["entries"].as_array().is_some_and(|items| items.len() >= 2), "{entries}");
    cluster.assert_no_panic();
}

/// Runs a node of the backup zone, and returns its first two lines.
fn run_backup_zone_once(cluster: &TestCluster, signer: &Value) -> String {
    let config = cluster.path("zone.toml");
    let cluster_name = &cluster.description.name;
    let text = "zone = 'backup'\nidentity = 'backup.key'\ndata = 'zone'\nfrom = 'backups'\n";
    fs::write(&config, format!("{text}regions.eu = {signer}")).unwrap();
    assert!(output_text(&holdfast(&["check-config", &config])).contains("regions.eu: like \"main/eu\""));
    fs::write(&config, format!("{text}regions.'{cluster_name}/eu' = {signer}")).unwrap();
    let (output, input) = std::io::pipe().unwrap();
    let mut command = Command::new(binary_path());
    let mut node =
        command.args(["start", "--config", &config]).stdout(input.try_clone().unwrap()).stderr(input).spawn().unwrap();
    // The command holds the pipe's write end, so reading would block if the node exited early.
    drop(command);
    let lines: Vec<String> = BufReader::new(output).lines().take(2).map_while(Result::ok).collect();
    node.kill().and_then(|()| node.wait()).unwrap();
    lines.join("\n")
}

#[tokio::test]
async fn restore_test_of_damaged_backup_opens_incident() {
    let mut cluster = start_with_backups("eu", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let soc = create_user(&admin, "sam-watch", "platform", json!([{"role": "soc"}])).await;
    back_up(&cluster, &admin);
    let signer = admin.get("/v1/backups").await.assert_status(200).json()["signer"].clone();
    cluster.kill("eu-1");
    let config = cluster.config_path("eu-1");
    let key = cluster.path("backup.key");
    let run_zone = || holdfast(&["backup", "zone", "--config", &config, "--identity", &key]);
    let printed = run_backup_zone_once(&cluster, &signer);
    assert!(printed.contains("was restored"), "{printed}");
    let items = list_files(Path::new(&cluster.path("backups")));
    let segment =
        items.iter().filter(|path| path.extension().is_some_and(|extension| extension == "age")).min().unwrap();
    let mut content = fs::read(segment).unwrap();
    *content.last_mut().unwrap() ^= 1;
    fs::write(segment, content).unwrap();
    let failed = run_zone();
    let name = segment.file_name().unwrap().to_str().unwrap();
    assert!(!failed.status.success() && output_text(&failed).contains(name), "{}", output_text(&failed));
    fs::write(cluster.path(&format!("backups/{}/eu.rehearsals/forged.report", cluster.description.name)), "{}")
        .unwrap();

    let line = printed.lines().find_map(|line| line.split_once("node.toml: ")).unwrap().1;
    fs::write(&config, fs::read_to_string(&config).unwrap() + line).unwrap();
    cluster.spawn("eu-1", &[]);
    cluster.wait_ready("eu-1").await;
    let entries = wait_until("all reports are in the audit log", async || {
        let list = admin.get("/v1/audit/entries?action=backup.restore").await.assert_status(200).json();
        (list["entries"].as_array()?.len() == 3).then(|| list.to_string())
    })
    .await;
    for expected in ["\"success\"", name, "forged.report is damaged, or not signed"] {
        assert!(entries.contains(expected), "{expected}: {entries}");
    }
    wait_until("a full backup has healed the chain", async || run_zone().status.success().then_some(())).await;
    wait_until("the failure is an incident", async || {
        soc.get("/v1/incidents").await.assert_status(200).json().to_string().contains("Restore failed").then_some(())
    })
    .await;
    cluster.assert_no_panic();
}

#[tokio::test]
async fn table_replaced_by_restored_copy_keeps_its_constraints() {
    let cluster = start_with_backups("eu", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let acme = TestTenant::create(&admin, "acme").await;
    let owner = create_user(&acme.admin, "olga", "acme", json!([{"role": "tenant-admin"}, {"role": "agent"}])).await;
    let clerk =
        create_user(&acme.admin, "carl", "acme", json!([{"role": "agent", "tables": {"contacts": ["name"]}}])).await;
    back_up(&cluster, &admin);
    let change = async |changes: Value| owner.request(reqwest::Method::PATCH, CONTACTS).json(&changes).send().await;
    let parts: Vec<Value> = (0..20).map(|part| json!({"name": format!("part{part}"), "kind": "text"})).collect();
    let city = json!({"name": "city", "kind": "text", "max_length": 5});
    change(json!({"add_fields": parts, "change_fields": [city], "add_unique_indexes": [["name"]]}))
        .await
        .assert_status(200);
    for key in ["alan", "grace", "late"] {
        owner.put(&record_path("acme", key), json!({"fields": {"name": key, "city": "Bern"}})).await.assert_status(201);
    }
    for part in 0..20 {
        owner
            .patch(&record_path("acme", "alan"), json!({"set": {format!("part{part}"): "x".repeat(60_000)}}))
            .await
            .assert_status(200);
    }
    let alan = owner.get(&record_path("acme", "alan")).await.assert_status(200).json();
    let before = timestamp_now().await;
    // The mistakes come before the next backup.
    change(json!({"retire_fields": ["city"]})).await.assert_status(200);
    let erase = async |table: &str, key: &str| {
        owner.post("/v1/tenants/acme/erasures", json!({"records": {table: [key]}})).await.assert_status(202).json()
    };
    erase("contacts", "grace").await;
    owner.request(reqwest::Method::DELETE, CONTACTS).send().await.assert_status(204);
    back_up(&cluster, &admin);

    let config = cluster.config_path("eu-1");
    let key = cluster.path("backup.key");
    let restore = |extra: &[&str]| {
        run_as(
            &cluster,
            &owner,
            &[&["restore", "tables", "acme", "contacts", "--config", &config, "--identity", &key], extra].concat(),
        )
    };
    expect_failure(&restore(&["--at", &before, "--suffix", ""]), "never writes into a live table");
    assert!(
        expect_success(&restore(&["--at", &before])).contains("2 records"),
        "the erasure is in a table that is dropped"
    );
    owner.post(&format!("{CONTACTS}/restore"), json!({})).await.assert_status(200);
    back_up(&cluster, &admin);
    for dry_run in [&["--dry-run"][..], &[]] {
        expect_failure(&restore(dry_run), "is from another time");
    }
    erase("contacts", "late").await;
    owner.get(&format!("{CONTACTS}-restored/records/late")).await.assert_status(404);
    assert!(expect_success(&restore(&["--at", &before])).contains("1 records"));
    owner.get(&format!("{CONTACTS}-restored/records/late")).await.assert_status(404);
    expect_success(&run_as(&cluster, &owner, &["tables", "swap", "acme/contacts", "contacts-restored"]));
    assert_eq!(owner.get(&record_path("acme", "alan")).await.assert_status(200).json()["fields"], alan["fields"]);
    assert_eq!(
        clerk.get(&record_path("acme", "alan")).await.assert_status(200).json()["fields"],
        json!({"name": "alan"})
    );
    clerk.get(&format!("{CONTACTS}-restored/records/alan")).await.assert_status(404);
    owner.put(&record_path("acme", "far"), json!({"fields": {"city": "Reykjavik"}})).await.assert_status(422);
    owner.put(&record_path("acme", "twin"), json!({"fields": {"name": "alan"}})).await.assert_status(409);
    expect_failure(&restore(&["--at", &before]), "holds other records");
    cluster.assert_no_panic();
}

#[tokio::test]
async fn full_backup_replaces_damaged_backup_chain() {
    let mut cluster = start_with_backups("eu", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let acme = TestTenant::create(&admin, "acme").await;
    let mut numbers = Vec::new();
    for key in ["a", "b", "c"] {
        acme.agent.put(&record_path("acme", key), json!({"fields": {"name": key}})).await.assert_status(201);
        numbers.push(back_up(&cluster, &admin)["number"].as_u64().unwrap());
    }
    let config = cluster.config_path("eu-1");
    let key = cluster.path("backup.key");
    let folder = cluster.path("backups");
    let find_file = |number: u64, kind: &str| {
        let is_match = |path: &PathBuf| path.display().to_string().contains(&format!("{number:010}{kind}"));
        list_files(Path::new(&folder)).into_iter().find(is_match).unwrap()
    };
    let verify =
        |extra: &[&str]| holdfast(&[&["backup", "verify", "--config", &config, "--identity", &key], extra].concat());
    fs::remove_file(find_file(numbers[1], "-data")).unwrap();
    let refused = output_text(&verify(&[]));
    let advice = format!("that of backup {}: --at ", numbers[1] - 1);
    let good_time =
        refused.split_once(&advice).unwrap_or_else(|| panic!("{refused}")).1.split_once("Z.").unwrap().0.to_owned()
            + "Z";
    expect_success(&verify(&["--at", &good_time]));
    expect_success(&run_as(&cluster, &admin, &["backup", "now", "--full"]));
    assert!(expect_success(&verify(&[])).contains(" ago"));

    // The last manifest is damaged while no node runs.
    cluster.stop("eu-1").await;
    let last = list_files(Path::new(&folder))
        .into_iter()
        .filter(|path| path.extension().is_some_and(|item| item == "manifest"))
        .max();
    fs::write(last.unwrap(), "").unwrap();
    let listed = holdfast(&["backup", "list", "--config", &config]);
    expect_failure(&listed, "damaged or missing backups: 1");
    assert!(output_text(&listed).contains("increment"), "{}", output_text(&listed));
    assert!(expect_success(&verify(&["--at", &good_time])).contains("what comes out"));
    cluster.restart("eu-1").await;
    back_up(&cluster, &admin);
    expect_success(&verify(&[]));

    // A stray manifest has a future number, and then the destination is emptied.
    fs::write(format!("{folder}/{}/eu/0000000099.manifest", cluster.description.name), "").unwrap();
    expect_success(&run_as(&cluster, &admin, &["backup", "now", "--full"]));
    expect_success(&verify(&[]));
    fs::remove_dir_all(format!("{folder}/{}", cluster.description.name)).unwrap();
    back_up(&cluster, &admin);
    expect_success(&verify(&[]));

    fs::rename(&folder, cluster.path("away")).unwrap();
    expect_failure(&run_as(&cluster, &admin, &["backup", "now"]), "mount its disk");
    assert!(output_text(&run_as(&cluster, &admin, &["cluster", "status"])).contains("backups of region eu"));
    fs::rename(cluster.path("away"), &folder).unwrap();
    back_up(&cluster, &admin);
    assert_eq!(admin.get("/v1/cluster/status").await.assert_status(200).json()["stuck"], json!([]));
    assert!(
        expect_success(&run_as(&cluster, &admin, &["backup", "plan"]))
            .contains("warning: backup.to is on the disk of the data")
    );
    cluster.assert_no_panic();
}
