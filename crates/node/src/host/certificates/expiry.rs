//! The expiry of this node's certificates: who renews each, when operators are warned, and what they have to do.
//!
//! A certificate that the node renews itself is reported only once the renewal has failed.

use super::files::{CertificateFiles, classify_issuer, usage_name};
use crate::types::StatusLevel::{self, Critical, Warning};
use model::address::Host;
use model::duration::DAY_MS;
use model::topology::{CertificateIssuer, CertificateUse, Fingerprint, RootCertificate, Trust};
use rustls::pki_types::CertificateDer;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use transport::certificate::{CertificateInfo, authority_cluster, is_trusted_by, parse_roots};

/// The remaining validity below which the node warns of a certificate that an operator renews.
const WARN_MANUAL_MS: u64 = 60 * DAY_MS;
/// The warning threshold for an authority, which every client has to replace.
const WARN_AUTHORITY_MS: u64 = 180 * DAY_MS;
/// The warning threshold for a certificate that the node renews. The renewal has then been failing for a day.
const WARN_OVERDUE_MS: u64 = 14 * DAY_MS;
/// The warning threshold for a certificate that an ACME client renews; such clients renew at about this time. The
/// status reports the certificate only from [`WARN_OVERDUE_MS`] on.
const WARN_ACME_MS: u64 = 30 * DAY_MS;
const CRITICAL_MS: u64 = 3 * DAY_MS;
/// The lifetime up to which a certificate of another CA is assumed to be renewed by an ACME client.
const SHORT_LIFETIME_MS: u64 = 100 * DAY_MS;

const ADVICE_SIGN: &str = "holdfast cluster sign --ca-key ca.key";
const ADVICE_RENEW: &str = "holdfast certificates renew . (beside ca.key), and copy the new files to the nodes";
/// 2160 hours give clients 90 days to trust the new authority.
const ADVICE_REPLACE_AUTHORITY: &str = "holdfast cluster rotate-authority --drop-offline --api-after 2160, and give clients \
                                 the output of holdfast cluster authorities";

/// A finding of `holdfast status`: its level, its text and the next step.
pub(super) type CertificateFinding = (StatusLevel, String, String);

/// The party that has to renew a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Renewer {
    Node,
    AcmeClient,
    Operator,
    /// The operator renews it, and all clients have to trust the new one.
    OperatorAndClients,
}

/// The expiry of a certificate in use.
pub(super) struct CertificateExpiry {
    pub purpose: String,
    /// The file in the configuration.
    pub path: PathBuf,
    /// `None` if it cannot be read.
    pub expires_ms: Option<u64>,
    pub renewer: Renewer,
    /// The operator's next step.
    pub next_step: String,
}

/// Returns the expiries of the link's certificate, the API's, and the authority that expires first. `is_cross_signed`
/// refers to the API's issuer.
pub(super) fn node_expiries(files: &CertificateFiles, trust: &Trust, is_cross_signed: bool) -> [CertificateExpiry; 3] {
    let configured = files.configured_roots();
    let expiry_for = |usage| {
        let pem = files.read_certificate(usage).unwrap_or_default();
        let path = files.configured_paths(usage).0;
        let expiry = CertificateExpiry::external(usage_name(usage), path, &pem);
        let (renewer, next_step) = match classify_issuer(&pem, usage, &configured, trust) {
            CertificateIssuer::Foreign => return expiry,
            _ if trust.online.is_empty() => (Renewer::Operator, ADVICE_RENEW),
            CertificateIssuer::Offline if usage == CertificateUse::Api && !is_cross_signed => {
                (Renewer::Operator, ADVICE_SIGN)
            }
            _ => (Renewer::Node, "holdfast cluster certificates, and see the node's log"),
        };
        CertificateExpiry { renewer, next_step: next_step.into(), ..expiry }
    };
    let trusted = files.trusted_roots_pem(trust).unwrap_or_default();
    let path = &files.tls.authority;
    let first_to_expire =
        parse_roots(&trusted).into_iter().min_by_key(|root| transport::earliest_expiry_ms(root.certificate.as_bytes()));
    let mut authority = CertificateExpiry::external("authority", path, &trusted).with_restart_advice();
    if first_to_expire.is_some_and(|root| authority_cluster(&root.certificate).is_some()) {
        authority = CertificateExpiry {
            renewer: Renewer::OperatorAndClients,
            next_step: ADVICE_REPLACE_AUTHORITY.into(),
            ..authority
        };
    }
    [expiry_for(CertificateUse::Link), expiry_for(CertificateUse::Api), authority]
}

