//! The operator's root key: 32 random bytes as base64, in a file or printed by a command.

use crate::header::fingerprint;
use keyring::{SealKey, Secret};
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

/// The time within which a command must print the key.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of bytes read from the file or the command.
const TEXT_BYTES_MAX: u64 = 4096;
/// The permission of users who neither own a file nor are in its group.
const OTHERS_MODE_BITS: u32 = 0o007;

/// The key that wraps the store keys of nodes.
pub struct RootKey {
    secret: Secret,
    pub(crate) wrapping_key: SealKey,
}

impl RootKey {
    pub fn new(secret: Secret) -> Self {
        Self { wrapping_key: SealKey::new(&secret.derive("store keys")), secret }
    }

    /// Returns the key's fingerprint, which reveals nothing about the key.
    pub fn id(&self) -> String {
        fingerprint(&self.secret)
    }

    /// Returns the secret, to write it to a new file.
    pub fn secret(&self) -> &Secret {
        &self.secret
    }
}

impl std::fmt::Debug for RootKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "RootKey({})", self.id())
    }
}

/// The source from which a root key is read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RootKeySource {
    File(PathBuf),
    /// A program and its arguments. It prints the key.
    Command(Vec<String>),
}

/// An error in reading the root key. Each message says what to do.
#[derive(Debug, thiserror::Error)]
pub enum RootKeyError {
    /// The file cannot be read.
    #[error(
        "{path}: the root key cannot be read: {error}; put it back from its copy, for this node's data opens with no \
         other"
    )]
    Unreadable { path: String, error: io::Error },
    /// Other users may read the file.
    #[error("{path}: every user of this machine may read the root key: run `chmod o= {path}`, and rotate the key")]
    WorldReadable { path: String },
    /// The text is not a key.
    #[error("{location}: no root key: it must be 32 random bytes as base64, as `openssl rand -base64 32` prints them")]
    Malformed {
        /// The file or the command.
        location: String,
    },
    /// The command failed.
    #[error("the command for the root key, {command}: {reason}")]
    Command { command: String, reason: String },
}

impl RootKeySource {
    /// Reads the key.
    ///
    /// Fails if the key is missing or malformed, or if other users of this machine may read it.
    pub fn read(&self) -> Result<RootKey, RootKeyError> {
        let secret = Secret::from_base64(&self.read_text()?)
            .map_err(|_| RootKeyError::Malformed { location: self.to_string() })?;
        Ok(RootKey::new(secret))
    }

    /// Returns the content of the file, or the output of the command.
    pub fn read_text(&self) -> Result<String, RootKeyError> {
        Ok(match self {
            Self::File(path) => read_file(path)?,
            Self::Command(command) => {
                let command_error = |reason| RootKeyError::Command { command: self.to_string(), reason };
                run_command(command).map_err(command_error)?
            }
        })
    }
}

impl std::fmt::Display for RootKeySource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::File(path) => path.display().fmt(f),
            // Arguments may be secret.
            Self::Command(command) => f.write_str(command.first().map_or("", String::as_str)),
        }
    }
}

fn read_file(path: &Path) -> Result<String, RootKeyError> {
    let unreadable = |error| RootKeyError::Unreadable { path: path.display().to_string(), error };
    let file = File::open(path).map_err(unreadable)?;
    if file.metadata().map_err(unreadable)?.permissions().mode() & OTHERS_MODE_BITS != 0 {
        return Err(RootKeyError::WorldReadable { path: path.display().to_string() });
    }
    let mut text = String::new();
    // `InvalidData` means that the file is not UTF-8: the text stays empty, and the caller reports `Malformed`.
    match file.take(TEXT_BYTES_MAX).read_to_string(&mut text) {
        Err(error) if error.kind() != io::ErrorKind::InvalidData => Err(unreadable(error)),
        _ => Ok(text),
    }
}

