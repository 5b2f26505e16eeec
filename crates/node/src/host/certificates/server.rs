//! The certificate of the API.

use super::files::Files;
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
    pub(super) catch_up: OnceLock<Box<dyn Fn() + Send + Sync>>,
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
        Self::of(&Files::of(config))
    }

    pub(super) fn of(files: &Files) -> anyhow::Result<Arc<Self>> {
        let in_use = ArcSwap::from_pointee(parse(files, &files.read(CertificateUse::Api)?)?);
        Ok(Arc::new(Self { in_use, configured: ArcSwap::new(configured(files)), catch_up: OnceLock::new() }))
    }

    pub(super) fn replace(&self, files: &Files, issued: &IssuedCertificate) -> anyhow::Result<()> {
        self.in_use.store(Arc::new(parse(files, issued)?));
        self.configured.store(configured(files));
        Ok(())
    }

    /// Renews the node's certificates if they may have expired unnoticed, as while its machine was suspended.
    pub(crate) fn catch_up(&self) {
        if let Some(catch_up) = self.catch_up.get() {
            catch_up();
        }
    }

    fn current(&self) -> Arc<CertifiedKey> {
        self.catch_up();
        self.in_use.load_full()
    }

    pub(super) fn is_configured(&self, certificate: &CertificateDer<'_>) -> bool {
        self.configured.load().as_deref().is_some_and(|own| own == &**certificate)
    }

    /// Returns the certificate in use, if `certificate` is that of the configuration.
    pub(super) fn successor(&self, certificate: &CertificateDer<'_>) -> Option<Arc<CertifiedKey>> {
        self.is_configured(certificate).then(|| self.current())
    }

    /// Returns whether a client that connects to this host finds its name in the certificate.
    pub(super) fn names(&self, host: &Host) -> bool {
        self.in_use.load().cert.first().is_some_and(|own| names(own, host))
    }

    /// Returns the kind of its key, such as `ECDSA`.
    pub(crate) fn algorithm(&self) -> String {
        format!("{:?}", self.in_use.load().key.algorithm())
    }

    /// Returns the TLS configuration of the API.
    pub(crate) fn config(self: &Arc<Self>) -> anyhow::Result<Arc<ServerConfig>> {
        let builder = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()?;
        Ok(Arc::new(builder.with_no_client_auth().with_cert_resolver(Arc::clone(self) as Arc<dyn ResolvesServerCert>)))
    }
}

pub(super) fn names(certificate: &CertificateDer<'_>, host: &Host) -> bool {
    let Ok(name) = ServerName::try_from(host.to_string()) else { return false };
    ParsedCertificate::try_from(certificate).and_then(|own| verify_server_name(&own, &name)).is_ok()
}

fn configured(files: &Files) -> Arc<Option<CertificateDer<'static>>> {
    Arc::new(CertificateDer::from_pem_file(files.configured(CertificateUse::Api).0).ok())
}

fn parse(files: &Files, issued: &IssuedCertificate) -> anyhow::Result<CertifiedKey> {
    let (path, key_path) = files.configured(CertificateUse::Api);
    let chain = CertificateDer::pem_slice_iter(issued.certificate_pem.as_bytes());
    let chain: Vec<_> = chain.collect::<Result<_, _>>().with_context(|| path.display().to_string())?;
    anyhow::ensure!(!chain.is_empty(), "{}: there is no certificate in it", path.display());
    let key =
        PrivateKeyDer::from_pem_slice(issued.key_pem.as_bytes()).with_context(|| key_path.display().to_string())?;
    CertifiedKey::from_der(chain, key, &aws_lc_rs::default_provider())
        .with_context(|| format!("{} and {}", path.display(), key_path.display()))
}