/// Returns the finding for an API certificate that does not match `host`, unless the node reissues it itself.
pub(super) fn hostname_finding(files: &CertificateFiles, trust: &Trust, host: &Host) -> Option<CertificateFinding> {
    let usage = CertificateUse::Api;
    let pem = files.read_certificate(CertificateUse::Api).ok()?;
    let next_step = match classify_issuer(&pem, usage, &files.configured_roots(), trust) {
        CertificateIssuer::Online(_) => return None,
        CertificateIssuer::Offline if trust.online.is_empty() => {
            format!("holdfast cluster adopt, and then {ADVICE_SIGN}")
        }
        CertificateIssuer::Offline => ADVICE_SIGN.into(),
        CertificateIssuer::Retired | CertificateIssuer::Foreign => "get one with this name from its CA".into(),
    };
    Some((Warning, format!("the api certificate does not name {host}, so clients refuse the node there"), next_step))
}

/// Returns the expiries of the pipeline's files, except those for which `is_renewed` holds.
pub(super) fn pipeline_expiries(
    topology: &pipeline::topology::Topology,
    is_renewed: impl Fn(&CertificateDer<'_>) -> bool,
) -> Vec<CertificateExpiry> {
    use pipeline::tls::CertificateRole;
    use rustls::pki_types::pem::PemObject as _;
    let expiry = |(purpose, role, path): (String, CertificateRole, &Path)| {
        let pem = std::fs::read_to_string(path).unwrap_or_default();
        // A bundle may contain authorities that expired long ago.
        let last_to_expire =
            || parse_roots(&pem).into_iter().map(|root| root.certificate).max_by_key(|pem| pem_expires_ms(pem));
        match role {
            CertificateRole::Listener
                if CertificateDer::from_pem_slice(pem.as_bytes()).is_ok_and(|certificate| is_renewed(&certificate)) =>
            {
                None
            }
            CertificateRole::Listener => Some(CertificateExpiry::external(&purpose, path, &pem)),
            CertificateRole::Client => Some(CertificateExpiry::external(&purpose, path, &pem).with_restart_advice()),
            CertificateRole::Authority => Some(
                CertificateExpiry::external(&purpose, path, &last_to_expire().unwrap_or_default())
                    .with_restart_advice(),
            ),
        }
    };
    pipeline::exposure::certificates(topology).into_iter().filter_map(expiry).collect()
}

fn pem_expires_ms(pem: &str) -> Option<u64> {
    transport::earliest_expiry_ms(pem.as_bytes())
}

impl CertificateExpiry {
    /// Returns the expiry of a file that the node does not renew.
    fn external(purpose: &str, path: &Path, pem: &str) -> Self {
        let is_short_lived = CertificateInfo::from_pem(pem)
            .is_some_and(|info| info.not_after_ms.saturating_sub(info.not_before_ms) <= SHORT_LIFETIME_MS);
        Self {
            purpose: purpose.into(),
            path: path.into(),
            expires_ms: pem_expires_ms(pem),
            renewer: if is_short_lived { Renewer::AcmeClient } else { Renewer::Operator },
            next_step: format!("get a new one from its CA, and replace {}", path.display()),
        }
    }

    fn with_restart_advice(self) -> Self {
        Self { next_step: format!("{}; then restart the node", self.next_step), ..self }
    }

    pub(super) fn warning(&self, now_ms: u64) -> Option<String> {
        let warn_before_ms = match self.renewer {
            Renewer::Node => WARN_OVERDUE_MS,
            Renewer::AcmeClient => WARN_ACME_MS,
            Renewer::Operator => WARN_MANUAL_MS,
            Renewer::OperatorAndClients => WARN_AUTHORITY_MS,
        };
        match self.expires_ms {
            None => Some("cannot be read".into()),
            Some(expires_ms) if expires_ms <= now_ms => Some("has expired".into()),
            Some(expires_ms) if expires_ms - now_ms < warn_before_ms => {
                Some(format!("expires in {} days", (expires_ms - now_ms) / DAY_MS))
            }
            Some(_) => None,
        }
    }

    pub(super) fn finding(&self, now_ms: u64) -> Option<CertificateFinding> {
        let remaining_ms = self.expires_ms.unwrap_or(0).saturating_sub(now_ms);
        let warning =
            self.warning(now_ms).filter(|_| self.renewer != Renewer::AcmeClient || remaining_ms < WARN_OVERDUE_MS)?;
        Some((level_for(remaining_ms), format!("the {} certificate {warning}", self.purpose), self.next_step.clone()))
    }
}

const fn level_for(remaining_ms: u64) -> StatusLevel {
    if remaining_ms < CRITICAL_MS { Critical } else { Warning }
}

/// The effect of a missing signature of the offline authority on clients that trust only that authority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OfflineTrustGap {
    /// The clients accept the node until this time.
    AcceptedUntil(u64),
    /// The clients refuse the node, because its last certificate from the offline authority was replaced. Holds the
    /// expiry of that certificate.
    RefusedSince(u64),
    /// The clients refuse the node, because it never had a certificate from the offline authority, or its address has
    /// changed.
    Refused,
}

