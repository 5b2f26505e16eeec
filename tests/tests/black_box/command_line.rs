//! The command line as people use it: a stored login, prompts on a terminal, tables and records.

use crate::bed::{WITHIN, program, said};
use crate::trial;
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// A user's shell beside `holdfast dev`.
struct Shell {
    node: Child,
    dev: Value,
    home: TempDir,
}

impl Drop for Shell {
    fn drop(&mut self) {
        let _ = self.node.kill();
        let _ = self.node.wait();
    }
}

impl Shell {
    fn new() -> Self {
        let home = TempDir::new().unwrap();
        let (node, dev) = trial::start(&["--keep", home.path().join("cluster").to_str().unwrap()]);
        Self { node, dev, home }
    }

    fn dev(&self, pointer: &str) -> &str {
        self.dev.pointer(pointer).unwrap().as_str().unwrap()
    }

    /// Returns the options for the session of the tenant's administrator.
    fn as_dev(&self) -> String {
        format!("--api {} --ca {} --token {}", self.dev("/api"), self.dev("/ca"), self.dev("/token"))
    }

    /// Runs a command without a terminal, checks its exit status, and returns its output.
    #[track_caller]
    fn run(&self, words: &str, status: i32) -> String {
        let mut command = Command::new(program());
        let output = command.args(words.split(' ')).env_clear().env("HOME", self.home.path()).output().unwrap();
        assert_eq!(output.status.code(), Some(status), "{words}: {}", said(&output));
        said(&output)
    }

    #[track_caller]
    fn fails(&self, words: &str, message: &str) {
        let output = self.run(words, 1);
        assert!(output.contains(message), "{words}: {output}");
    }

