//! Root keys from a PKCS#11 token: `deploy/token-root-key` and the manual's commands, on a real `SoftHSM`.
//!
//! Without the packages softhsm2 and opensc these tests fail: a skipped test would look like success.

use crate::harness::{TestCluster, holdfast, output_text};
use crate::people::{self, TestTenant, record_path};
use serde_json::json;
use std::io::Write as _;
use std::process::{Command, Output};
use tempfile::{NamedTempFile, TempDir};

const MODULE: &str = "/usr/lib/softhsm/libsofthsm2.so";
const PIN: &str = "246810";
const NO_PIN_WARNING: &str = "can be used without the PIN";
/// A key as users of release 27d2cf5c generated it: public, and without an id.
const RELEASED_KEY: &str = "--login --keygen --key-type GENERIC:32 --label holdfast --usage-sign";
/// The way in which that release derived the root key.
const RELEASED_SCRIPT: &str = "printf 'holdfast root key 1' | pkcs11-tool --module \"$0\" --token-label eu --login \
                               --pin \"$1\" --sign --mechanism SHA256-HMAC --label holdfast | base64";

/// A token in a folder of its own.
struct HsmToken(TempDir);

impl HsmToken {
    fn create() -> Self {
        let token = Self(TempDir::new().unwrap());
        std::fs::create_dir(token.path("tokens")).unwrap();
        std::fs::write(token.path("conf"), format!("directories.tokendir = {}\n", token.path("tokens"))).unwrap();
        std::fs::write(token.path("pin"), format!("{PIN}\n")).unwrap();
        token.run_ok(&[
            "softhsm2-util",
            "--init-token",
            "--free",
            "--label",
            "eu",
            "--so-pin",
            "13579135",
            "--pin",
            PIN,
        ]);
        token
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    /// Runs a program that must succeed, and returns its standard output.
    fn run_ok(&self, command: &[&str]) -> String {
        let output = Command::new(command[0]).args(&command[1..]).env("SOFTHSM2_CONF", self.path("conf")).output();
        success_stdout(&output.unwrap_or_else(|error| panic!("{}: {error}: install softhsm2 and opensc", command[0])))
    }

    /// Runs `pkcs11-tool`, which gets the PIN only if it is to log in.
    fn pkcs11_tool(&self, arguments: &str) -> String {
        let mut command = vec!["pkcs11-tool", "--module", MODULE, "--token-label", "eu"];
        command.extend(arguments.split(' '));
        if arguments.contains("--login") {
            command.extend(["--pin", PIN]);
        }
        self.run_ok(&command)
    }

    /// Runs the manual's command that ends with these words, so that the page cannot differ from what is tested.
    fn run_documented(&self, suffix: &str) {
        let page = std::fs::read_to_string("../docs/operate/encryption.md").unwrap();
        let mut commands = page.split(['\n', '`']).filter_map(|part| part.strip_prefix("token --"));
        let command = commands.find(|command| command.ends_with(suffix));
        self.pkcs11_tool(&format!(
            "--{}",
            command.unwrap_or_else(|| panic!("the manual has no command with {suffix}"))
        ));
    }

    /// Returns the value of `root` in `node.toml`.
    fn root_key_command(&self, id: Option<&str>) -> Vec<String> {
        let script = std::fs::canonicalize("../deploy/token-root-key").unwrap().display().to_string();
        let conf = format!("SOFTHSM2_CONF={}", self.path("conf"));
        let pin = self.path("pin");
        ["env", &conf, &script, MODULE, "eu", &pin].into_iter().chain(id).map(str::to_owned).collect()
    }

    fn run_script(&self, id: Option<&str>) -> Output {
        let root = self.root_key_command(id);
        Command::new(&root[0]).args(&root[1..]).output().unwrap()
    }

    /// Checks that the script fails with this advice, and prints nothing that could be taken for a key.
    #[track_caller]
    fn assert_script_fails(&self, id: Option<&str>, advice: &str) {
        let output = self.run_script(id);
        assert!(!output.status.success() && output.stdout.is_empty(), "{}", output_text(&output));
        assert!(output_text(&output).contains(advice), "{advice}: {}", output_text(&output));
    }

    /// Names a key of this token in the configuration of the node.
    fn configure(&self, cluster: &TestCluster, id: Option<&str>) {
        let text = std::fs::read_to_string(cluster.config_path("eu-1")).unwrap();
        let old = text.lines().find(|line| line.starts_with("root = ")).unwrap();
        std::fs::write(
            cluster.config_path("eu-1"),
            text.replace(old, &format!("root = {}", json!(self.root_key_command(id)))),
        )
        .unwrap();
    }
}

#[track_caller]
fn success_stdout(output: &Output) -> String {
    assert!(output.status.success(), "{}", output_text(output));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn each_hsm_key_id_derives_distinct_root_key() {
    // The order in which a token lists its keys is random, so one token could pass by chance.
    for _ in 0..6 {
        let token = HsmToken::create();
        token.assert_script_fails(None, "has no secret key");
        token.run_documented("holdfast-01 --id 01");
        let first = success_stdout(&token.run_script(None));
        token.run_documented("holdfast-02 --id 02");
        let second = success_stdout(&token.run_script(Some("02")));
        assert_ne!(first, second);
        assert_eq!(
            [output_text(&token.run_script(Some("01"))), output_text(&token.run_script(Some("02")))],
            [first, second],
            "and no warning"
        );
        token.assert_script_fails(None, "several keys (ids: 01, 02): add the id");
        token.assert_script_fails(Some("03"), "no key with the id 03");
        token.assert_script_fails(Some(""), "is no id");
        token.run_documented("holdfast-02 --id 02");
        token.assert_script_fails(Some("02"), "several keys with the id 02");
    }
}

#[test]
fn hsm_key_created_as_documented_requires_pin() {
    let token = HsmToken::create();
    token.run_documented("holdfast-01 --id 01");
    assert!(token.pkcs11_tool("--login --list-objects").contains("always sensitive"));
    assert_eq!(token.pkcs11_tool("--list-objects"), "", "a session without a login finds nothing to sign with");
    for pin in ["999999", ""] {
        std::fs::write(token.path("pin"), pin).unwrap();
        token.assert_script_fails(Some("01"), "PIN");
    }
}

#[tokio::test]
async fn hsm_key_created_by_earlier_release_still_works() {
    let token = HsmToken::create();
    token.pkcs11_tool(RELEASED_KEY);
    let old = token.run_ok(&["sh", "-c", RELEASED_SCRIPT, MODULE, PIN]);
    assert_eq!(success_stdout(&token.run_script(None)), old);
    let one_node = ["--regions", "eu", "--nodes", "1"];
    let mut cluster = TestCluster::start_configured(&one_node, |cluster| token.configure(cluster, None)).await;
    assert!(std::fs::read_to_string(cluster.log_path("eu-1")).unwrap().contains(NO_PIN_WARNING));
    let agent =
        TestTenant::create(&people::login_first_admin(&cluster, &cluster.client("eu-1")).await, "acme").await.agent;
    agent.put(&record_path("acme", "ann"), json!({"fields": {"name": "Ann"}})).await.assert_status(201);
    let config = cluster.config_path("eu-1");
    let check = || holdfast(&["check-config", &config]);

    token.run_documented("--set-id 01");
    token.run_documented("holdfast-02 --id 02");
    assert!(!check().status.success() && output_text(&check()).contains("several keys"), "{}", output_text(&check()));
    token.configure(&cluster, Some("01"));
    assert!(check().status.success() && output_text(&check()).contains(NO_PIN_WARNING), "{}", output_text(&check()));

    let mut new_key = NamedTempFile::new().unwrap();
    new_key.write_all(success_stdout(&token.run_script(Some("02"))).as_bytes()).unwrap();
    let rotate = ["keys", "rotate", "--config", &config, "--new-key", new_key.path().to_str().unwrap()];
    success_stdout(&holdfast(&rotate));
    token.configure(&cluster, Some("02"));
    cluster.kill("eu-1");
    cluster.restart("eu-1").await;
    assert!(success_stdout(&holdfast(&rotate)).contains("alone"));
    token.configure(&cluster, Some("01"));
    assert!(
        output_text(&check()).contains("put the right one back"),
        "the old key opens nothing: {}",
        output_text(&check())
    );

    token.configure(&cluster, Some("02"));
    token.run_documented("--delete-object --type secrkey --id 01");
    assert!(check().status.success() && !output_text(&check()).contains(NO_PIN_WARNING), "{}", output_text(&check()));
    cluster.kill("eu-1");
    cluster.restart("eu-1").await;
    assert_eq!(agent.get(&record_path("acme", "ann")).await.assert_status(200).json()["fields"]["name"], "Ann");
    cluster.assert_no_panic();
}
