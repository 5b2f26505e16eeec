//! Finds the certificates and authorities in use. They come from the configuration, the data folder and the topology.

use crate::config::{self, Config, TlsConfig};
use model::topology::{CertificateIssuer, CertificateUse, RootCertificate, Trust};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use transport::certificate::{CertificateInfo, authority_cluster, is_issued_by, parse_roots};
use transport::{AdmissionPolicy, IssuedCertificate};

pub(super) const fn usage_name(usage: CertificateUse) -> &'static str {
    match usage {
        CertificateUse::Link => "link",
        CertificateUse::Api => "api",
    }
}

pub(super) struct CertificateFiles {
    pub tls: TlsConfig,
    /// The folder of renewed certificates.
    pub renewed_dir: PathBuf,
}

impl CertificateFiles {
    pub fn new(config: &Config) -> Self {
        Self { tls: config.tls.clone(), renewed_dir: config.data.join("certificates") }
    }

    /// Returns the certificate and the key in the configuration.
    pub fn configured_paths(&self, usage: CertificateUse) -> (&Path, &Path) {
        match usage {
            CertificateUse::Link => (&self.tls.certificate, &self.tls.key),
            CertificateUse::Api => (&self.tls.api_certificate, &self.tls.api_key),
        }
    }

    fn renewed_path(&self, usage: CertificateUse) -> PathBuf {
        self.renewed_dir.join(usage_name(usage)).with_extension("pem")
    }

    /// Returns the renewed certificate, unless the configured certificate is newer or has a different key.
    pub fn read_certificate(&self, usage: CertificateUse) -> anyhow::Result<String> {
        let configured = config::read_file(self.configured_paths(usage).0)?;
        let is_preferred = |renewed: &String| {
            let infos = CertificateInfo::from_pem(renewed).zip(CertificateInfo::from_pem(&configured));
            infos.is_some_and(|(renewed, configured)| {
                renewed.key == configured.key && renewed.not_before_ms >= configured.not_before_ms
            })
        };
        let renewed = std::fs::read_to_string(self.renewed_path(usage)).ok().filter(is_preferred);
        Ok(renewed.unwrap_or(configured))
    }

    pub fn read_with_key(&self, usage: CertificateUse) -> anyhow::Result<IssuedCertificate> {
        Ok(IssuedCertificate {
            certificate_pem: self.read_certificate(usage)?,
            key_pem: config::read_file(self.configured_paths(usage).1)?,
        })
    }

    /// Stores a renewed certificate atomically. If a crash loses it, it is issued again.
    pub fn store_renewed(&self, usage: CertificateUse, pem: &str) -> io::Result<()> {
        std::fs::create_dir_all(&self.renewed_dir)?;
        let mut file = tempfile::NamedTempFile::new_in(&self.renewed_dir)?;
        file.write_all(pem.as_bytes())?;
        file.as_file().sync_all()?;
        file.persist(self.renewed_path(usage))?;
        Ok(())
    }

    /// Returns the authorities in the configuration; none if they cannot be read.
    pub fn configured_roots(&self) -> Vec<RootCertificate> {
        parse_roots(&std::fs::read_to_string(&self.tls.authority).unwrap_or_default())
    }

    /// Returns all trusted authorities, as PEM.
    pub fn trusted_roots_pem(&self, trust: &Trust) -> anyhow::Result<String> {
        let configured = config::read_file(&self.tls.authority)?;
        Ok(if trust.online.is_empty() {
            configured
        } else {
            admission_policy(&parse_roots(&configured), trust).roots_pem()
        })
    }
}

pub(super) fn admission_policy(configured: &[RootCertificate], trust: &Trust) -> AdmissionPolicy {
    AdmissionPolicy {
        offline_roots_pem: trust.offline_roots(configured).iter().map(|root| root.certificate.as_str()).collect(),
        online_roots_pem: trust.online.iter().map(|root| root.certificate.as_str()).collect(),
        pinned_keys: trust.pinned_keys.clone(),
        revoked: trust.revoked.clone(),
        ..AdmissionPolicy::default()
    }
}