impl OfflineTrustGap {
    /// `matches_host` says whether the API's certificate has the node's address.
    pub(super) fn detect(
        files: &CertificateFiles,
        trust: &Trust,
        signatures: &BTreeMap<Fingerprint, String>,
        matches_host: bool,
    ) -> Option<Self> {
        let usage = CertificateUse::Api;
        let configured = files.configured_roots();
        let is_cluster_root = |root: &&RootCertificate| authority_cluster(&root.certificate).is_some();
        let offline: String =
            trust.offline.iter().filter(is_cluster_root).map(|root| root.certificate.as_str()).collect();
        let newest = trust.online.last()?;
        let pem = files.read_certificate(usage).ok()?;
        let in_use = CertificateInfo::from_pem(&pem)?;
        let signer = classify_issuer(&pem, usage, &configured, trust);
        let keeps_offline_root = !offline.is_empty() && trust.rotation.is_none_or(|rotation| !rotation.drops_offline);
        if !keeps_offline_root || signer == CertificateIssuer::Foreign || signatures.contains_key(&newest.key) {
            return None;
        }
        let offline_signed = signatures.get(&in_use.key);
        if signer == CertificateIssuer::Offline {
            return match offline_signed {
                None => Some(Self::AcceptedUntil(in_use.not_after_ms)),
                Some(_) => (!matches_host).then_some(Self::Refused),
            };
        }
        if is_trusted_by(&pem, &offline) {
            return Some(Self::AcceptedUntil(trust.rotation.map_or(0, |rotation| rotation.api_from_ms)));
        }
        let configured_pem = crate::config::read_file(files.configured_paths(usage).0).ok();
        let earlier = configured_pem.iter().chain(offline_signed).filter(|pem| is_trusted_by(pem, &offline));
        Some(earlier.filter_map(|pem| pem_expires_ms(pem)).max().map_or(Self::Refused, Self::RefusedSince))
    }

    /// Returns an expired entry, which keeps the expiry alerts firing after the node has left the offline authority.
    pub(super) fn expiry(self, files: &CertificateFiles, now_ms: u64) -> Option<CertificateExpiry> {
        let Self::RefusedSince(expires_ms) = self else { return None };
        let path = files.configured_paths(CertificateUse::Api).0.into();
        let expires_ms = Some(expires_ms.min(now_ms));
        Some(CertificateExpiry {
            purpose: "offline api".into(),
            path,
            expires_ms,
            renewer: Renewer::Operator,
            next_step: ADVICE_SIGN.into(),
        })
    }

