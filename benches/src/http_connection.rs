//! An HTTP connection of a client, with the same code for all products.
//!
//! There is no pool, no retry and no redirect: a request goes out on this connection or fails.

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use http::{HeaderMap, Request, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// The protocol of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// One request at a time.
    Http1,
    /// Several requests at a time. Clones share the connection.
    Http2,
}

/// An open connection.
pub enum HttpConnection {
    /// HTTP/1.1.
    Http1(http1::SendRequest<Full<Bytes>>),
    /// HTTP/2.
    Http2(http2::SendRequest<Full<Bytes>>),
}

/// A response with its complete body.
pub struct HttpResponse {
    pub status: StatusCode,
    pub body: Bytes,
    /// Headers and trailers.
    pub headers: HeaderMap,
}

impl HttpResponse {
    /// Returns the body, or an error if the request has failed.
    pub fn into_success_body(self) -> Result<Bytes> {
        ensure!(self.status.is_success(), "{} {}", self.status, String::from_utf8_lossy(&self.body));
        Ok(self.body)
    }
}

impl HttpConnection {
    /// Opens a connection, with TLS if a configuration is given.
    pub async fn open(address: SocketAddr, tls: Option<Arc<rustls::ClientConfig>>, protocol: Protocol) -> Result<Self> {
        let stream = TcpStream::connect(address).await.with_context(|| address.to_string())?;
        stream.set_nodelay(true)?;
        match tls {
            None => Self::handshake(stream, protocol).await,
            Some(tls) => {
                let name = ServerName::IpAddress(address.ip().into());
                let stream =
                    TlsConnector::from(tls).connect(name, stream).await.with_context(|| address.to_string())?;
                Self::handshake(stream, protocol).await
            }
        }
    }

    async fn handshake(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        protocol: Protocol,
    ) -> Result<Self> {
        let io = TokioIo::new(stream);
        // The connection's task ends when the last sender is dropped.
        match protocol {
            Protocol::Http1 => {
                let (sender, connection) = http1::handshake(io).await?;
                tokio::spawn(connection);
                Ok(Self::Http1(sender))
            }
            Protocol::Http2 => {
                let (sender, connection) = http2::handshake(TokioExecutor::new(), io).await?;
                tokio::spawn(connection);
                Ok(Self::Http2(sender))
            }
        }
    }

    /// Returns another handle for the same connection, if the protocol allows it.
    pub fn share(&self) -> Option<Self> {
        match self {
            Self::Http1(_) => None,
            Self::Http2(sender) => Some(Self::Http2(sender.clone())),
        }
    }

    /// Sends a request and waits for the whole response.
    pub async fn send(&mut self, request: Request<Full<Bytes>>) -> Result<HttpResponse> {
        let response = match self {
            Self::Http1(sender) => {
                sender.ready().await?;
                sender.send_request(request).await?
            }
            Self::Http2(sender) => {
                sender.ready().await?;
                sender.send_request(request).await?
            }
        };
        let (head, body) = response.into_parts();
        let collected = body.collect().await?;
        let mut headers = head.headers;
        if let Some(trailers) = collected.trailers() {
            headers.extend(trailers.clone());
        }
        Ok(HttpResponse { status: head.status, body: collected.to_bytes(), headers })
    }
}

/// Returns a TLS configuration that trusts only the cluster's certificate authority.
pub fn tls_client_config(authority_pem: &[u8], protocol: Protocol) -> Result<Arc<rustls::ClientConfig>> {
    let mut roots = rustls::RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(authority_pem) {
        roots.add(certificate.map_err(|error| anyhow::anyhow!("ca.pem: {error}"))?)?;
    }
    let mut tls = rustls::ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
    tls.alpn_protocols = vec![match protocol {
        Protocol::Http1 => b"http/1.1".to_vec(),
        Protocol::Http2 => b"h2".to_vec(),
    }];
    Ok(Arc::new(tls))
}

/// Creates a self-signed certificate for loopback, which all servers use. Returns the paths of the certificate and its
/// key, and the certificate as PEM.
pub fn write_self_signed_certificate(directory: &Path) -> Result<(PathBuf, PathBuf, String)> {
    let generated = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()])?;
    let certificate_path = directory.join("tls.pem");
    let key_path = directory.join("tls.key");
    let pem = generated.cert.pem();
    std::fs::write(&certificate_path, &pem)?;
    std::fs::write(&key_path, generated.signing_key.serialize_pem())?;
    Ok((certificate_path, key_path, pem))
}
