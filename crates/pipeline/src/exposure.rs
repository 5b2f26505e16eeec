//! Exposures: sources and sinks that reach beyond this machine without TLS or without authentication.
//!
//! A listener must authenticate its clients, and a sink must authenticate itself. Pure: no name is resolved.

use crate::resource::{Resource, SettingError};
use crate::sink::SinkConfig;
use crate::sink::webhook::WebhookConfig;
use crate::source::SourceConfig;
use crate::tls::{CertificateRole, ServerTls};
use crate::topology::Topology;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

const CLIENT_CA_EXAMPLE: &str = "tls = { certificate = \"…\", key = \"…\", client_ca = \"…\" }";
const CLIENT_CERTIFICATE_EXAMPLE: &str = "tls = { certificate = \"…\", key = \"…\" }";

/// Returns the exposures of a topology, each as its key and the remedy.
pub fn check_topology(topology: &Topology) -> Vec<String> {
    let sources = topology.sources.iter();
    let sources = sources.filter_map(|entry| Some(format!("sources.{}.{}", entry.name, check_source(&entry.config)?)));
    let sinks = topology.sinks.iter();
    let sinks = sinks.filter_map(|entry| Some(format!("sinks.{}.{}", entry.name, check_sink(entry.config.as_ref()?)?)));
    sources.chain(sinks).collect()
}

/// Returns the certificate files that a topology names, each with its configuration key and its role.
pub fn certificates(topology: &Topology) -> Vec<(String, CertificateRole, &Path)> {
    let mut files = Vec::new();
    for source in &topology.sources {
        let tls = match &source.config {
            SourceConfig::Syslog(syslog) => syslog.tls.as_ref(),
            SourceConfig::Otlp(otlp) => otlp.tls.as_ref(),
            SourceConfig::Http(http) => http.tls.as_ref(),
            SourceConfig::File(_) | SourceConfig::BadgeCsv(_) => None,
        };
        let (Some(tls), name) = (tls, &source.name) else { continue };
        files.push((format!("sources.{name}"), CertificateRole::Listener, tls.certificate.as_path()));
        files.extend(
            tls.client_ca
                .as_deref()
                .map(|path| (format!("sources.{name}.client_ca"), CertificateRole::Authority, path)),
        );
    }
    for sink in &topology.sinks {
        let tls = match &sink.config {
            Some(SinkConfig::Webhook(webhook)) => Some(&webhook.tls),
            Some(SinkConfig::Syslog(syslog)) => syslog.tls.as_ref(),
            Some(SinkConfig::Otlp(otlp)) => Some(&otlp.tls),
            Some(SinkConfig::Parquet(parquet)) => parquet.bucket.as_ref().map(|bucket| &bucket.tls),
            Some(SinkConfig::Smtp(_) | SinkConfig::Directory(_)) | None => None,
        };
        let (Some(tls), name) = (tls, &sink.name) else { continue };
        files.extend(tls.certificate.as_deref().map(|path| (format!("sinks.{name}"), CertificateRole::Client, path)));
        files.extend(tls.ca.as_deref().map(|path| (format!("sinks.{name}.ca"), CertificateRole::Authority, path)));
    }
    files
}

/// Returns the setting that exposes a source, if one does.
pub fn check_source(config: &SourceConfig) -> Option<SettingError> {
    let verifies_clients = |tls: &Option<ServerTls>| tls.as_ref().is_some_and(|tls| tls.client_ca.is_some());
    let (is_protected, remedy) = match config {
        SourceConfig::Syslog(syslog) => {
            (verifies_clients(&syslog.tls), format!("mode = \"tls\" and {CLIENT_CA_EXAMPLE}"))
        }
        SourceConfig::Otlp(otlp) => (verifies_clients(&otlp.tls), CLIENT_CA_EXAMPLE.to_owned()),
        SourceConfig::Http(http) => (
            verifies_clients(&http.tls) || (http.tls.is_some() && http.token.is_some()),
            format!("{CLIENT_CA_EXAMPLE} (or `token` in place of `client_ca`)"),
        ),
        SourceConfig::File(_) | SourceConfig::BadgeCsv(_) => return None,
    };
    let public_address = |resource: Resource| match resource {
        Resource::Tcp(address) | Resource::Udp(address) => (!is_local(address)).then_some(address),
        Resource::Folder(_) => None,
    };
    let address = config.resources().into_iter().find_map(public_address).filter(|_| !is_protected)?;
    Some(SettingError::new(
        "tls",
        format!("anybody can send events to {address}: write {remedy}, or listen on 127.0.0.1"),
    ))
}

/// Returns the setting that exposes a sink, if one does.
pub fn check_sink(config: &SinkConfig) -> Option<SettingError> {
    match config {
        SinkConfig::Syslog(syslog) if !is_local_host(&syslog.host) => {
            let missing = match &syslog.tls {
                None => "TLS",
                Some(tls) if tls.certificate.is_none() => "a client certificate",
                Some(_) => return None,
            };
            let advice = format!("lines go to {} without {missing}: write {CLIENT_CERTIFICATE_EXAMPLE}", syslog.host);
            Some(SettingError::new("tls", advice))
        }
        // The other types refuse plain text to other machines in any mode.
        SinkConfig::Smtp(smtp) if !is_local_host(&smtp.host) && smtp.username.is_none() => {
            let advice = format!("mail goes to {} without a login: name `username` and `password`", smtp.host);
            Some(SettingError::new("username", advice))
        }
        SinkConfig::Otlp(otlp) if !is_local_url(&otlp.url) => {
            let advice =
                format!("records are sent without credentials: name a file, or write {CLIENT_CERTIFICATE_EXAMPLE}");
            let is_anonymous = otlp.authorization.is_none() && otlp.tls.certificate.is_none();
            is_anonymous.then(|| SettingError::new("authorization", advice))
        }
        SinkConfig::Syslog(_) | SinkConfig::Smtp(_) | SinkConfig::Otlp(_) => None,
        SinkConfig::Webhook(webhook) => check_webhook(webhook),
        // Requests to buckets are always signed.
        SinkConfig::Parquet(_) | SinkConfig::Directory(_) => None,
    }
}

