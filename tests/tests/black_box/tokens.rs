//! Root keys from a PKCS#11 token: `deploy/token-root-key` and the manual's commands, on a real `SoftHSM`.
//!
//! Without the packages softhsm2 and opensc these tests fail: a skipped test would look like success.

use crate::bed::{Bed, holdfast, said};
use crate::people::{self, Tenant, record};
use serde_json::json;
use std::io::Write as _;
use std::process::{Command, Output};
use tempfile::{NamedTempFile, TempDir};

const MODULE: &str = "/usr/lib/softhsm/libsofthsm2.so";
const PIN: &str = "246810";
const WARNING: &str = "can be used without the PIN";
/// A key as users of release 27d2cf5c generated it: public, and without an id.
const RELEASED_KEY: &str = "--login --keygen --key-type GENERIC:32 --label holdfast --usage-sign";
/// The way in which that release derived the root key.
const RELEASED_SCRIPT: &str = "printf 'holdfast root key 1' | pkcs11-tool --module \"$0\" --token-label eu --login \
                               --pin \"$1\" --sign --mechanism SHA256-HMAC --label holdfast | base64";

/// A token in a folder of its own.
struct Token(TempDir);

impl Token {
    fn create() -> Self {
        let token = Self(TempDir::new().unwrap());
        std::fs::create_dir(token.path("tokens")).unwrap();
        std::fs::write(token.path("conf"), format!("directories.tokendir = {}\n", token.path("tokens"))).unwrap();
        std::fs::write(token.path("pin"), format!("{PIN}\n")).unwrap();
        token.must(&["softhsm2-util", "--init-token", "--free", "--label", "eu", "--so-pin", "13579135", "--pin", PIN]);
        token
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    /// Runs a program that must succeed, and returns its standard output.
    fn must(&self, command: &[&str]) -> String {
        let output = Command::new(command[0]).args(&command[1..]).env("SOFTHSM2_CONF", self.path("conf")).output();
        printed(&output.unwrap_or_else(|error| panic!("{}: {error}: install softhsm2 and opensc", command[0])))
    }

    /// Runs `pkcs11-tool`, which gets the PIN only if it is to log in.
    fn tool(&self, arguments: &str) -> String {
        let mut command = vec!["pkcs11-tool", "--module", MODULE, "--token-label", "eu"];
        command.extend(arguments.split(' '));
        if arguments.contains("--login") {
            command.extend(["--pin", PIN]);
        }
        self.must(&command)
    }

    /// Runs the manual's command that ends with these words, so that the page cannot differ from what is tested.
    fn as_documented(&self, end: &str) {
        let page = std::fs::read_to_string("../docs/operate/encryption.md").unwrap();
        let mut commands = page.split(['\n', '`']).filter_map(|part| part.strip_prefix("token --"));
        let command = commands.find(|command| command.ends_with(end));
        self.tool(&format!("--{}", command.unwrap_or_else(|| panic!("the manual has no command with {end}"))));
    }

    /// Returns the value of `root` in `node.toml`.
    fn root(&self, id: Option<&str>) -> Vec<String> {
        let script = std::fs::canonicalize("../deploy/token-root-key").unwrap().display().to_string();
        let conf = format!("SOFTHSM2_CONF={}", self.path("conf"));
        let pin = self.path("pin");
        ["env", &conf, &script, MODULE, "eu", &pin].into_iter().chain(id).map(str::to_owned).collect()
    }

    fn ask(&self, id: Option<&str>) -> Output {
        let root = self.root(id);
        Command::new(&root[0]).args(&root[1..]).output().unwrap()
    }

    /// Checks that the script fails with this advice, and prints nothing that could be taken for a key.
    #[track_caller]
    fn refuses(&self, id: Option<&str>, advice: &str) {
        let output = self.ask(id);
        assert!(!output.status.success() && output.stdout.is_empty(), "{}", said(&output));
        assert!(said(&output).contains(advice), "{advice}: {}", said(&output));
    }

    /// Names a key of this token in the configuration of the node.
    fn configure(&self, bed: &Bed, id: Option<&str>) {
        let text = std::fs::read_to_string(bed.config("eu-1")).unwrap();
        let old = text.lines().find(|line| line.starts_with("root = ")).unwrap();
        std::fs::write(bed.config("eu-1"), text.replace(old, &format!("root = {}", json!(self.root(id))))).unwrap();
    }
}

#[track_caller]
fn printed(output: &Output) -> String {
    assert!(output.status.success(), "{}", said(output));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn each_id_gives_its_own_key_and_none_is_guessed() {
    // The order in which a token lists its keys is random, so one token could pass by chance.
    for _ in 0..6 {
        let token = Token::create();
        token.refuses(None, "has no secret key");
        token.as_documented("holdfast-01 --id 01");
        let first = printed(&token.ask(None));
        token.as_documented("holdfast-02 --id 02");
        let second = printed(&token.ask(Some("02")));
        assert_ne!(first, second);
        assert_eq!([said(&token.ask(Some("01"))), said(&token.ask(Some("02")))], [first, second], "and no warning");
        token.refuses(None, "several keys (ids: 01, 02): add the id");
        token.refuses(Some("03"), "no key with the id 03");
        token.refuses(Some(""), "is no id");
        token.as_documented("holdfast-02 --id 02");
        token.refuses(Some("02"), "several keys with the id 02");
    }
}

#[test]
fn the_documented_key_needs_the_pin() {
    let token = Token::create();
    token.as_documented("holdfast-01 --id 01");
    assert!(token.tool("--login --list-objects").contains("always sensitive"));
    assert_eq!(token.tool("--list-objects"), "", "a session without a login finds nothing to sign with");
    for pin in ["999999", ""] {
        std::fs::write(token.path("pin"), pin).unwrap();
        token.refuses(Some("01"), "PIN");
    }
}

#[tokio::test]
async fn a_released_key_opens_its_node_and_is_replaced_as_documented() {
    let token = Token::create();
    token.tool(RELEASED_KEY);
    let old = token.must(&["sh", "-c", RELEASED_SCRIPT, MODULE, PIN]);
    assert_eq!(printed(&token.ask(None)), old);
    let one_node = ["--regions", "eu", "--nodes", "1"];
    let mut bed = Bed::start_changed(&one_node, |bed| token.configure(bed, None)).await;
    assert!(std::fs::read_to_string(bed.log("eu-1")).unwrap().contains(WARNING));
    let agent = Tenant::create(&people::first(&bed, &bed.client("eu-1")).await, "acme").await.agent;
    agent.put(&record("acme", "ann"), json!({"fields": {"name": "Ann"}})).await.is(201);
    let config = bed.config("eu-1");
    let check = || holdfast(&["check-config", &config]);

    token.as_documented("--set-id 01");
    token.as_documented("holdfast-02 --id 02");
    assert!(!check().status.success() && said(&check()).contains("several keys"), "{}", said(&check()));
    token.configure(&bed, Some("01"));
    assert!(check().status.success() && said(&check()).contains(WARNING), "{}", said(&check()));

    let mut new = NamedTempFile::new().unwrap();
    new.write_all(printed(&token.ask(Some("02"))).as_bytes()).unwrap();
    let rotate = ["keys", "rotate", "--config", &config, "--new-key", new.path().to_str().unwrap()];
    printed(&holdfast(&rotate));
    token.configure(&bed, Some("02"));
    bed.kill("eu-1");
    bed.restart("eu-1").await;
    assert!(printed(&holdfast(&rotate)).contains("alone"));
    token.configure(&bed, Some("01"));
    assert!(said(&check()).contains("put the right one back"), "the old key opens nothing: {}", said(&check()));

    token.configure(&bed, Some("02"));
    token.as_documented("--delete-object --type secrkey --id 01");
    assert!(check().status.success() && !said(&check()).contains(WARNING), "{}", said(&check()));
    bed.kill("eu-1");
    bed.restart("eu-1").await;
    assert_eq!(agent.get(&record("acme", "ann")).await.is(200).json()["fields"]["name"], "Ann");
    bed.assert_no_panic();
}
