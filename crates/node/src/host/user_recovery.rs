//! Both ends of `holdfast users recover`: the command, and the running node on the same machine.
//!
//! The command listens on a Unix socket in the data folder, and the node connects when it finds one. So the socket
//! exists only while somebody waits, and no secret is written to the disk. Each end accepts only root and the folder's
//! owner as its peer. Each sends one JSON value, and then closes its direction.

use anyhow::{Context as _, anyhow, ensure};
use iam::accounts::Accounts;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::timeout;

const SOCKET_FILE: &str = "recover.sock";
const ROOT_UID: u32 = 0;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The time for which the command waits for the node to connect.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The time for which each end waits for the other's message.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(60);
/// The size at which a message is cut off, which makes it invalid.
const MESSAGE_BYTES_MAX: u64 = 4096;

#[derive(Serialize, Deserialize)]
struct RecoveryRequest {
    login: String,
    password: String,
}

/// The `otpauth://` URI of the new second factor, or the reason for the failure.
type RecoveryResponse = Result<String, String>;

/// An open data folder.
struct SocketFolder {
    file: File,
    owner: u32,
}

impl SocketFolder {
    fn open(data_dir: &Path) -> io::Result<Self> {
        let file = File::open(data_dir)?;
        Ok(Self { owner: file.metadata()?.uid(), file })
    }

    /// Returns the socket's path by way of the descriptor, because the address of a socket has at most 107 bytes.
    fn socket_path(&self) -> PathBuf {
        format!("/proc/self/fd/{}/{SOCKET_FILE}", self.file.as_raw_fd()).into()
    }

    fn check_peer(&self, stream: &UnixStream) -> anyhow::Result<()> {
        let user = stream.peer_cred()?.uid();
        ensure!([ROOT_UID, self.owner].contains(&user), "user {user} is neither root nor the owner of the data folder");
        Ok(())
    }

    fn listen(&self) -> anyhow::Result<UnixListener> {
        // A command that was killed has left its socket.
        super::files::remove_path(&self.socket_path())?;
        let listener = UnixListener::bind(self.socket_path())?;
        // The node needs permission to write to the socket.
        if rustix::process::geteuid().is_root() {
            lchown(self.socket_path(), Some(self.owner), None)?;
        }
        Ok(listener)
    }
}

/// Asks the running node of a data folder to recover an administrator, who gets this password. Returns the `otpauth://`
/// URI of the new second factor.
pub async fn request(data_dir: &Path, login: &str, password: &str) -> anyhow::Result<String> {
    let no_access = || format!("{}: run this on the node's machine, as root or as the node's user", data_dir.display());
    let folder = SocketFolder::open(data_dir).with_context(no_access)?;
    let listener = folder.listen().with_context(no_access)?;
    let accepted = timeout(CONNECT_TIMEOUT, listener.accept()).await;
    super::files::remove_path(&folder.socket_path())?;
    let no_node =
        || format!("{}: no running node uses this folder: start it, wait until it is ready", data_dir.display());
    let (mut stream, _) = accepted.ok().with_context(no_node)??;
    folder.check_peer(&stream)?;
    send(&mut stream, &RecoveryRequest { login: login.to_owned(), password: password.to_owned() }).await?;
    let response: RecoveryResponse =
        receive(&mut stream).await.context("the node did not respond: run the command again")?;
    response.map_err(|reason| anyhow!(reason))
}

/// Serves commands, one at a time, until the node stops.
pub(super) async fn run(accounts: Arc<Accounts>, data_dir: PathBuf) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if data_dir.join(SOCKET_FILE).exists()
            && let Err(error) = serve(&accounts, &data_dir).await
        {
            tracing::warn!(error = format!("{error:#}"), "a request to recover an administrator was not served");
        }
    }
}

async fn serve(accounts: &Accounts, data_dir: &Path) -> anyhow::Result<()> {
    let folder = SocketFolder::open(data_dir)?;
    let mut stream = match UnixStream::connect(folder.socket_path()).await {
        // The command has ended.
        Err(error) if matches!(error.kind(), ErrorKind::ConnectionRefused | ErrorKind::NotFound) => return Ok(()),
        stream => stream?,
    };
    folder.check_peer(&stream)?;
    let RecoveryRequest { login, password } = receive(&mut stream).await?;
    let response: RecoveryResponse =
        accounts.recover_administrator(&login, password).await.map_err(|error| error.to_string());
    tracing::warn!(%login, refused = ?response.as_ref().err(), "the recovery of an administrator was requested");
    send(&mut stream, &response).await
}

async fn send(stream: &mut UnixStream, message: &impl Serialize) -> anyhow::Result<()> {
    let bytes = serde_json::to_vec(message)?;
    stream.write_all(&bytes).await?;
    Ok(stream.shutdown().await?)
}

async fn receive<T: DeserializeOwned>(stream: &mut UnixStream) -> anyhow::Result<T> {
    let mut limited = stream.take(MESSAGE_BYTES_MAX);
    let mut bytes = Vec::new();
    timeout(MESSAGE_TIMEOUT, limited.read_to_end(&mut bytes)).await??;
    Ok(serde_json::from_slice(&bytes)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn user_recovery_without_running_node_fails_and_removes_socket() {
        let parent = tempfile::tempdir().unwrap();
        let data_dir = parent.path().join("d".repeat(200));
        let missing = request(&data_dir, "ada", "unused").await.unwrap_err().to_string();
        assert!(missing.contains("run this on the node's machine"), "{missing}");
        std::fs::create_dir(&data_dir).unwrap();
        std::fs::write(data_dir.join(SOCKET_FILE), "left by an earlier command").unwrap();
        let stopped = request(&data_dir, "ada", "unused").await.unwrap_err().to_string();
        assert!(stopped.contains("no running node uses this folder"), "{stopped}");
        assert_eq!(std::fs::read_dir(&data_dir).unwrap().count(), 0);
    }
}
