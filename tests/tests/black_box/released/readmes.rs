//! The commands of the README and the install page, and of the releases' READMEs, run by bash against this program.
//!
//! They run word for word, but on free ports, and with waits where a README says "a moment later".

use super::{faketime, free_addresses, stored};
use crate::bed::{ATTEMPTS, program, said};
use std::os::unix::fs::symlink;
use std::path::Path;
use tempfile::TempDir;

/// The time limit of all commands of a README, in seconds.
const WITHIN_S: &str = "120";

/// The output of a README's commands.
struct Typed {
    text: String,
    /// The method and status of each request to the API.
    requests: Vec<String>,
}

/// Runs commands in a folder that looks like a built checkout. Returns `None` if a node found its port taken.
fn type_in(commands: &str) -> Option<Typed> {
    let checkout = TempDir::new().unwrap();
    let program = program().canonicalize().unwrap();
    let inside = |path: &str| checkout.path().join(path);
    symlink(Path::new("../cluster").canonicalize().unwrap(), inside("cluster")).unwrap();
    symlink(program.parent().unwrap(), inside("release")).unwrap();
    let reader = std::fs::read_to_string("tests/black_box/released/reader.sh").unwrap();
    std::fs::write(inside("typed.sh"), reader + commands).unwrap();
    let mut bash = faketime();
    bash.args(["-f", "+0", "timeout", WITHIN_S, "bash", "typed.sh"]).current_dir(checkout.path());
    // An installed `holdfast` must not be found first.
    let path = format!("{}:{}", inside("release").display(), std::env::var("PATH").unwrap());
    let output = bash.env("CARGO_TARGET_DIR", checkout.path()).env("PATH", path).output();
    let output = output.expect("faketime is installed, as by ./dev test");
    let text = said(&output);
    let log = std::fs::read_to_string(inside("try/log")).unwrap_or_default();
    if !output.status.success() && (text.contains("in use") || log.contains("in use")) {
        return None;
    }
    assert!(output.status.success(), "{}:\n{text}\n{log}", output.status);
    let asked = text.lines().filter_map(|line| line.split_once("asked ")?.1.rsplit_once(" https://"));
    Some(Typed { requests: asked.map(|(request, _)| request.to_owned()).collect(), text })
}

/// Puts a line before the only one that begins with a text.
fn insert(commands: &str, line: &str, before: &str) -> String {
    let before = format!("\n{before}");
    assert_eq!(commands.matches(&before).count(), 1, "{before}");
    commands.replace(&before, &format!("\n{line}{before}"))
}

impl Typed {
    /// Checks the methods and statuses of the requests before the five wrong passwords, and that the output contains
    /// `shown`.
    fn went(&self, requests: &str, shown: &[&str]) {
        let wanted: Vec<&str> = requests.split(", ").chain(["POST 401"; 5]).collect();
        assert_eq!(self.requests, wanted, "{}", self.text);
        for text in shown {
            assert!(self.text.contains(text), "{text} is not in:\n{}", self.text);
        }
    }
}

