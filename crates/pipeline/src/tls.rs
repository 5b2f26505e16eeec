//! TLS for sources and sinks. Certificates are read from files, and again when the files change.
//!
//! A peer is verified against the configured CA, or the system's CA certificates. There are no built-in ones.

use crate::resource::{Invalid, OpenError, resolve};
use arc_swap::ArcSwap;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use serde::{Deserialize, Serialize};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, SystemTime};

/// The minimum interval between a listener's checks for changed certificates.
pub const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// Returns the certificate that has replaced one from a file, if the node renews that one by itself.
pub type Successor = Box<dyn Fn(&CertificateDer<'_>) -> Option<Arc<CertifiedKey>> + Send + Sync>;

/// Set by the node of this process. It renews certificates without writing the configured files.
pub static SUCCESSOR: OnceLock<Successor> = OnceLock::new();

/// The purpose of a certificate file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Listener,
    Client,
    Authority,
}

/// A listener's certificate, which follows the node's renewals.
#[derive(Debug)]
struct Following(Arc<CertifiedKey>);

impl ResolvesServerCert for Following {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let successor = SUCCESSOR.get().zip(self.0.cert.first()).and_then(|(find, own)| find(own));
        Some(successor.unwrap_or_else(|| Arc::clone(&self.0)))
    }
}

/// The certificate of a listener, and the clients that it accepts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ServerTls {
    /// The certificate and the intermediate ones, in PEM.
    pub certificate: PathBuf,
    /// The private key, in PEM.
    pub key: PathBuf,
    /// The authority that must have issued the clients' certificates, in PEM. Without it, clients need no certificate.
    #[serde(default)]
    pub client_ca: Option<PathBuf>,
}

/// The servers that a client trusts, and its own certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClientTls {
    /// The authority that must have issued the server's certificate, in PEM; the system's CA certificates by default.
    #[serde(default)]
    pub ca: Option<PathBuf>,
    /// The client's certificate, in PEM.
    #[serde(default)]
    pub certificate: Option<PathBuf>,
    /// The client's private key, in PEM.
    #[serde(default)]
    pub key: Option<PathBuf>,
}

impl ServerTls {
    /// Makes relative paths absolute, based on `folder`.
    pub fn resolve(&mut self, folder: &Path) {
        resolve(&mut self.certificate, folder);
        resolve(&mut self.key, folder);
        self.client_ca.iter_mut().for_each(|path| resolve(path, folder));
    }

    fn files(&self) -> impl Iterator<Item = &Path> {
        [&self.certificate, &self.key].into_iter().chain(&self.client_ca).map(PathBuf::as_path)
    }

    /// Reads the files. `protocols` are the names for ALPN.
    pub fn load(&self, protocols: &[&[u8]]) -> Result<ServerConfig, OpenError> {
        let builder = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| tls(&self.certificate, error))?;
        let builder = match &self.client_ca {
            None => builder.with_no_client_auth(),
            Some(path) => {
                let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
                let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots(path)?), provider)
                    .build()
                    .map_err(|error| tls(path, rustls::Error::General(error.to_string())))?;
                builder.with_client_cert_verifier(verifier)
            }
        };
        let own = CertifiedKey::from_der(certificates(&self.certificate)?, key(&self.key)?, builder.crypto_provider())
            .map_err(|error| tls(&self.certificate, error))?;
        let mut config = builder.with_cert_resolver(Arc::new(Following(Arc::new(own))));
        config.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
        Ok(config)
    }
}

impl ClientTls {
    /// Makes relative paths absolute, based on `folder`.
    pub fn resolve(&mut self, folder: &Path) {
        [&mut self.ca, &mut self.certificate, &mut self.key].into_iter().flatten().for_each(|p| resolve(p, folder));
    }

    /// Returns the error if only one of certificate and key is set.
    pub fn problems(&self) -> Option<Invalid> {
        (self.certificate.is_some() != self.key.is_some())
            .then(|| Invalid::new("tls", "name both `certificate` and `key`, or neither"))
    }

