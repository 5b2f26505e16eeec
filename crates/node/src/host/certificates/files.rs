//! Finds the certificates and authorities in use: those of the configuration, of the data folder, and of the topology.

use crate::config::{self, Config, Tls};
use model::topology::{CertificateIssuer, CertificateUse, RootCertificate, Trust};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use transport::certificate::{CertificateInfo, authority_cluster, is_issued_by, parse_roots};
use transport::{AdmissionPolicy, IssuedCertificate};

pub(super) const fn name(of: CertificateUse) -> &'static str {
    match of {
        CertificateUse::Link => "link",
        CertificateUse::Api => "api",
    }
}

pub(super) struct Files {
    pub tls: Tls,
    /// The folder of renewed certificates.
    pub folder: PathBuf,
}

impl Files {
    pub fn of(config: &Config) -> Self {
        Self { tls: config.tls.clone(), folder: config.data.join("certificates") }
    }

    /// Returns the certificate and the key in the configuration.
    pub fn configured(&self, of: CertificateUse) -> (&Path, &Path) {
        match of {
            CertificateUse::Link => (&self.tls.certificate, &self.tls.key),
            CertificateUse::Api => (&self.tls.api_certificate, &self.tls.api_key),
        }
    }

    fn renewed(&self, of: CertificateUse) -> PathBuf {
        self.folder.join(name(of)).with_extension("pem")
    }

    /// Returns the certificate to use: the renewed one, unless the configured one is later or has another key.
    pub fn certificate(&self, of: CertificateUse) -> anyhow::Result<String> {
        let configured = config::read(self.configured(of).0)?;
        let is_preferred = |renewed: &String| {
            let both = CertificateInfo::from_pem(renewed).zip(CertificateInfo::from_pem(&configured));
            both.is_some_and(|(renewed, own)| renewed.key == own.key && renewed.not_before_ms >= own.not_before_ms)
        };
        let renewed = std::fs::read_to_string(self.renewed(of)).ok().filter(is_preferred);
        Ok(renewed.unwrap_or(configured))
    }

    pub fn read(&self, of: CertificateUse) -> anyhow::Result<IssuedCertificate> {
        Ok(IssuedCertificate { certificate_pem: self.certificate(of)?, key_pem: config::read(self.configured(of).1)? })
    }

    /// Stores a renewed certificate atomically. If a crash loses it, it is issued again.
    pub fn keep(&self, of: CertificateUse, pem: &str) -> io::Result<()> {
        std::fs::create_dir_all(&self.folder)?;
        let mut file = tempfile::NamedTempFile::new_in(&self.folder)?;
        file.write_all(pem.as_bytes())?;
        file.as_file().sync_all()?;
        file.persist(self.renewed(of))?;
        Ok(())
    }

    /// Returns the authorities in the configuration; none if they cannot be read.
    pub fn configured_roots(&self) -> Vec<RootCertificate> {
        parse_roots(&std::fs::read_to_string(&self.tls.authority).unwrap_or_default())
    }

    /// Returns all trusted authorities, as PEM.
    pub fn trusted(&self, trust: &Trust) -> anyhow::Result<String> {
        let configured = config::read(&self.tls.authority)?;
        Ok(if trust.online.is_empty() { configured } else { admission(&parse_roots(&configured), trust).roots_pem() })
    }
}

pub(super) fn admission(configured: &[RootCertificate], trust: &Trust) -> AdmissionPolicy {
    AdmissionPolicy {
        offline_roots_pem: trust.offline_roots(configured).iter().map(|root| root.certificate.as_str()).collect(),
        online_roots_pem: trust.online.iter().map(|root| root.certificate.as_str()).collect(),
        pinned_keys: trust.pinned_keys.clone(),
        revoked: trust.revoked.clone(),
        ..AdmissionPolicy::default()
    }
}

pub(super) fn signed_by(
    pem: &str,
    of: CertificateUse,
    configured: &[RootCertificate],
    trust: &Trust,
) -> CertificateIssuer {
    let has_signed = |root: &RootCertificate| is_issued_by(pem, &root.certificate);
    let is_ours = |root: &RootCertificate| authority_cluster(&root.certificate).is_some();
    if let Some(root) = trust.online.iter().find(|root| has_signed(root)) {
        CertificateIssuer::Online(root.key)
    } else if trust.offline_roots(configured).into_iter().any(|root| is_ours(root) && has_signed(root)) {
        CertificateIssuer::Offline
    } else if trust.retired.iter().any(|root| (of == CertificateUse::Link || is_ours(root)) && has_signed(root)) {
        CertificateIssuer::Retired
    } else {
        CertificateIssuer::Foreign
    }
}

#[cfg(test)]
impl Files {
    /// Writes a configuration with the certificates of one authority.
    pub fn written(folder: &Path, authority: &transport::CertificateAuthority, now_ms: u64) -> Self {
        let entropy = replica::world::SystemEntropy;
        let name = "spiffe://mesh/env/qa/region/1-eu/node/1-eu-1/zone/protected".parse().expect("a name");
        let link = authority.issue_node(&name, now_ms, &entropy).expect("issues");
        let api = authority.issue_api_server(&["eu-1.example"], &[], now_ms, &entropy).expect("issues");
        let file = |name: &str, text: &str| {
            std::fs::write(folder.join(name), text).expect("writes");
            folder.join(name)
        };
        let tls = Tls {
            authority: file("ca.pem", authority.certificate_pem()),
            certificate: file("node.pem", &link.certificate_pem),
            key: file("node.key", &link.key_pem),
            api_certificate: file("api.pem", &api.certificate_pem),
            api_key: file("api.key", &api.key_pem),
        };
        Self { tls, folder: folder.join("renewed") }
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
    fn a_renewed_certificate_is_used_until_the_operator_brings_another() {
        let folder = tempfile::tempdir().unwrap();
        let now_ms = 400 * DAY_MS;
        let of = CertificateUse::Api;
        let [offline, online] =
            [(); 2].map(|()| CertificateAuthority::create_offline("mesh", now_ms, &SystemEntropy).unwrap());
        let files = Files::written(folder.path(), &offline, now_ms);
        let first = files.certificate(of).unwrap();
        let host = Host::Name("moved.example".into());
        let extended = |at_ms| online.reissue_short_lived(&first, &host, at_ms, &SystemEntropy).unwrap();
        files.keep(of, &extended(now_ms - DAY_MS)).unwrap();
        assert_eq!(files.certificate(of).unwrap(), first, "the configured one is later");
        let renewed = extended(now_ms + DAY_MS);
        files.keep(of, &renewed).unwrap();
        assert_eq!(files.certificate(of).unwrap(), renewed);

        let configured = files.configured_roots();
        let trust = Trust { online: parse_roots(online.certificate_pem()), ..Trust::default() };
        assert_eq!(signed_by(&renewed, of, &configured, &trust), CertificateIssuer::Online(trust.online[0].key));
        assert_eq!(signed_by(&first, of, &configured, &trust), CertificateIssuer::Offline);
        let dropped = Trust { retired: configured.clone(), ..trust };
        assert_eq!(signed_by(&first, of, &configured, &dropped), CertificateIssuer::Retired);
        assert_eq!(files.trusted(&dropped).unwrap(), online.certificate_pem());

        let files = Files::written(folder.path(), &offline, now_ms);
        assert_ne!(files.certificate(of).unwrap(), renewed, "the renewed one has another key");
    }
}
