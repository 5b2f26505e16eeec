//! Certificates for tests.

use pipeline::tls::{ClientTls, ServerTls};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use std::path::PathBuf;

/// A certificate authority with a folder for its certificates.
pub struct TestAuthority {
    folder: tempfile::TempDir,
    issuer: Issuer<'static, KeyPair>,
}

impl TestAuthority {
    pub fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        std::fs::write(folder.path().join("ca.pem"), params.self_signed(&key).unwrap().pem()).unwrap();
        Self { folder, issuer: Issuer::new(params, key) }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Writes a new certificate for localhost and its key, with `name` as the files' name.
    pub fn issue(&self, name: &str) {
        let params = CertificateParams::new(vec!["localhost".to_owned(), "127.0.0.1".to_owned()]).unwrap();
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        std::fs::write(self.path(&format!("{name}.key")), key.serialize_pem()).unwrap();
        std::fs::write(self.path(&format!("{name}.pem")), certificate.pem()).unwrap();
    }

    /// Returns the files of a server. If `verifies_clients` is set, clients need a certificate of this authority.
    pub fn server_tls(&self, verifies_clients: bool) -> ServerTls {
        self.issue("server");
        let client_ca = verifies_clients.then(|| self.path("ca.pem"));
        ServerTls { certificate: self.path("server.pem"), key: self.path("server.key"), client_ca }
    }

    /// Returns the files of a client. If `has_certificate` is set, it has a certificate.
    pub fn client_tls(&self, has_certificate: bool) -> ClientTls {
        self.issue("client");
        let client_file = |name: &str| has_certificate.then(|| self.path(name));
        ClientTls {
            ca: Some(self.path("ca.pem")),
            certificate: client_file("client.pem"),
            key: client_file("client.key"),
        }
    }

    /// Returns a TLS acceptor with the server's certificate.
    pub fn acceptor(&self) -> tokio_rustls::TlsAcceptor {
        std::sync::Arc::new(self.server_tls(false).load(&[]).unwrap()).into()
    }
}
