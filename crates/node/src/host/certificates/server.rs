//! The certificate of the API.

use super::files::CertificateFiles;
use crate::config::Config;
use anyhow::Context;
use arc_swap::ArcSwap;
use model::address::Host;
use model::topology::CertificateUse;
use rustls::ServerConfig;
use rustls::client::verify_server_name;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use std::fmt;
use std::sync::{Arc, OnceLock};
use transport::IssuedCertificate;

/// The API's certificate and key. A replacement is used from the next connection on.
pub(crate) struct ApiCertificate {
    in_use: ArcSwap<CertifiedKey>,
    /// The certificate in the configuration, which the one in use may have replaced.
    configured: ArcSwap<Option<CertificateDer<'static>>>,
    pub(super) renewal_hook: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

impl fmt::Debug for ApiCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ApiCertificate")
    }
}

impl ResolvesServerCert for ApiCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current())
    }
}

impl ApiCertificate {
    pub(crate) fn read(config: &Config) -> anyhow::Result<Arc<Self>> {
        Self::from_files(&CertificateFiles::new(config))
    }

    pub(super) fn from_files(files: &CertificateFiles) -> anyhow::Result<Arc<Self>> {
        let in_use = ArcSwap::from_pointee(parse_certified_key(files, &files.read_with_key(CertificateUse::Api)?)?);
        Ok(Arc::new(Self { in_use, configured: ArcSwap::new(read_configured(files)), renewal_hook: OnceLock::new() }))
    }

    pub(super) fn replace(&self, files: &CertificateFiles, issued: &IssuedCertificate) -> anyhow::Result<()> {
        self.in_use.store(Arc::new(parse_certified_key(files, issued)?));
        self.configured.store(read_configured(files));
        Ok(())
    }

    /// Renews the node's certificates if they may have expired unnoticed, as while its machine was suspended.
    pub(crate) fn renew_if_stale(&self) {
        if let Some(hook) = self.renewal_hook.get() {
            hook();
        }
    }

    fn current(&self) -> Arc<CertifiedKey> {
        self.renew_if_stale();
        self.in_use.load_full()
    }

    pub(super) fn is_configured(&self, certificate: &CertificateDer<'_>) -> bool {
        self.configured.load().as_deref().is_some_and(|configured| configured == &**certificate)
    }

    /// Returns the certificate in use, if `certificate` is the configured certificate.
    pub(super) fn successor(&self, certificate: &CertificateDer<'_>) -> Option<Arc<CertifiedKey>> {
        self.is_configured(certificate).then(|| self.current())
    }

    /// Returns whether a client that connects to this host finds its name in the certificate.
    pub(super) fn matches_host(&self, host: &Host) -> bool {
        self.in_use.load().cert.first().is_some_and(|leaf| certificate_matches_host(leaf, host))
    }

    /// Returns the kind of its key, such as `ECDSA`.
    pub(crate) fn algorithm(&self) -> String {
        format!("{:?}", self.in_use.load().key.algorithm())
    }

    /// Returns the TLS configuration of the API.
    pub(crate) fn server_config(self: &Arc<Self>) -> anyhow::Result<Arc<ServerConfig>> {
        let builder = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()?;
        Ok(Arc::new(builder.with_no_client_auth().with_cert_resolver(Arc::clone(self) as Arc<dyn ResolvesServerCert>)))
    }
}

pub(super) fn certificate_matches_host(certificate: &CertificateDer<'_>, host: &Host) -> bool {
    let Ok(name) = ServerName::try_from(host.to_string()) else { return false };
    ParsedCertificate::try_from(certificate).and_then(|leaf| verify_server_name(&leaf, &name)).is_ok()
}

fn read_configured(files: &CertificateFiles) -> Arc<Option<CertificateDer<'static>>> {
    Arc::new(CertificateDer::from_pem_file(files.configured_paths(CertificateUse::Api).0).ok())
}

fn parse_certified_key(files: &CertificateFiles, issued: &IssuedCertificate) -> anyhow::Result<CertifiedKey> {
    let (path, key_path) = files.configured_paths(CertificateUse::Api);
    let chain = CertificateDer::pem_slice_iter(issued.certificate_pem.as_bytes());
    let chain: Vec<_> = chain.collect::<Result<_, _>>().with_context(|| path.display().to_string())?;
    anyhow::ensure!(!chain.is_empty(), "{}: there is no certificate in it", path.display());
    let key =
        PrivateKeyDer::from_pem_slice(issued.key_pem.as_bytes()).with_context(|| key_path.display().to_string())?;
    CertifiedKey::from_der(chain, key, &aws_lc_rs::default_provider())
        .with_context(|| format!("{} and {}", path.display(), key_path.display()))
}
