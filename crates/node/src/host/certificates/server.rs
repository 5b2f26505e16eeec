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
use std::sync::Arc;
use transport::Issued;

/// The API's certificate and key. A replacement is used from the next connection on.
#[derive(Debug)]
pub(crate) struct ApiCertificate(ArcSwap<CertifiedKey>);

impl ResolvesServerCert for ApiCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.load_full())
    }
}

impl ApiCertificate {
    pub(crate) fn read(config: &Config) -> anyhow::Result<Arc<Self>> {
        Self::of(&Files::of(config))
    }

    pub(super) fn of(files: &Files) -> anyhow::Result<Arc<Self>> {
        Ok(Arc::new(Self(ArcSwap::from_pointee(parse(files, &files.read(CertificateUse::Api)?)?))))
    }

    pub(super) fn replace(&self, files: &Files, issued: &Issued) -> anyhow::Result<()> {
        self.0.store(Arc::new(parse(files, issued)?));
        Ok(())
    }

    /// Returns whether a client that connects to this host finds its name in the certificate.
    pub(super) fn names(&self, host: &Host) -> bool {
        let key = self.0.load_full();
        let (Some(own), Ok(name)) = (key.cert.first(), ServerName::try_from(host.to_string())) else { return false };
        ParsedCertificate::try_from(own).and_then(|own| verify_server_name(&own, &name)).is_ok()
    }

    /// Returns the kind of its key, such as `ECDSA`.
    pub(crate) fn algorithm(&self) -> String {
        format!("{:?}", self.0.load().key.algorithm())
    }

    /// Returns the TLS configuration of the API.
    pub(crate) fn config(self: &Arc<Self>) -> anyhow::Result<Arc<ServerConfig>> {
        let builder = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()?;
        Ok(Arc::new(builder.with_no_client_auth().with_cert_resolver(Arc::clone(self) as Arc<dyn ResolvesServerCert>)))
    }
}

fn parse(files: &Files, issued: &Issued) -> anyhow::Result<CertifiedKey> {
    let (path, key_path) = files.configured(CertificateUse::Api);
    let chain = CertificateDer::pem_slice_iter(issued.certificate_pem.as_bytes());
    let chain: Vec<_> = chain.collect::<Result<_, _>>().with_context(|| path.display().to_string())?;
    anyhow::ensure!(!chain.is_empty(), "{}: there is no certificate in it", path.display());
    let key =
        PrivateKeyDer::from_pem_slice(issued.key_pem.as_bytes()).with_context(|| key_path.display().to_string())?;
    CertifiedKey::from_der(chain, key, &aws_lc_rs::default_provider())
        .with_context(|| format!("{} and {}", path.display(), key_path.display()))
}