pub(super) fn classify_issuer(
    pem: &str,
    usage: CertificateUse,
    configured: &[RootCertificate],
    trust: &Trust,
) -> CertificateIssuer {
    let has_signed = |root: &RootCertificate| is_issued_by(pem, &root.certificate);
    let is_cluster_root = |root: &RootCertificate| authority_cluster(&root.certificate).is_some();
    if let Some(root) = trust.online.iter().find(|root| has_signed(root)) {
        CertificateIssuer::Online(root.key)
    } else if trust.offline_roots(configured).into_iter().any(|root| is_cluster_root(root) && has_signed(root)) {
        CertificateIssuer::Offline
    } else if trust
        .retired
        .iter()
        .any(|root| (usage == CertificateUse::Link || is_cluster_root(root)) && has_signed(root))
    {
        CertificateIssuer::Retired
    } else {
        CertificateIssuer::Foreign
    }
}

#[cfg(test)]
impl CertificateFiles {
    /// Writes a configuration with the certificates of one authority.
    pub fn write_for_test(folder: &Path, authority: &transport::CertificateAuthority, now_ms: u64) -> Self {
        let entropy = replica::world::SystemEntropy;
        let name = "spiffe://mesh/env/qa/region/1-eu/node/1-eu-1/zone/protected".parse().expect("a name");
        let link = authority.issue_node(&name, now_ms, &entropy).expect("issues");
        let api = authority.issue_api_server(&["eu-1.example"], &[], now_ms, &entropy).expect("issues");
        let file = |name: &str, text: &str| {
            std::fs::write(folder.join(name), text).expect("writes");
            folder.join(name)
        };
        let tls = TlsConfig {
            authority: file("ca.pem", authority.certificate_pem()),
            certificate: file("node.pem", &link.certificate_pem),
            key: file("node.key", &link.key_pem),
            api_certificate: file("api.pem", &api.certificate_pem),
            api_key: file("api.key", &api.key_pem),
        };
        Self { tls, renewed_dir: folder.join("renewed") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::address::Host;
    use model::duration::DAY_MS;
    use replica::world::SystemEntropy;
    use transport::CertificateAuthority;

    #[test]
    fn newer_configured_certificate_is_preferred_over_renewed_certificate() {
        let folder = tempfile::tempdir().unwrap();
        let now_ms = 400 * DAY_MS;
        let usage = CertificateUse::Api;
        let [offline, online] =
            [(); 2].map(|()| CertificateAuthority::create_offline("mesh", now_ms, &SystemEntropy).unwrap());
        let files = CertificateFiles::write_for_test(folder.path(), &offline, now_ms);
        let original = files.read_certificate(usage).unwrap();
        let host = Host::Name("moved.example".into());
        let renew_at = |at_ms| online.reissue_short_lived(&original, &host, at_ms, &SystemEntropy).unwrap();
        files.store_renewed(usage, &renew_at(now_ms - DAY_MS)).unwrap();
        assert_eq!(files.read_certificate(usage).unwrap(), original, "the configured one is later");
        let renewed = renew_at(now_ms + DAY_MS);
        files.store_renewed(usage, &renewed).unwrap();
        assert_eq!(files.read_certificate(usage).unwrap(), renewed);

        let configured = files.configured_roots();
        let trust = Trust { online: parse_roots(online.certificate_pem()), ..Trust::default() };
        assert_eq!(
            classify_issuer(&renewed, usage, &configured, &trust),
            CertificateIssuer::Online(trust.online[0].key)
        );
        assert_eq!(classify_issuer(&original, usage, &configured, &trust), CertificateIssuer::Offline);
        let retired = Trust { retired: configured.clone(), ..trust };
        assert_eq!(classify_issuer(&original, usage, &configured, &retired), CertificateIssuer::Retired);
        assert_eq!(files.trusted_roots_pem(&retired).unwrap(), online.certificate_pem());

        let files = CertificateFiles::write_for_test(folder.path(), &offline, now_ms);
        assert_ne!(files.read_certificate(usage).unwrap(), renewed, "the renewed one has another key");
    }
}
