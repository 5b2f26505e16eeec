//! The commands of the README and the install page, and of the releases' READMEs, run by bash against this program.
//!
//! They run word for word, but on free ports, and with waits where a README says "a moment later".

use super::{faketime, free_addresses, read_release_file};
use crate::harness::{START_ATTEMPTS_MAX, binary_path, output_text};
use std::os::unix::fs::symlink;
use std::path::Path;
use tempfile::TempDir;

/// The time limit of all commands of a README, in seconds.
const TIMEOUT_SECONDS: &str = "120";

/// The output of a README's commands.
struct Transcript {
    text: String,
    /// The method and status of each request to the API.
    requests: Vec<String>,
}

/// Runs commands in a folder that looks like a built checkout. Returns `None` if a node found its port taken.
fn run_commands(commands: &str) -> Option<Transcript> {
    let checkout = TempDir::new().unwrap();
    let binary = binary_path().canonicalize().unwrap();
    let in_checkout = |path: &str| checkout.path().join(path);
    symlink(Path::new("../cluster").canonicalize().unwrap(), in_checkout("cluster")).unwrap();
    symlink(binary.parent().unwrap(), in_checkout("release")).unwrap();
    let reader = std::fs::read_to_string("tests/black_box/released/reader.sh").unwrap();
    std::fs::write(in_checkout("typed.sh"), reader + commands).unwrap();
    let mut bash = faketime();
    bash.args(["-f", "+0", "timeout", TIMEOUT_SECONDS, "bash", "typed.sh"]).current_dir(checkout.path());
    // An installed `holdfast` must not be found first.
    let path = format!("{}:{}", in_checkout("release").display(), std::env::var("PATH").unwrap());
    let output = bash.env("CARGO_TARGET_DIR", checkout.path()).env("PATH", path).output();
    let output = output.expect("faketime is installed, as by ./dev test");
    let text = output_text(&output);
    let log = std::fs::read_to_string(in_checkout("try/log")).unwrap_or_default();
    if !output.status.success() && (text.contains("in use") || log.contains("in use")) {
        return None;
    }
    assert!(output.status.success(), "{}:\n{text}\n{log}", output.status);
    let logged = text.lines().filter_map(|line| line.split_once("asked ")?.1.rsplit_once(" https://"));
    Some(Transcript { requests: logged.map(|(request, _)| request.to_owned()).collect(), text })
}

/// Puts a line before the only one that begins with a text.
fn insert_before(commands: &str, line: &str, before: &str) -> String {
    let before = format!("\n{before}");
    assert_eq!(commands.matches(&before).count(), 1, "{before}");
    commands.replace(&before, &format!("\n{line}{before}"))
}

impl Transcript {
    /// Checks the methods and statuses of the requests before the five wrong passwords, and that the output contains
    /// `shown`.
    fn assert_matches(&self, requests: &str, shown: &[&str]) {
        let expected: Vec<&str> = requests.split(", ").chain(["POST 401"; 5]).collect();
        assert_eq!(self.requests, expected, "{}", self.text);
        for text in shown {
            assert!(self.text.contains(text), "{text} is not in:\n{}", self.text);
        }
    }
}