    /// Runs a command on a terminal, and types each input after its prompt. Returns the screen and whether it
    /// succeeded.
    async fn on_terminal(&self, words: &str, dialogue: &[(&str, &str)]) -> (String, bool) {
        let mut script = tokio::process::Command::new("script");
        script.args(["-qec", &format!("{} {words}", program().display()), "/dev/null"]);
        script.env_clear().env("HOME", self.home.path()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = script.kill_on_drop(true).spawn().unwrap();
        let mut keys = child.stdin.take().unwrap();
        let mut output = child.stdout.take().unwrap();
        let mut screen = Vec::new();
        let talk = async {
            for (prompt, answer) in dialogue {
                while !screen.ends_with(prompt.as_bytes()) {
                    screen.push(output.read_u8().await.expect(prompt));
                }
                keys.write_all(format!("{answer}\r").as_bytes()).await.unwrap();
            }
            output.read_to_end(&mut screen).await.unwrap();
            child.wait().await.unwrap().success()
        };
        let ended = tokio::time::timeout(WITHIN, talk).await;
        let screen = String::from_utf8_lossy(&screen).into_owned();
        let success = ended.unwrap_or_else(|_| panic!("{words} still waits:\n{screen}"));
        (screen, success)
    }
}

#[tokio::test]
async fn a_stored_login_is_private_and_serves_only_its_address() {
    let shell = Shell::new();
    let api = shell.dev("/api");
    let ca = shell.dev("/ca");
    let password = shell.dev("/soc/password");
    shell.fails("account show", "run `holdfast login USER --api");
    shell.fails(&format!("account show --api {}", api.replace("https", "http")), "HTTPS is required");
    let login = format!("login ines --api {api} --ca {ca}");
    shell.fails(&login, "set HOLDFAST_PASSWORD");
    let (screen, success) = shell.on_terminal(&login, &[("Password: ", password)]).await;
    assert!(success && !screen.contains(password), "{screen}");
    let file = shell.home.path().join(".config/holdfast/login.json");
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert!(shell.run("account show", 0).contains("Analyst"));
    assert!(shell.run(&format!("account show --api {api}/"), 0).contains("Analyst"));
    assert!(shell.run(&format!("account show --token {}", shell.dev("/token")), 0).contains("Developer"));
    // The same node under another name would accept the token.
    shell.fails(&format!("account show --ca {ca} --api {}", api.replace("127.0.0.1", "localhost")), "not logged in");

    let stored = std::fs::read(&file).unwrap();
    shell.run(&format!("account login --login ines --password={password}"), 0);
    assert_eq!(std::fs::read(&file).unwrap(), stored, "the released spelling stores nothing");
    shell.run("logout", 0);
    assert!(!file.exists());
    std::fs::write(&file, stored).unwrap();
    shell.fails("account show", "no longer valid: run `holdfast login ines`");
    shell.run("logout", 0);
}

#[tokio::test]
async fn only_new_spellings_ask_and_only_on_a_terminal() {
    let shell = Shell::new();
    let dev = shell.as_dev();
    let delete = |key: &str| format!("records delete acme/contacts {key} {dev}");
    assert!(!shell.on_terminal(&delete("c-1"), &[("[y/N] ", "")]).await.1);
    shell.run(&format!("records get acme/contacts c-1 {dev}"), 0);
    assert!(shell.on_terminal(&delete("c-1"), &[("[y/N] ", "y")]).await.1);
    assert!(shell.on_terminal(&delete("c-2 --yes"), &[]).await.1);
    shell.run(&delete("c-3"), 0);
    assert_eq!(shell.run(&format!("records find acme/contacts {dev}"), 0), "No records.\n");

    shell.run(&format!("users create acme-carol --person Carol {dev}"), 0);
    assert!(!shell.on_terminal(&format!("users delete acme-carol {dev}"), &[("[y/N] ", "n")]).await.1);
    let (screen, success) = shell.on_terminal(&format!("users end acme-carol {dev}"), &[]).await;
    assert!(success && screen.contains("left"), "{screen}");
}

#[test]
fn tables_and_records_need_no_other_program() {
    let shell = Shell::new();
    let dev = shell.as_dev();
    let run = |words: &str| shell.run(&format!("{words} {dev}"), 0);
    let fails = |words: &str, message| shell.fails(&format!("{words} {dev}"), message);
    let json = |words: &str| serde_json::from_str::<Value>(&run(&format!("{words} --json"))).unwrap();
    run("tables create acme/calls --field who:text:required --field count:int:counter --field old:text");
    run(
        r#"tables change acme/calls --add-field {"name":"tags","kind":"list"} --rename-field who=caller --delete-field old"#,
    );
    assert!(
        run("tables list").contains("caller, count, tags") && run("tables show acme/calls").contains("required=true")
    );
    fails("tables change acme/calls", "no change is given");

    let etag = json(r#"records put acme/calls a/1 caller=007 count=7 tags=["x"]"#)["etag"].take();
    assert_eq!(json("records get acme/calls a/1")["fields"], json!({"caller": "007", "count": 7, "tags": ["x"]}));
    fails("records put acme/calls a/1 caller=Q", "--overwrite");
    fails("records put acme/calls b colour=red", "no field 'colour'");
    let replace = format!("records put acme/calls a/1 caller=Q --etag={}", etag.as_str().unwrap());
    run(&replace);
    fails(&replace, "ETag does not match");
    for key in ["a/1", "b"] {
        run(&format!("records put acme/calls {key} caller=M --overwrite"));
    }
    assert_eq!(json("records find acme/calls")["records"][0]["fields"]["caller"], "M");
    assert!(run("records find acme/calls --limit 1").contains("raise --limit"));
    fails("records delete acme/calls ..", "not a valid key");
    let entries = json("audit list --table acme/calls --key b --action record.put --from 2020-01-01");
    assert_eq!(entries["entries"].as_array().unwrap().len(), 1, "{entries:#}");

    fails("records put acme/calls c caller=A caller=B", "given twice");
    fails(r#"records find acme/calls caller="M""#, "--add-index");
    fails("tables show other/calls", "only accounts of a tenant");
    run("tables delete acme/calls");
    fails("records get acme/calls b", "no such table");
    run("tables restore acme/calls");
    assert_eq!(json("records get acme/calls b")["fields"]["caller"], "M");

    fails("users disable acme-nobody", "no user 'acme-nobody' in your tenant");
    fails("incidents list", "the role `soc` in the tenant `platform`");
    assert!(shell.run(&format!("service-accounts create acme-app --role agent {dev}"), 2).contains("--table"));
    assert_eq!(json("service-accounts create acme-app --role agent --table contacts")["tenant"], "acme");
}

#[test]
fn only_a_closed_output_ends_a_command_silently() {
    let (_, closed) = std::io::pipe().unwrap();
    let printing = Command::new(program()).args(["totp", "JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP"]).stdout(closed).output();
    let printing = printing.unwrap();
    assert_eq!((printing.status.signal(), said(&printing).as_str()), (Some(13), ""));

    // A write to a node that has closed the connection raises the same signal.
    let node = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let mut command = Command::new(program());
    command.args(["tenants", "list", "--token", "x", "--api", &format!("https://{}", node.local_addr().unwrap())]);
    let asking = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let connection = node.accept().unwrap();
    assert!(Command::new("sh").args(["-c", &format!("kill -PIPE {}", asking.id())]).status().unwrap().success());
    drop((connection, node));
    let output = asking.wait_with_output().unwrap();
    assert!(output.status.code() == Some(1) && said(&output).starts_with("holdfast: "), "{output:?}");
}
