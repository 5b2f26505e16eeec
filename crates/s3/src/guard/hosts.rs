//! Tells virtual-hosted requests (`BUCKET.DOMAIN/NAME`) from path-style ones (`DOMAIN/BUCKET/NAME`).

use crate::error::{Failure, Result};
use crate::options::Options;
use s3s::host::{S3Host, VirtualHost};
use s3s::{S3ErrorCode as Code, S3Result};

#[derive(Debug, PartialEq, Eq)]
pub enum Style {
    Path,
    Bucket(String),
    /// The host has this name, which is not configured.
    Unknown(String),
}

impl Options {
    pub(super) fn style(&self, host: &str) -> Style {
        let name = host.split(':').next().unwrap_or_default().trim_end_matches('.').to_ascii_lowercase();
        if self.domains.contains(&name) || name.starts_with('[') || name.parse::<std::net::Ipv4Addr>().is_ok() {
            return Style::Path;
        }
        let buckets = self.domains.iter().filter_map(|domain| name.strip_suffix(domain)?.strip_suffix('.'));
        match buckets.min_by_key(|bucket| bucket.len()) {
            // No bucket has a name as short as that in `s3.DOMAIN`.
            Some(bucket) if bucket != "s3" => Style::Bucket(bucket.into()),
            _ => Style::Unknown(name),
        }
    }

    /// Refuses a request to an unknown name if it may be meant for another bucket than the one in its path.
    pub(super) fn check_host(&self, host: &str, path: &str, is_bucket: impl Fn(&str) -> bool) -> Result<()> {
        let Style::Unknown(name) = self.style(host) else { return Ok(()) };
        let mut meant = name.match_indices('.').map(|(at, _)| &name[..at]);
        if self.has_all_domains || meant.any(|bucket| is_bucket(bucket) && path.split('/').nth(1) != Some(bucket)) {
            let message =
                format!("this node cannot tell whether {name} names a bucket: add the endpoint's name to s3.domains");
            return Err(Failure::new(Code::InvalidRequest, message));
        }
        Ok(())
    }
}

impl S3Host for Options {
    fn parse_host_header<'a>(&'a self, host: &'a str) -> S3Result<VirtualHost<'a>> {
        Ok(match self.style(host) {
            Style::Bucket(bucket) => VirtualHost::new(host).with_bucket(bucket),
            _ => VirtualHost::new(host),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_domain_counts_and_doubtful_names_are_refused() {
        let options = Options { domains: vec!["a.test".into(), "eu-1.a.test".into()], ..Options::default() };
        for host in ["a.test", "EU-1.a.test.:443", "[::1]:7403", "10.0.0.1"] {
            assert_eq!(options.style(host), Style::Path);
        }
        assert_eq!(options.style("my.calls.eu-1.a.test:1"), Style::Bucket("my.calls".into()));
        let passes = |options: &Options, host, path| options.check_host(host, path, |name| name == "calls").is_ok();
        assert!(passes(&options, "b.test", "/calls/x") && passes(&options, "calls.b.test", "/calls/x"));
        assert!(!passes(&options, "calls.b.test", "/") && !passes(&options, "calls.b.test", "/voicemail/x"));
        assert!(!passes(&Options { has_all_domains: true, ..options }, "b.test", "/calls/x"));
    }
}