fn check_webhook(webhook: &WebhookConfig) -> Option<SettingError> {
    // A proxy resolves the address, so that even `localhost` may be another machine.
    let is_local_target = webhook.proxy.is_none() && is_local_url(&webhook.url);
    if !is_local_target && !webhook.has_credentials() {
        let advice = "requests are sent without credentials: name `secret`, or keep a secret address in `url_file`";
        return Some(SettingError::new("url", advice));
    }
    let proxy = webhook.proxy.as_deref().filter(|_| webhook.proxy_login.is_some())?;
    let is_protected = is_local_url(proxy) || reqwest::Url::parse(proxy).is_ok_and(|url| url.scheme() == "https");
    (!is_protected).then(|| SettingError::new("proxy", "the proxy's login is sent in the clear: write https"))
}

/// Returns whether only this machine can reach an address.
pub fn is_local(address: SocketAddr) -> bool {
    address.ip().to_canonical().is_loopback()
}

/// Returns whether a URL names this machine.
pub fn is_local_url(url: &str) -> bool {
    reqwest::Url::parse(url).is_ok_and(|url| url.host_str().is_some_and(is_local_host))
}

fn is_local_host(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host.eq_ignore_ascii_case("localhost") || address.is_ok_and(|address| address.to_canonical().is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn public_listener_requires_tls_and_client_authentication() {
        let is_exposed = |kind: &str, settings: &str| {
            let config: SourceConfig = toml::from_str(&format!("type = '{kind}'\n{settings}")).unwrap();
            check_source(&config).is_some()
        };
        let tls = "tls = { certificate = 'c', key = 'k' }";
        let mutual = "tls = { certificate = 'c', key = 'k', client_ca = 'a' }";
        assert!(is_exposed("syslog", "mode = 'udp'\naddress = '0.0.0.0:514'"));
        assert!(is_exposed("syslog", &format!("mode = 'tls'\naddress = '[::]:6514'\n{tls}")));
        assert!(!is_exposed("syslog", &format!("mode = 'tls'\naddress = '[::]:6514'\n{mutual}")));
        assert!(!is_exposed("syslog", "mode = 'tcp'\naddress = '[::1]:514'"));
        assert!(is_exposed("otlp", "grpc = '127.0.0.1:4317'\nhttp = '192.0.2.1:4318'"));
        assert!(!is_exposed("otlp", &format!("http = '192.0.2.1:4318'\n{mutual}")));
        assert!(is_exposed("http", &format!("address = '192.0.2.1:8088'\n{tls}")));
        assert!(!is_exposed("http", &format!("address = '192.0.2.1:8088'\ntoken = 't'\n{tls}")));
    }

    #[test]
    fn remote_sink_requires_tls_and_credentials() {
        let exposed_key = |kind: &str, settings: &str| {
            let config: SinkConfig = toml::from_str(&format!("type = '{kind}'\n{settings}")).unwrap();
            check_sink(&config).map(|error| error.field)
        };
        let syslog = "host = 'logs.example'\nport = 6514";
        let smtp = "host = 'mail.example'\nport = 465\nfrom = 'a@b.c'";
        assert_eq!(exposed_key("syslog", syslog), Some("tls"));
        assert_eq!(exposed_key("syslog", &format!("{syslog}\ntls = {{ ca = 'a' }}")), Some("tls"));
        assert_eq!(exposed_key("syslog", &format!("{syslog}\ntls = {{ certificate = 'c', key = 'k' }}")), None);
        assert_eq!(exposed_key("syslog", "host = 'localhost'\nport = 601"), None);
        assert_eq!(exposed_key("smtp", smtp), Some("username"));
        assert_eq!(exposed_key("smtp", &format!("{smtp}\nusername = 'u'\npassword = 'p'")), None);
        assert_eq!(exposed_key("otlp", "url = 'https://127.0.0.1.example/v1/logs'"), Some("authorization"));
        assert_eq!(exposed_key("otlp", "url = 'https://collector.example/v1/logs'\nauthorization = 't'"), None);
        assert_eq!(exposed_key("otlp", "url = 'http://[::1]:4318/v1/logs'"), None);
        assert_eq!(exposed_key("smtp", &format!("{smtp}\nusername = 'u'\ntoken = 't'")), None);
        let proxy = "proxy = 'http://proxy.example:3128'";
        assert_eq!(exposed_key("webhook", "url = 'https://soc.example'\nsecret = 's'"), None);
        assert_eq!(exposed_key("webhook", "format = 'slack'\nurl = 'https://chat.example/T/B/X'"), Some("url"));
        assert_eq!(
            exposed_key("webhook", &format!("format = 'slack'\nurl = 'https://localhost'\n{proxy}")),
            Some("url")
        );
        assert_eq!(exposed_key("webhook", &format!("format = 'slack'\nurl_file = 'u'\n{proxy}")), None);
        assert_eq!(exposed_key("webhook", &format!("url_file = 'u'\n{proxy}\nproxy_login = 'l'")), Some("proxy"));
    }
}
