//! TLS for sources and sinks. Certificates are read from files, and again when the files change.
//!
//! A peer is verified against the configured CA, or the system's CA certificates. There are no built-in ones.

use crate::resource::{OpenError, SettingError, resolve_path};
use arc_swap::ArcSwap;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use serde::{Deserialize, Serialize};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, SystemTime};

/// The minimum interval between a listener's checks for changed certificates.
pub const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// Takes a certificate that was read from a file. If the node renews that certificate by itself, returns the renewed
/// one.
pub type RenewalLookup = Box<dyn Fn(&CertificateDer<'_>) -> Option<Arc<CertifiedKey>> + Send + Sync>;

/// Set by the node of this process. It renews certificates without writing the configured files.
pub static RENEWAL_LOOKUP: OnceLock<RenewalLookup> = OnceLock::new();

/// The purpose of a certificate file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificateRole {
    Listener,
    Client,
    Authority,
}

/// A listener's certificate, which follows the node's renewals.
#[derive(Debug)]
struct RenewingCertResolver(Arc<CertifiedKey>);

impl ResolvesServerCert for RenewingCertResolver {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let renewed =
            RENEWAL_LOOKUP.get().zip(self.0.cert.first()).and_then(|(lookup, certificate)| lookup(certificate));
        Some(renewed.unwrap_or_else(|| Arc::clone(&self.0)))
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
    pub fn resolve_paths(&mut self, folder: &Path) {
        resolve_path(&mut self.certificate, folder);
        resolve_path(&mut self.key, folder);
        self.client_ca.iter_mut().for_each(|path| resolve_path(path, folder));
    }

    fn paths(&self) -> impl Iterator<Item = &Path> {
        [&self.certificate, &self.key].into_iter().chain(&self.client_ca).map(PathBuf::as_path)
    }

    /// Reads the files. `protocols` are the names for ALPN.
    pub fn load(&self, protocols: &[&[u8]]) -> Result<ServerConfig, OpenError> {
        let builder = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| tls_error(&self.certificate, error))?;
        let builder = match &self.client_ca {
            None => builder.with_no_client_auth(),
            Some(path) => {
                let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
                let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(read_roots(path)?), provider)
                    .build()
                    .map_err(|error| tls_error(path, rustls::Error::General(error.to_string())))?;
                builder.with_client_cert_verifier(verifier)
            }
        };
        let certified_key = CertifiedKey::from_der(
            read_certificates(&self.certificate)?,
            read_key(&self.key)?,
            builder.crypto_provider(),
        )
        .map_err(|error| tls_error(&self.certificate, error))?;
        let mut config = builder.with_cert_resolver(Arc::new(RenewingCertResolver(Arc::new(certified_key))));
        config.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
        Ok(config)
    }
}

impl ClientTls {
    /// Makes relative paths absolute, based on `folder`.
    pub fn resolve_paths(&mut self, folder: &Path) {
        [&mut self.ca, &mut self.certificate, &mut self.key]
            .into_iter()
            .flatten()
            .for_each(|path| resolve_path(path, folder));
    }

    /// Returns the error if only one of certificate and key is set.
    pub fn validate(&self) -> Option<SettingError> {
        (self.certificate.is_some() != self.key.is_some())
            .then(|| SettingError::new("tls", "name both `certificate` and `key`, or neither"))
    }

    /// Reads the files.
    pub fn load(&self) -> Result<ClientConfig, OpenError> {
        let roots = match &self.ca {
            Some(path) => read_roots(path)?,
            None => {
                let mut store = RootCertStore::empty();
                store.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
                store
            }
        };
        let ca_path = self.ca.clone().unwrap_or_else(|| "the system's CA certificates".into());
        let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| tls_error(&ca_path, error))?
            .with_root_certificates(roots);
        match (&self.certificate, &self.key) {
            (Some(certificate), Some(path)) => builder
                .with_client_auth_cert(read_certificates(certificate)?, read_key(path)?)
                .map_err(|error| tls_error(certificate, error)),
            _ => Ok(builder.with_no_client_auth()),
        }
    }
}

/// The TLS configuration of a listener, reloaded when its files change.
pub struct ReloadingTlsConfig {
    files: ServerTls,
    protocols: &'static [&'static [u8]],
    current: ArcSwap<ServerConfig>,
    last_check: Mutex<LastCheck>,
}

/// Inode, modification time and length.
type TlsFileStamp = (u64, SystemTime, u64);

/// The monotonic time of the last check, and the stamp of each file then; `None` if it was unreadable.
struct LastCheck {
    checked_at: Duration,
    stamps: Vec<Option<TlsFileStamp>>,
}

impl ReloadingTlsConfig {
    /// Reads the files. [`Self::config`] checks later whether they have changed.
    pub fn open(files: ServerTls, protocols: &'static [&'static [u8]]) -> Result<Self, OpenError> {
        let stamps = read_stamps(&files);
        let current = ArcSwap::from_pointee(files.load(protocols)?);
        let last_check = Mutex::new(LastCheck { checked_at: Duration::ZERO, stamps });
        Ok(Self { files, protocols, current, last_check })
    }

    /// Returns the configuration for the next connection. Checks the files if `interval` has passed since the last
    /// check. If changed files cannot be used, the old certificate stays in use until they change again.
    pub fn config(&self, now: Duration, interval: Duration) -> Arc<ServerConfig> {
        let mut last_check = self.last_check.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        if now.saturating_sub(last_check.checked_at) >= interval {
            last_check.checked_at = now;
            let current_stamps = read_stamps(&self.files);
            if current_stamps != last_check.stamps {
                last_check.stamps = current_stamps;
                match self.files.load(self.protocols) {
                    Ok(config) => {
                        self.current.store(Arc::new(config));
                        tracing::info!(path = %self.files.certificate.display(), "a changed certificate was reloaded");
                    }
                    Err(error) => {
                        tracing::warn!(%error, "cannot use the changed certificate: keeping the old one");
                    }
                }
            }
        }
        self.current.load_full()
    }
}

fn read_stamps(files: &ServerTls) -> Vec<Option<TlsFileStamp>> {
    let stamp = |path: &Path| {
        let metadata = std::fs::metadata(path).ok()?;
        Some((metadata.ino(), metadata.modified().ok()?, metadata.len()))
    };
    files.paths().map(stamp).collect()
}

fn tls_error(path: &Path, error: rustls::Error) -> OpenError {
    OpenError::Tls { path: path.to_owned(), error }
}

fn pem_error(path: &Path) -> impl Fn(rustls::pki_types::pem::Error) -> OpenError + '_ {
    move |error| match error {
        rustls::pki_types::pem::Error::Io(error) => OpenError::File { path: path.to_owned(), error },
        error => tls_error(path, rustls::Error::General(error.to_string())),
    }
}

fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, OpenError> {
    let certificates: Vec<_> = CertificateDer::pem_file_iter(path)
        .map_err(pem_error(path))?
        .collect::<Result<_, _>>()
        .map_err(pem_error(path))?;
    if certificates.is_empty() {
        return Err(tls_error(path, rustls::Error::General("the file has no certificate".to_owned())));
    }
    Ok(certificates)
}

fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, OpenError> {
    PrivateKeyDer::from_pem_file(path).map_err(pem_error(path))
}

fn read_roots(path: &Path) -> Result<RootCertStore, OpenError> {
    let mut store = RootCertStore::empty();
    for certificate in read_certificates(path)? {
        store.add(certificate).map_err(|error| tls_error(path, error))?;
    }
    Ok(store)
}
