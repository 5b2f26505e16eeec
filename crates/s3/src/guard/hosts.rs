//! Distinguishes virtual-hosted requests (`BUCKET.DOMAIN/NAME`) from path-style ones (`DOMAIN/BUCKET/NAME`).

use crate::error::{EndpointError, Result};
use crate::options::S3Options;
use http::Uri;
use s3s::S3ErrorCode as Code;

/// The parameters of ListBuckets, besides those that begin with `x-`.
const LIST_BUCKETS_PARAMETERS: [&str; 4] = ["prefix", "continuation-token", "max-buckets", "bucket-region"];

#[derive(Debug, PartialEq, Eq)]
pub enum AddressingStyle {
    Path,
    VirtualHosted(String),
    /// The host has this name, which is not configured.
    Unknown(String),
}

impl S3Options {
    pub(super) fn addressing_style(&self, host: &str) -> AddressingStyle {
        let name = host.split(':').next().unwrap_or_default().trim_end_matches('.').to_ascii_lowercase();
        if self.domains.contains(&name) || name.starts_with('[') || name.parse::<std::net::Ipv4Addr>().is_ok() {
            return AddressingStyle::Path;
        }
        let buckets = self.domains.iter().filter_map(|domain| name.strip_suffix(domain)?.strip_suffix('.'));
        match buckets.min_by_key(|bucket| bucket.len()) {
            // No bucket has a name as short as that in `s3.DOMAIN`.
            Some(bucket) if bucket != "s3" => AddressingStyle::VirtualHosted(bucket.into()),
            _ => AddressingStyle::Unknown(name),
        }
    }

    /// Refuses a request to an unknown name that begins with a bucket, if it makes no sense as a path-style one.
    pub(super) fn check_host(&self, style: AddressingStyle, uri: &Uri, is_bucket: impl Fn(&str) -> bool) -> Result<()> {
        let AddressingStyle::Unknown(name) = style else { return Ok(()) };
        let may_be_bucket = name.match_indices('.').any(|(offset, _)| is_bucket(&name[..offset]));
        if self.has_all_domains || may_be_bucket && !is_path_style(uri, is_bucket) {
            let message =
                format!("this node cannot tell whether {name} names a bucket: add the endpoint's name to s3.domains");
            return Err(EndpointError::new(Code::InvalidRequest, message));
        }
        Ok(())
    }
}

fn is_path_style(uri: &Uri, is_bucket: impl Fn(&str) -> bool) -> bool {
    let path = uri.path().trim_start_matches('/');
    match path.split_once('/').unwrap_or((path, "")) {
        // A client that lists a bucket would mistake the list of buckets for an empty bucket.
        ("", _) => form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()).all(|(name, _)| {
            name.starts_with("x-") || name.starts_with("X-") || LIST_BUCKETS_PARAMETERS.contains(&&*name)
        }),
        (bucket, name) => name.is_empty() || is_bucket(bucket),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn s3_host_parsing_prefers_longest_domain_and_rejects_ambiguity() {
        let options = S3Options { domains: vec!["a.test".into(), "eu-1.a.test".into()], ..S3Options::default() };
        for host in ["a.test", "EU-1.a.test.:443", "[::1]:7403", "10.0.0.1"] {
            assert_eq!(options.addressing_style(host), AddressingStyle::Path);
        }
        assert_eq!(
            options.addressing_style("my.calls.eu-1.a.test:1"),
            AddressingStyle::VirtualHosted("my.calls".into())
        );
        let passes = |options: &S3Options, host, path| {
            let is_bucket = |name: &str| ["calls", "voicemail"].contains(&name);
            options.check_host(options.addressing_style(host), &Uri::from_static(path), is_bucket).is_ok()
        };
        for path in ["/", "/?x-id=ListBuckets&max-buckets=9", "/calls/x", "/voicemail/x", "/new", "/new/"] {
            assert!(passes(&options, "calls.b.test", path), "{path}");
        }
        for path in ["/?list-type=2", "/?delete", "/2027/x.wav"] {
            assert!(!passes(&options, "calls.b.test", path) && passes(&options, "b.test", path), "{path}");
        }
        assert!(!passes(&S3Options { has_all_domains: true, ..options }, "b.test", "/calls/x"));
    }
}
