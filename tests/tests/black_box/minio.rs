//! A MinIO server, set up by a recipe of the manual.

use crate::backups::expect_success;
use crate::harness::wait_until;
use std::fs;
use std::net::TcpListener;
use std::process::{Child, Command, Output, Stdio};
use tempfile::TempDir;

const SECRET: &str = "secret-of-the-nodes";

pub struct MinioServer {
    pub process: Child,
    pub address: String,
    pub folder: TempDir,
}

impl Drop for MinioServer {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

fn minio_folder() -> String {
    std::env::var("HOLDFAST_MINIO").expect("HOLDFAST_MINIO names the folder of minio and mc, as by ./dev test slow")
}

/// Returns the first block of code in a language below a heading of the operator's manual.
pub fn manual_code_block((page, heading): (&str, &str), language: &str) -> String {
    let manual = fs::read_to_string(format!("../docs/operate/{page}")).unwrap();
    let section = manual.split_once(heading).unwrap().1;
    section.split_once(&format!("```{language}\n")).unwrap().1.split_once("```").unwrap().0.to_owned()
}

/// Returns the nodes' credentials.
pub fn credentials() -> String {
    format!("aws_access_key_id = holdfast\naws_secret_access_key = {SECRET}\n")
}

impl MinioServer {
    pub async fn start(section: (&str, &str)) -> Self {
        let folder = TempDir::new().unwrap();
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
        let mut command = Command::new(format!("{}/minio", minio_folder()));
        command.args(["server", "--address", &address]).arg(folder.path().join("data")).env("HOME", folder.path());
        command.envs([("MINIO_ROOT_USER", "root"), ("MINIO_ROOT_PASSWORD", "secret-of-root")]);
        command.envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off")]).stdout(Stdio::null()).stderr(Stdio::null());
        let minio = Self { process: command.spawn().unwrap(), address, folder };
        wait_until("MinIO runs", async || minio.sh("mc ls vault").status.success().then_some(())).await;
        fs::write(minio.folder.path().join("policy.json"), manual_code_block(section, "json")).unwrap();
        expect_success(&minio.sh(&manual_code_block(section, "sh")));
        minio
    }

    /// Runs a script in which `vault` is the server for its administrator, and `node` for the nodes.
    pub fn sh(&self, script: &str) -> Output {
        let mut shell = Command::new("sh");
        shell.args(["-ec", script]).current_dir(self.folder.path()).env("HOME", self.folder.path());
        shell.env("PATH", format!("{}:{}", minio_folder(), std::env::var("PATH").unwrap())).env("SECRET", SECRET);
        shell.env("MC_HOST_vault", format!("http://root:secret-of-root@{}", self.address));
        shell.env("MC_HOST_node", format!("http://holdfast:{SECRET}@{}", self.address)).output().unwrap()
    }
}