    /// Reads the files.
    pub fn load(&self) -> Result<ClientConfig, OpenError> {
        let roots = match &self.ca {
            Some(path) => roots(path)?,
            None => {
                let mut store = RootCertStore::empty();
                store.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
                store
            }
        };
        let named = self.ca.clone().unwrap_or_else(|| "the system's CA certificates".into());
        let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| tls(&named, error))?
            .with_root_certificates(roots);
        match (&self.certificate, &self.key) {
            (Some(certificate), Some(path)) => builder
                .with_client_auth_cert(certificates(certificate)?, key(path)?)
                .map_err(|error| tls(certificate, error)),
            _ => Ok(builder.with_no_client_auth()),
        }
    }
}

/// The TLS configuration of a listener, reloaded when its files change.
pub struct Reloading {
    files: ServerTls,
    protocols: &'static [&'static [u8]],
    current: ArcSwap<ServerConfig>,
    last_check: Mutex<LastCheck>,
    failures: AtomicU64,
}

/// Inode, modification time and length.
type Stamp = (u64, SystemTime, u64);

/// The monotonic time of the last check, and the stamp of each file then; `None` if it was unreadable.
struct LastCheck {
    at: Duration,
    stamps: Vec<Option<Stamp>>,
}

impl Reloading {
    /// Reads the files. [`Self::config`] checks later whether they have changed.
    pub fn open(files: ServerTls, protocols: &'static [&'static [u8]]) -> Result<Self, OpenError> {
        let stamps = stamps(&files);
        let current = ArcSwap::from_pointee(files.load(protocols)?);
        let last_check = Mutex::new(LastCheck { at: Duration::ZERO, stamps });
        Ok(Self { files, protocols, current, last_check, failures: AtomicU64::new(0) })
    }

    /// Returns the configuration for the next connection. Checks the files if `interval` has passed since the last
    /// check. If changed files cannot be used, the old certificate stays in use until they change again.
    pub fn config(&self, now: Duration, interval: Duration) -> Arc<ServerConfig> {
        let mut last_check = self.last_check.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        if now.saturating_sub(last_check.at) >= interval {
            last_check.at = now;
            let found = stamps(&self.files);
            if found != last_check.stamps {
                last_check.stamps = found;
                match self.files.load(self.protocols) {
                    Ok(config) => {
                        self.current.store(Arc::new(config));
                        tracing::info!(path = %self.files.certificate.display(), "a changed certificate was reloaded");
                    }
                    Err(error) => {
                        self.failures.fetch_add(1, Ordering::Relaxed);
                        tracing::warn!(%error, "cannot use the changed certificate: keeping the old one");
                    }
                }
            }
        }
        self.current.load_full()
    }

    /// Returns how often changed files could not be used.
    pub fn failures(&self) -> u64 {
        self.failures.load(Ordering::Relaxed)
    }
}

fn stamps(files: &ServerTls) -> Vec<Option<Stamp>> {
    let stamp = |path: &Path| {
        let metadata = std::fs::metadata(path).ok()?;
        Some((metadata.ino(), metadata.modified().ok()?, metadata.len()))
    };
    files.files().map(stamp).collect()
}

fn tls(path: &Path, error: rustls::Error) -> OpenError {
    OpenError::Tls { path: path.to_owned(), error }
}

fn pem(path: &Path) -> impl Fn(rustls::pki_types::pem::Error) -> OpenError + '_ {
    move |error| match error {
        rustls::pki_types::pem::Error::Io(error) => OpenError::File { path: path.to_owned(), error },
        error => tls(path, rustls::Error::General(error.to_string())),
    }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, OpenError> {
    let found: Vec<_> =
        CertificateDer::pem_file_iter(path).map_err(pem(path))?.collect::<Result<_, _>>().map_err(pem(path))?;
    if found.is_empty() {
        return Err(tls(path, rustls::Error::General("the file has no certificate".to_owned())));
    }
    Ok(found)
}

fn key(path: &Path) -> Result<PrivateKeyDer<'static>, OpenError> {
    PrivateKeyDer::from_pem_file(path).map_err(pem(path))
}

fn roots(path: &Path) -> Result<RootCertStore, OpenError> {
    let mut store = RootCertStore::empty();
    for certificate in certificates(path)? {
        store.add(certificate).map_err(|error| tls(path, error))?;
    }
    Ok(store)
}
