//! The command line as people use it: a stored login, prompts on a terminal, tables and records.

use crate::dev_cluster;
use crate::harness::{TIMEOUT, binary_path, output_text};
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// A user's shell beside `holdfast dev`.
struct Shell {
    node: Child,
    dev_info: Value,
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
        let (node, dev_info) = dev_cluster::start_dev(&["--keep", home.path().join("cluster").to_str().unwrap()]);
        Self { node, dev_info, home }
    }

    fn dev_value(&self, pointer: &str) -> &str {
        self.dev_info.pointer(pointer).unwrap().as_str().unwrap()
    }

    /// Returns the options for the session of the tenant's administrator.
    fn session_options(&self) -> String {
        format!("--api {} --ca {} --token {}", self.dev_value("/api"), self.dev_value("/ca"), self.dev_value("/token"))
    }

    /// Runs a command without a terminal, checks its exit status, and returns its output.
    #[track_caller]
    fn run(&self, arguments: &str, status: i32) -> String {
        let mut command = Command::new(binary_path());
        let output = command.args(arguments.split(' ')).env_clear().env("HOME", self.home.path()).output().unwrap();
        assert_eq!(output.status.code(), Some(status), "{arguments}: {}", output_text(&output));
        output_text(&output)
    }

    #[track_caller]
    fn expect_failure(&self, arguments: &str, message: &str) {
        let output = self.run(arguments, 1);
        assert!(output.contains(message), "{arguments}: {output}");
    }

    /// Runs a command on a terminal, and types each input after its prompt. Returns the screen and whether it
    /// succeeded.
    async fn run_on_terminal(&self, arguments: &str, dialogue: &[(&str, &str)]) -> (String, bool) {
        let mut script = tokio::process::Command::new("script");
        script.args(["-qec", &format!("{} {arguments}", binary_path().display()), "/dev/null"]);
        script.env_clear().env("HOME", self.home.path()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = script.kill_on_drop(true).spawn().unwrap();
        let mut stdin = child.stdin.take().unwrap();
        let mut output = child.stdout.take().unwrap();
        let mut screen = Vec::new();
        let interaction = async {
            for (prompt, input) in dialogue {
                while !screen.ends_with(prompt.as_bytes()) {
                    screen.push(output.read_u8().await.expect(prompt));
                }
                stdin.write_all(format!("{input}\r").as_bytes()).await.unwrap();
            }
            output.read_to_end(&mut screen).await.unwrap();
            child.wait().await.unwrap().success()
        };
        let result = tokio::time::timeout(TIMEOUT, interaction).await;
        let screen = String::from_utf8_lossy(&screen).into_owned();
        let success = result.unwrap_or_else(|_| panic!("{arguments} still waits:\n{screen}"));
        (screen, success)
    }
}

#[tokio::test]
async fn stored_cli_login_is_sent_only_to_its_original_address() {
    let shell = Shell::new();
    let api = shell.dev_value("/api");
    let ca = shell.dev_value("/ca");
    let password = shell.dev_value("/soc/password");
    shell.expect_failure("account show", "run `holdfast login USER --api");
    shell.expect_failure(&format!("account show --api {}", api.replace("https", "http")), "HTTPS is required");
    let login = format!("login ines --api {api} --ca {ca}");
    shell.expect_failure(&login, "set HOLDFAST_PASSWORD");
    let (screen, success) = shell.run_on_terminal(&login, &[("Password: ", password)]).await;
    assert!(success && !screen.contains(password), "{screen}");
    let file = shell.home.path().join(".config/holdfast/login.json");
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert!(shell.run("account show", 0).contains("Analyst"));
    assert!(shell.run(&format!("account show --api {api}/"), 0).contains("Analyst"));
    assert!(shell.run(&format!("account show --token {}", shell.dev_value("/token")), 0).contains("Developer"));
    // The same node under another name would accept the token.
    shell.expect_failure(
        &format!("account show --ca {ca} --api {}", api.replace("127.0.0.1", "localhost")),
        "not logged in",
    );

    let stored = std::fs::read(&file).unwrap();
    shell.run(&format!("account login --login ines --password={password}"), 0);
    assert_eq!(std::fs::read(&file).unwrap(), stored, "the released spelling stores nothing");
    shell.run("logout", 0);
    assert!(!file.exists());
    std::fs::write(&file, stored).unwrap();
    shell.expect_failure("account show", "no longer valid: run `holdfast login ines`");
    shell.run("logout", 0);
}

