//! boto3 and rclone with their defaults, from the variables that `holdfast dev` prints.

use crate::backups::expect_success;
use crate::harness::binary_path;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;

/// Runs a script of this folder in a shell, with none of the machine's settings for S3.
pub fn script_command(home: &Path, prelude: &str, name: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", &format!("{prelude}\nexec timeout 120 \"$@\""), "sh"]);
    if name.ends_with(".py") {
        // `./dev test` names an interpreter that has boto3.
        command.arg(std::env::var_os("HOLDFAST_BOTO3").unwrap_or("python3".into())).arg("-B");
    }
    command.arg(format!("tests/black_box/recordings/{name}")).env_clear();
    command.env("PATH", std::env::var_os("PATH").unwrap()).env("HOME", home);
    // A client that finds no key would otherwise ask the metadata service of a cloud.
    command.env("AWS_EC2_METADATA_DISABLED", "true");
    command
}

struct DevProcess(Child);

impl Drop for DevProcess {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn boto3_and_rclone_work_with_their_defaults() {
    let home = TempDir::new().unwrap();
    let mut dev = Command::new(binary_path());
    dev.args(["dev", "--port", "0", "--keep"]).arg(home.path().join("cluster"));
    let mut process = DevProcess(dev.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap());
    let mut lines = BufReader::new(process.0.stdout.take().unwrap()).lines().map(Result::unwrap);
    let export = lines.find(|line| line.starts_with("export AWS_")).expect("it prints the variables for S3");
    for name in ["sdk.py", "rclone.sh"] {
        expect_success(&script_command(home.path(), &export, name).output().unwrap());
    }
}
