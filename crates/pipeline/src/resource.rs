//! Exclusive resources of components, and errors in their settings.
//!
//! Pure values: nothing here opens a port or a file.

use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// A resource of the machine that only one component can use.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    /// A TCP port to listen on.
    Tcp(SocketAddr),
    /// A UDP port to listen on.
    Udp(SocketAddr),
    /// A folder to write to.
    Folder(PathBuf),
}

impl Resource {
    /// Returns whether two components cannot use both resources at once. Port 0 means any free port and never clashes.
    pub fn conflicts_with(&self, other: &Self) -> bool {
        let same_port = |a: &SocketAddr, b: &SocketAddr| {
            let overlap = a.ip() == b.ip() || a.ip().is_unspecified() || b.ip().is_unspecified();
            a.port() != 0 && a.port() == b.port() && overlap
        };
        match (self, other) {
            (Self::Tcp(a), Self::Tcp(b)) | (Self::Udp(a), Self::Udp(b)) => same_port(a, b),
            (Self::Folder(a), Self::Folder(b)) => a == b,
            _ => false,
        }
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => write!(f, "tcp {address}"),
            Self::Udp(address) => write!(f, "udp {address}"),
            Self::Folder(path) => write!(f, "folder {}", path.display()),
        }
    }
}

/// An invalid setting, with advice on how to correct it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {advice}")]
pub struct SettingError {
    /// The key in the topology file.
    pub field: &'static str,
    /// The error and how to correct it.
    pub advice: String,
}

impl SettingError {
    pub fn new(field: &'static str, advice: impl Into<String>) -> Self {
        Self { field, advice: advice.into() }
    }
}

/// The reason why a component could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// A setting is invalid.
    #[error(transparent)]
    Setting(#[from] SettingError),
    /// The address cannot be listened on.
    #[error("cannot listen on {address}: {error}")]
    Bind { address: SocketAddr, error: std::io::Error },
    /// A required file cannot be read or written.
    #[error("{path}: {error}", path = path.display())]
    File { path: PathBuf, error: std::io::Error },
    /// A certificate or key cannot be used.
    #[error("{path}: {error}", path = path.display())]
    Tls { path: PathBuf, error: rustls::Error },
}

/// The maximum size of a secret's file, in bytes.
pub const SECRET_SIZE_BYTES_MAX: u64 = 4 * 1024;

/// Reads a secret from a file and trims surrounding white space.
pub fn read_secret(path: &Path) -> Result<String, OpenError> {
    let file_error = |error| OpenError::File { path: path.to_owned(), error };
    let size = std::fs::metadata(path).map_err(file_error)?.len();
    if size > SECRET_SIZE_BYTES_MAX {
        return Err(file_error(std::io::Error::other(format!("a secret has at most {SECRET_SIZE_BYTES_MAX} bytes"))));
    }
    let text = std::fs::read_to_string(path).map_err(file_error)?;
    match text.trim() {
        "" => Err(file_error(std::io::Error::other("the secret is empty"))),
        secret => Ok(secret.to_owned()),
    }
}

/// Makes a relative path absolute, based on `folder`.
pub fn resolve_path(path: &mut PathBuf, folder: &Path) {
    if path.is_relative() {
        *path = folder.join(&path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listeners_conflict_if_port_is_same_and_addresses_overlap() {
        let tcp = |text: &str| Resource::Tcp(text.parse().unwrap());
        assert!(tcp("0.0.0.0:514").conflicts_with(&tcp("127.0.0.1:514")));
        assert!(!tcp("127.0.0.2:514").conflicts_with(&tcp("127.0.0.1:514")));
        assert!(!tcp("127.0.0.1:0").conflicts_with(&tcp("127.0.0.1:0")));
        assert!(!tcp("127.0.0.1:514").conflicts_with(&Resource::Udp("127.0.0.1:514".parse().unwrap())));
    }
}