#[tokio::test]
async fn cli_asks_for_confirmation_before_deleting() {
    let shell = Shell::new();
    let options = shell.session_options();
    let delete = |key: &str| format!("records delete acme/contacts {key} {options}");
    assert!(!shell.run_on_terminal(&delete("c-1"), &[("[y/N] ", "")]).await.1);
    shell.run(&format!("records get acme/contacts c-1 {options}"), 0);
    assert!(shell.run_on_terminal(&delete("c-1"), &[("[y/N] ", "y")]).await.1);
    assert!(shell.run_on_terminal(&delete("c-2 --yes"), &[]).await.1);
    shell.run(&delete("c-3"), 0);
    assert_eq!(shell.run(&format!("records find acme/contacts {options}"), 0), "No records.\n");

    shell.run(&format!("users create acme-carol --person Carol {options}"), 0);
    assert!(!shell.run_on_terminal(&format!("users delete acme-carol {options}"), &[("[y/N] ", "n")]).await.1);
    let (screen, success) = shell.run_on_terminal(&format!("users end acme-carol {options}"), &[]).await;
    assert!(success && screen.contains("left"), "{screen}");
}

#[test]
fn cli_manages_tables_and_records() {
    let shell = Shell::new();
    let options = shell.session_options();
    let run = |arguments: &str| shell.run(&format!("{arguments} {options}"), 0);
    let expect_error = |arguments: &str, message| shell.expect_failure(&format!("{arguments} {options}"), message);
    let json = |arguments: &str| serde_json::from_str::<Value>(&run(&format!("{arguments} --json"))).unwrap();
    run("tables create acme/calls --field who:text:required --field count:int:counter --field old:text");
    run(
        r#"tables change acme/calls --add-field {"name":"tags","kind":"list"} --rename-field who=caller --delete-field old"#,
    );
    assert!(
        run("tables list").contains("caller, count, tags") && run("tables show acme/calls").contains("required=true")
    );
    expect_error("tables change acme/calls", "no change is given");

    let etag = json(r#"records put acme/calls a/1 caller=007 count=7 tags=["x"]"#)["etag"].take();
    assert_eq!(json("records get acme/calls a/1")["fields"], json!({"caller": "007", "count": 7, "tags": ["x"]}));
    expect_error("records put acme/calls a/1 caller=Q", "--overwrite");
    expect_error("records put acme/calls b colour=red", "no field 'colour'");
    let replace = format!("records put acme/calls a/1 caller=Q --etag={}", etag.as_str().unwrap());
    run(&replace);
    expect_error(&replace, "ETag does not match");
    for key in ["a/1", "b"] {
        run(&format!("records put acme/calls {key} caller=M --overwrite"));
    }
    assert_eq!(json("records find acme/calls")["records"][0]["fields"]["caller"], "M");
    assert!(run("records find acme/calls --limit 1").contains("raise --limit"));
    expect_error("records delete acme/calls ..", "not a valid key");
    let entries = json("audit list --table acme/calls --key b --action record.put --from 2020-01-01");
    assert_eq!(entries["entries"].as_array().unwrap().len(), 1, "{entries:#}");

    expect_error("records put acme/calls c caller=A caller=B", "given twice");
    expect_error(r#"records find acme/calls caller="M""#, "--add-index");
    expect_error("tables show other/calls", "only accounts of a tenant");
    run("tables delete acme/calls");
    expect_error("records get acme/calls b", "no such table");
    run("tables restore acme/calls");
    assert_eq!(json("records get acme/calls b")["fields"]["caller"], "M");

    expect_error("users disable acme-nobody", "no user 'acme-nobody' in your tenant");
    expect_error("incidents list", "the role `soc` in the tenant `platform`");
    assert!(shell.run(&format!("service-accounts create acme-app --role agent {options}"), 2).contains("--table"));
    assert_eq!(json("service-accounts create acme-app --role agent --table contacts")["tenant"], "acme");
}

#[test]
fn sigpipe_ends_cli_silently_only_if_stdout_is_closed() {
    let (_, closed) = std::io::pipe().unwrap();
    let printed =
        Command::new(binary_path()).args(["totp", "JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP"]).stdout(closed).output();
    let printed = printed.unwrap();
    assert_eq!((printed.status.signal(), output_text(&printed).as_str()), (Some(13), ""));

    // A write to a node that has closed the connection raises the same signal.
    let node = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let mut command = Command::new(binary_path());
    command.args(["tenants", "list", "--token", "x", "--api", &format!("https://{}", node.local_addr().unwrap())]);
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let connection = node.accept().unwrap();
    assert!(Command::new("sh").args(["-c", &format!("kill -PIPE {}", child.id())]).status().unwrap().success());
    drop((connection, node));
    let output = child.wait_with_output().unwrap();
    assert!(output.status.code() == Some(1) && output_text(&output).starts_with("holdfast: "), "{output:?}");
}