/// Runs a command and returns its output.
#[expect(clippy::disallowed_methods, reason = "a second thread reads, so that a command that hangs is ended")]
fn run_command(command: &[String]) -> Result<String, String> {
    let (program, arguments) = command.split_first().ok_or("it is empty")?;
    let mut child = Command::new(program);
    let child = child.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).spawn();
    let mut child = child.map_err(|error| error.to_string())?;
    let output = child.stdout.take().expect("stdout is piped");
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        let mut text = String::new();
        let result = output.take(TEXT_BYTES_MAX).read_to_string(&mut text);
        let _ = sender.send(result.map(|_| text));
    });
    let Ok(result) = receiver.recv_timeout(COMMAND_TIMEOUT) else {
        let _ = child.kill().and_then(|()| child.wait());
        return Err(format!("it printed nothing within {} seconds", COMMAND_TIMEOUT.as_secs()));
    };
    let status = child.wait().map_err(|error| error.to_string())?;
    if !status.success() {
        return Err(format!("it failed with {status}; its own message is above"));
    }
    result.map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::Permissions;

    fn command(script: &str) -> RootKeySource {
        RootKeySource::Command(["sh", "-c", script].map(str::to_owned).to_vec())
    }

    #[test]
    fn root_key_loads_from_file_or_command() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("root.key");
        let text = Secret::from_bytes([3; 32]).to_base64();
        std::fs::write(&path, format!("{}\n", *text)).unwrap();
        std::fs::set_permissions(&path, Permissions::from_mode(0o640)).unwrap();
        let from_file = RootKeySource::File(path.clone()).read().unwrap();
        let from_command = command(&format!("cat {}", path.display())).read().unwrap();
        assert_eq!(
            (from_file.id(), from_command.id()),
            (RootKey::new(Secret::from_bytes([3; 32])).id(), from_file.id())
        );
        std::fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
        let error = RootKeySource::File(path.clone()).read().unwrap_err().to_string();
        assert!(error.contains(&format!("chmod o= {}", path.display())), "{error}");
    }

    /// Runs a program of SoftHSM or OpenSC with its own folder of tokens.
    fn run_token_tool(folder: &Path, program: &str, arguments: &[&str]) -> io::Result<std::process::Output> {
        Command::new(program).args(arguments).env("SOFTHSM2_CONF", folder.join("softhsm2.conf")).output()
    }

    #[test]
    fn pkcs11_token_requires_pin_to_derive_key() {
        const MODULE: &str = "/usr/lib/softhsm/libsofthsm2.so";
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name).display().to_string();
        std::fs::create_dir(path("tokens")).unwrap();
        std::fs::write(path("softhsm2.conf"), format!("directories.tokendir = {}\n", path("tokens"))).unwrap();
        let init = ["--init-token", "--free", "--label", "eu", "--so-pin", "12345678", "--pin", "1234"];
        let initialised =
            run_token_tool(folder.path(), "softhsm2-util", &init).expect("softhsm2 is installed, as by ./dev test");
        assert!(initialised.status.success(), "{initialised:?}");
        let keygen = ["--keygen", "--key-type", "GENERIC:32", "--label", "holdfast", "--usage-sign"];
        let login = ["--module", MODULE, "--token-label", "eu", "--login", "--pin", "1234"];
        let generated = run_token_tool(folder.path(), "pkcs11-tool", &[&login[..], &keygen].concat());
        let generated = generated.expect("opensc is installed, as by ./dev test");
        assert!(generated.status.success(), "{generated:?}");
        let read = |pin: &str| {
            std::fs::write(path("pin"), pin).unwrap();
            let script = "../../deploy/token-root-key";
            let conf = format!("SOFTHSM2_CONF={}", path("softhsm2.conf"));
            let command = ["env", &conf, script, MODULE, "eu", &path("pin")];
            RootKeySource::Command(command.map(str::to_owned).to_vec()).read()
        };
        assert_eq!(read("1234").unwrap().id(), read("1234").unwrap().id());
        assert!(read("9999").unwrap_err().to_string().contains("it failed"));
    }

    #[test]
    fn missing_root_key_error_gives_reason() {
        let error = |source: RootKeySource| source.read().unwrap_err().to_string();
        assert!(error(RootKeySource::File("/nowhere/root.key".into())).contains("put it back from its copy"));
        assert!(error(command("echo aaaa")).contains("openssl rand -base64 32"));
        assert!(error(command("exit 3")).contains("exit status: 3"));
        assert!(
            error(RootKeySource::Command(vec!["/nowhere/unlock".into(), "secret".into()])).contains("/nowhere/unlock:")
        );
        assert!(error(RootKeySource::Command(Vec::new())).contains("it is empty"));
    }
}
