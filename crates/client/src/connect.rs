//! Connections: addresses, authorities, and what the environment says about them.

use crate::error::Error;
use crate::names::CachingResolver;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The time limit of a connection. A node that takes longer is passed over.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Reads addresses: the nodes of each region.
pub(crate) fn parse_addresses(text: &str) -> Result<Vec<Vec<String>>, Error> {
    let regions =
        text.split_whitespace().map(|region| region.split(',').filter(|url| !url.is_empty()).map(parse_address));
    let mut regions: Vec<Vec<String>> = regions.map(Iterator::collect).collect::<Result<_, _>>()?;
    regions.retain(|region| !region.is_empty());
    if regions.is_empty() {
        Err(Error::Settings("no node address is given: pass at least one".into()))
    } else {
        Ok(regions)
    }
}

fn parse_address(text: &str) -> Result<String, Error> {
    let is_valid = reqwest::Url::parse(text).is_ok_and(|url| url.scheme() == "https" && url.has_host());
    let invalid =
        || Error::Settings(format!("{text}: HTTPS is required: use an address such as https://eu-1.example.com:8443"));
    if is_valid { Ok(text.trim_end_matches('/').to_owned()) } else { Err(invalid()) }
}

/// Creates an HTTP client that trusts the authorities in a file or those of the system, and those in `extra_pems`.
pub(crate) fn build_http_client(ca: Option<&Path>, extra_pems: &[String]) -> Result<reqwest::Client, Error> {
    let invalid = |error: String| Error::Settings(error);
    let mut roots = rustls::RootCertStore::empty();
    match ca {
        None => drop(roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs)),
        Some(path) => {
            let file_error = |error: &dyn std::fmt::Display| invalid(format!("{}: {error}", path.display()));
            for certificate in CertificateDer::pem_file_iter(path).map_err(|error| file_error(&error))? {
                roots.add(certificate.map_err(|error| file_error(&error))?).map_err(|error| file_error(&error))?;
            }
            if roots.is_empty() {
                return Err(file_error(&"it has no certificate"));
            }
        }
    }
    roots.add_parsable_certificates(
        extra_pems.iter().flat_map(|pem| CertificateDer::pem_slice_iter(pem.as_bytes())).flatten(),
    );
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let tls = rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let mut tls = tls.map_err(|error| invalid(error.to_string()))?.with_root_certificates(roots).with_no_client_auth();
    tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    let http = reqwest::Client::builder().tls_backend_preconfigured(tls).connect_timeout(CONNECT_TIMEOUT);
    let http =
        http.redirect(reqwest::redirect::Policy::none()).tcp_nodelay(true).dns_resolver(CachingResolver::system());
    http.build().map_err(|error| invalid(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_address_list_is_parsed_into_regions() {
        let parsed = parse_addresses(" https://a:1/,https://b  https://[::1]:7 ").unwrap();
        assert_eq!(parsed, [vec!["https://a:1", "https://b"], vec!["https://[::1]:7"]]);
        for invalid in ["", "eu-1:7401", "http://a", "https://a,b"] {
            assert!(parse_addresses(invalid).is_err(), "{invalid}");
        }
    }
}