    pub(super) fn finding(self, now_ms: u64) -> CertificateFinding {
        let (level, when) = match self {
            Self::AcceptedUntil(until_ms) => {
                // The node leaves the offline authority on the last day.
                let remaining_ms = until_ms.saturating_sub(now_ms + DAY_MS);
                (level_for(remaining_ms), format!("will be refused in {} days", remaining_ms / DAY_MS))
            }
            Self::RefusedSince(_) => (Critical, "are refused".into()),
            Self::Refused => (Warning, "are refused".into()),
        };
        (level, format!("clients with only the ca.pem of `holdfast init` {when}"), ADVICE_SIGN.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::topology::AuthorityRotation;
    use replica::world::SystemEntropy;
    use transport::CertificateAuthority;

    const NOW_MS: u64 = 400 * DAY_MS;

    const fn day(number: u64) -> u64 {
        NOW_MS + number * DAY_MS
    }

    fn adopted_trust(offline: &CertificateAuthority, online: &CertificateAuthority) -> Trust {
        let offline = parse_roots(offline.certificate_pem());
        let online = parse_roots(online.certificate_pem());
        Trust { api_issuer: online[0].key, offline, online, ..Trust::default() }
    }

    #[test]
    fn only_manually_renewed_certificates_warn_two_months_before_expiry() {
        let folder = tempfile::tempdir().unwrap();
        let [offline, online] =
            [(); 2].map(|()| CertificateAuthority::create_offline("mesh", NOW_MS, &SystemEntropy).unwrap());
        let files = CertificateFiles::write_for_test(folder.path(), &offline, NOW_MS);
        let advice = |trust: &Trust, is_cross_signed, number| {
            node_expiries(&files, trust, is_cross_signed)
                .map(|expiry| expiry.finding(day(number)).map(|(.., next)| next))
        };
        let unadopted = Trust::default();
        let adopted = adopted_trust(&offline, &online);
        assert_eq!(advice(&unadopted, false, 305), [None, None, None]);
        assert_eq!(advice(&unadopted, false, 306), [Some(ADVICE_RENEW.into()), Some(ADVICE_RENEW.into()), None]);
        assert_eq!(advice(&adopted, false, 306), [None, Some(ADVICE_SIGN.into()), None]);
        assert_eq!(advice(&adopted, true, 330), [None, None, None]);
        assert_eq!(advice(&adopted, true, 3_471)[2].as_deref(), Some(ADVICE_REPLACE_AUTHORITY));

        let short_lived = online.reissue_short_lived(
            &files.read_certificate(CertificateUse::Api).unwrap(),
            &Host::Name("a".into()),
            NOW_MS,
            &SystemEntropy,
        );
        let short_lived = CertificateExpiry::external("api", folder.path(), &short_lived.unwrap());
        assert!(short_lived.finding(day(16)).is_none() && short_lived.finding(day(17)).is_some());
        assert_eq!(short_lived.warning(day(30)).as_deref(), Some("has expired"));
        assert_eq!(CertificateExpiry::external("api", folder.path(), "").warning(0).as_deref(), Some("cannot be read"));
    }

    #[test]
    fn renewed_api_certificate_without_cross_signature_is_reported() {
        let folder = tempfile::tempdir().unwrap();
        let usage = CertificateUse::Api;
        let offline = CertificateAuthority::create_offline("mesh", NOW_MS, &SystemEntropy).unwrap();
        let [online, next] =
            [(); 2].map(|()| CertificateAuthority::create_online("mesh", NOW_MS, &SystemEntropy).unwrap());
        let files = CertificateFiles::write_for_test(folder.path(), &offline, NOW_MS);
        let mut trust = adopted_trust(&offline, &online);
        let original = files.read_certificate(usage).unwrap();
        let host = Host::Name("a".into());
        let mut signatures = BTreeMap::new();
        assert_eq!(OfflineTrustGap::detect(&files, &Trust::default(), &signatures, true), None);
        assert_eq!(
            OfflineTrustGap::detect(&files, &trust, &signatures, true),
            Some(OfflineTrustGap::AcceptedUntil(day(365)))
        );

        let renewed = online.reissue_short_lived(&original, &host, day(364), &SystemEntropy).unwrap();
        files.store_renewed(usage, &renewed).unwrap();
        let gap = OfflineTrustGap::detect(&files, &trust, &signatures, true).unwrap();
        assert_eq!((gap, gap.finding(day(400)).0), (OfflineTrustGap::RefusedSince(day(365)), Critical));
        assert!(gap.expiry(&files, day(400)).unwrap().warning(day(400)).is_some());

        let cross = offline.cross_sign(online.certificate_pem(), day(364), &SystemEntropy).unwrap();
        files.store_renewed(usage, &(renewed + &cross)).unwrap();
        signatures.insert(trust.api_issuer, cross);
        assert_eq!(OfflineTrustGap::detect(&files, &trust, &signatures, true), None);

        trust.online.extend(parse_roots(next.certificate_pem()));
        for (drops_offline, expected) in [(false, Some(OfflineTrustGap::AcceptedUntil(day(371)))), (true, None)] {
            trust.rotation = Some(AuthorityRotation { api_from_ms: day(371), drops_offline });
            assert_eq!(OfflineTrustGap::detect(&files, &trust, &signatures, true), expected);
        }
    }
}