// Invariant (upgrades): The commands of the releases' READMEs work.
#[test]
fn the_first_release_s_readme_works() {
    let attempt = |_| {
        let mut commands = stored("259cb90", "readme.sh");
        let mut edits = String::new();
        // The fourth port is that of S3, which that release did not have.
        let files = ["try/cluster.toml", "try/cluster.toml", "try/cluster.toml", "try/nodes/eu-1/node.toml"];
        for ((port, file), address) in (7_400..).zip(files).zip(free_addresses()) {
            commands = commands.replace(&format!("127.0.0.1:{port}"), &address);
            edits += &format!("grep -q :{port} {file}; sed -i s/127.0.0.1:{port}/{address}/ {file}\n");
        }
        let commands = insert(&commands, &edits, "holdfast start");
        let wait = r#"shows 'Brute force' holdfast alerts list --api $API --ca try/ca.pem --token "$ADA""#;
        type_in(&insert(&commands, wait, "holdfast alerts list"))
    };
    (0..ATTEMPTS).find_map(attempt).expect("a node has started").went(
        "POST 201, POST 201, POST 201, POST 201, POST 201, PUT 204, POST 201, POST 201, \
         POST 201, PUT 204, POST 201, PUT 201, PATCH 200, GET 200, GET 200",
        &[r#""city":"Basel","name":"Grace","visits":1"#, r#""action":"record.patch""#, "Brute force"],
    );
}

#[test]
fn the_second_release_s_readme_works() {
    let commands = insert(&stored("27d2cf5c", "readme.sh"), r#"shows '"ready":true' ask $TABLE"#, "ask -G");
    let commands = insert(&commands, "shows 'Brute force' holdfast alerts list", "holdfast alerts list");
    (0..ATTEMPTS).find_map(|_| type_in(&commands)).expect("a node has started").went(
        "GET 200, PATCH 200, GET 200, PUT 201, PATCH 200, GET 200, PATCH 200, GET 200, GET 200, GET 200",
        &[r#""city":"Basel","name":"Barbara","visits":1"#, r#""user":"acme-billing""#, "Brute force"],
    );
}

/// Returns the blocks of a page that are in this language.
fn blocks(page: &str, language: &str) -> Vec<String> {
    let page = std::fs::read_to_string(format!("../{page}")).unwrap();
    let blocks = page.split("```").skip(1).step_by(2);
    blocks.filter_map(|block| Some(block.strip_prefix(language)?.strip_prefix('\n')?.to_owned())).collect()
}

#[test]
fn the_third_release_s_readme_works() {
    works_as_the_third(&stored("45b0837b", "readme.sh"), "");
}

#[test]
fn the_fourth_release_s_readme_works() {
    works_as_the_third(&stored("a3cf2b85", "readme.sh"), "HOLDFAST_TOKEN=$HOLDFAST_SOC_TOKEN ");
}

#[test]
fn the_readme_works() {
    works_as_the_third(&blocks("README.md", "sh").concat(), "HOLDFAST_TOKEN=$HOLDFAST_SOC_TOKEN ");
}

/// Runs the commands of a README whose examples are those of the third release.
fn works_as_the_third(commands: &str, as_analyst: &str) {
    let commands = insert(commands, "shows ready holdfast tables show acme/contacts", "holdfast records find");
    let wait = format!("{as_analyst}shows 'Brute force' holdfast alerts list");
    let commands = insert(&commands, &wait, &format!("{as_analyst}holdfast alerts list"));
    (0..ATTEMPTS).find_map(|_| type_in(&commands)).expect("a node has started").went(
        "GET 200, PATCH 200, GET 200, PATCH 200, GET 200",
        &["city    Boston", "c-9   Basel   Barbara   1", "acme-billing", "record.patch", "Brute force"],
    );
}

#[test]
fn the_install_page_works() {
    let page = "docs/operate/install.md";
    // Blocks for systemd need a machine of their own. `./dev package` tries that way.
    let mut commands = blocks(page, "sh");
    commands.retain(|block| !block.contains("/etc/") && !block.contains("/mnt/backups"));
    let operator = std::fs::read_to_string("tests/black_box/released/operator.sh").unwrap();
    let commands = format!("{operator}cat >machines.toml <<END\n{}END\n{}", blocks(page, "toml")[0], commands.concat());
    let commands = commands
        .replace("https://127.0.0.1:7401", "https://$(address api)")
        .replace("holdfast init try", "holdfast init try --base-port 0")
        // The page says that this command fails.
        .replace("\nholdfast service-accounts create", "\n! holdfast service-accounts create");
    let commands = insert(
        &commands,
        "shows 200 command curl -s --noproxy '*' -w '%{http_code}' $(address metrics)/readyz",
        "holdfast login ada",
    );
    let commands = insert(&commands, "shows ready holdfast tables show acme/contacts", "SECRET=");
    // Detection reads events in order, so it has judged all earlier ones once it reports the last role.
    let commands = commands
        + "holdfast login ada --api https://$(address api) --ca try/ca.pem\n\
           shows acme-app holdfast alerts list\nholdfast alerts list\n";
    let typed = (0..ATTEMPTS).find_map(|_| type_in(&commands)).expect("a node has started");
    let waits = "`holdfast proposals approve ";
    let approved = " is approved: acme-ann";
    for shown in ["acme/prometheus.yml", "as acme-ann until", waits, approved, "c-1   Bern   Grace", "Logged out."] {
        assert!(typed.text.contains(shown), "{shown} is not in:\n{}", typed.text);
    }
    assert!(typed.text.contains("Role granted") && !typed.text.contains("outside a change"), "{}", typed.text);
}