// Invariant (upgrades): The commands of the releases' READMEs work.
#[test]
fn readme_commands_of_first_release_still_work() {
    let attempt = |_| {
        let mut commands = read_release_file("259cb90", "readme.sh");
        let mut edits = String::new();
        // The fourth port is that of S3, which that release did not have.
        let files = ["try/cluster.toml", "try/cluster.toml", "try/cluster.toml", "try/nodes/eu-1/node.toml"];
        for ((port, file), address) in (7_400..).zip(files).zip(free_addresses()) {
            commands = commands.replace(&format!("127.0.0.1:{port}"), &address);
            edits += &format!("grep -q :{port} {file}; sed -i s/127.0.0.1:{port}/{address}/ {file}\n");
        }
        let commands = insert_before(&commands, &edits, "holdfast start");
        let wait = r#"shows 'Brute force' holdfast alerts list --api $API --ca try/ca.pem --token "$ADA""#;
        run_commands(&insert_before(&commands, wait, "holdfast alerts list"))
    };
    (0..START_ATTEMPTS_MAX).find_map(attempt).expect("a node has started").assert_matches(
        "POST 201, POST 201, POST 201, POST 201, POST 201, PUT 204, POST 201, POST 201, \
         POST 201, PUT 204, POST 201, PUT 201, PATCH 200, GET 200, GET 200",
        &[r#""city":"Basel","name":"Grace","visits":1"#, r#""action":"record.patch""#, "Brute force"],
    );
}

#[test]
fn readme_commands_of_second_release_still_work() {
    let commands =
        insert_before(&read_release_file("27d2cf5c", "readme.sh"), r#"shows '"ready":true' ask $TABLE"#, "ask -G");
    let commands = insert_before(&commands, "shows 'Brute force' holdfast alerts list", "holdfast alerts list");
    (0..START_ATTEMPTS_MAX).find_map(|_| run_commands(&commands)).expect("a node has started").assert_matches(
        "GET 200, PATCH 200, GET 200, PUT 201, PATCH 200, GET 200, PATCH 200, GET 200, GET 200, GET 200",
        &[r#""city":"Basel","name":"Barbara","visits":1"#, r#""user":"acme-billing""#, "Brute force"],
    );
}

/// Returns the blocks of a page that are in this language.
fn page_code_blocks(page: &str, language: &str) -> Vec<String> {
    let page = std::fs::read_to_string(format!("../{page}")).unwrap();
    let blocks = page.split("```").skip(1).step_by(2);
    blocks.filter_map(|block| Some(block.strip_prefix(language)?.strip_prefix('\n')?.to_owned())).collect()
}

#[test]
fn readme_commands_of_third_release_still_work() {
    check_readme_examples(&read_release_file("45b0837b", "readme.sh"), "");
}

#[test]
fn readme_commands_of_fourth_release_still_work() {
    check_readme_examples(&read_release_file("a3cf2b85", "readme.sh"), "HOLDFAST_TOKEN=$HOLDFAST_SOC_TOKEN ");
}

#[test]
fn commands_in_current_readme_work() {
    check_readme_examples(&page_code_blocks("README.md", "sh").concat(), "HOLDFAST_TOKEN=$HOLDFAST_SOC_TOKEN ");
}

/// Runs the commands of a README whose examples are those of the third release.
fn check_readme_examples(commands: &str, as_analyst: &str) {
    let commands = insert_before(commands, "shows ready holdfast tables show acme/contacts", "holdfast records find");
    let wait = format!("{as_analyst}shows 'Brute force' holdfast alerts list");
    let commands = insert_before(&commands, &wait, &format!("{as_analyst}holdfast alerts list"));
    (0..START_ATTEMPTS_MAX).find_map(|_| run_commands(&commands)).expect("a node has started").assert_matches(
        "GET 200, PATCH 200, GET 200, PATCH 200, GET 200",
        &["city    Boston", "c-9   Basel   Barbara   1", "acme-billing", "record.patch", "Brute force"],
    );
}

#[test]
fn commands_in_installation_guide_work() {
    let page = "docs/operate/install.md";
    // Blocks for systemd need a machine of their own. `./dev package` tries that way.
    let mut commands = page_code_blocks(page, "sh");
    commands.retain(|block| !block.contains("/etc/") && !block.contains("/mnt/backups"));
    let operator = std::fs::read_to_string("tests/black_box/released/operator.sh").unwrap();
    let commands =
        format!("{operator}cat >machines.toml <<END\n{}END\n{}", page_code_blocks(page, "toml")[0], commands.concat());
    let commands = commands
        .replace("https://127.0.0.1:7401", "https://$(address api)")
        .replace("holdfast init try", "holdfast init try --base-port 0")
        // The page says that this command fails.
        .replace("\nholdfast service-accounts create", "\n! holdfast service-accounts create");
    let commands = insert_before(
        &commands,
        "shows 200 command curl -s --noproxy '*' -w '%{http_code}' $(address metrics)/readyz",
        "holdfast login ada",
    );
    let commands = insert_before(&commands, "shows ready holdfast tables show acme/contacts", "SECRET=");
    // Detection reads events in order, so it has judged all earlier ones once it reports the last role.
    let commands = commands
        + "holdfast login ada --api https://$(address api) --ca try/ca.pem\n\
           shows acme-app holdfast alerts list\nholdfast alerts list\n";
    let transcript = (0..START_ATTEMPTS_MAX).find_map(|_| run_commands(&commands)).expect("a node has started");
    let approval_hint = "`holdfast proposals approve ";
    let approved = " is approved: acme-ann";
    for shown in
        ["acme/prometheus.yml", "as acme-ann until", approval_hint, approved, "c-1   Bern   Grace", "Logged out."]
    {
        assert!(transcript.text.contains(shown), "{shown} is not in:\n{}", transcript.text);
    }
    assert!(
        transcript.text.contains("Role granted") && !transcript.text.contains("outside a change"),
        "{}",
        transcript.text
    );
}
