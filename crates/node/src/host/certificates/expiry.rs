//! The expiry of this node's certificates: who renews each, when operators are warned, and what they have to do.
//!
//! A certificate that the node renews itself is reported only once the renewal has failed.

use super::files::{Files, name, signed_by};
use crate::types::StatusLevel::{self, Critical, Warning};
use model::address::Host;
use model::duration::DAY_MS;
use model::topology::{CertificateIssuer, CertificateUse, Fingerprint, RootCertificate, Trust};
use rustls::pki_types::CertificateDer;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use transport::certificate::{CertificateInfo, authority_cluster, is_trusted_by, parse_roots};

/// The remaining validity below which the node warns of a certificate that an operator renews.
const BY_HAND_MS: u64 = 60 * DAY_MS;
/// The same for an authority, which every client has to replace.
const AUTHORITY_MS: u64 = 180 * DAY_MS;
/// The same for a certificate that the node renews. The renewal has then been failing for a day.
const OVERDUE_MS: u64 = 14 * DAY_MS;
/// The same for one that an ACME client renews, which it does at this time. The status waits for [`OVERDUE_MS`].
const BY_PROGRAM_MS: u64 = 30 * DAY_MS;
const CRITICAL_MS: u64 = 3 * DAY_MS;
/// The lifetime up to which a certificate of another CA is assumed to be renewed by an ACME client.
const SHORT_LIFE_MS: u64 = 100 * DAY_MS;

const SIGN: &str = "holdfast cluster sign --ca-key ca.key";
const RENEW: &str = "holdfast certificates renew . (beside ca.key), and copy the new files to the nodes";
/// 2160 hours give clients 90 days to trust the new authority.
const REPLACE_AUTHORITY: &str = "holdfast cluster rotate-authority --drop-offline --api-after 2160, and give clients \
                                 the output of holdfast cluster authorities";

/// A finding of `holdfast status`: its level, its text and the next step.
pub(super) type Concern = (StatusLevel, String, String);

/// The party that has to renew a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Renewer {
    Node,
    Program,
    Operator,
    /// The operator renews it, and all clients have to trust the new one.
    Everybody,
}

/// The expiry of a certificate in use.
pub(super) struct Expiry {
    pub purpose: String,
    /// The file in the configuration.
    pub path: PathBuf,
    /// `None` if it cannot be read.
    pub expires_ms: Option<u64>,
    pub renewer: Renewer,
    /// The operator's next step.
    pub next: String,
}

/// Returns the expiries of the link's certificate, the API's, and the authority that expires first. `is_cross_signed`
/// refers to the API's issuer.
pub(super) fn expiries(files: &Files, trust: &Trust, is_cross_signed: bool) -> [Expiry; 3] {
    let configured = files.configured_roots();
    let own = |of| {
        let pem = files.certificate(of).unwrap_or_default();
        let path = files.configured(of).0;
        let expiry = Expiry::of_other(name(of), path, &pem);
        let (renewer, next) = match signed_by(&pem, of, &configured, trust) {
            CertificateIssuer::Foreign => return expiry,
            _ if trust.online.is_empty() => (Renewer::Operator, RENEW),
            CertificateIssuer::Offline if of == CertificateUse::Api && !is_cross_signed => (Renewer::Operator, SIGN),
            _ => (Renewer::Node, "holdfast cluster certificates, and see the node's log"),
        };
        Expiry { renewer, next: next.into(), ..expiry }
    };
    let trusted = files.trusted(trust).unwrap_or_default();
    let path = &files.tls.authority;
    let first =
        parse_roots(&trusted).into_iter().min_by_key(|root| transport::earliest_expiry_ms(root.certificate.as_bytes()));
    let mut authority = Expiry::of_other("authority", path, &trusted).needing_restart();
    if first.is_some_and(|root| authority_cluster(&root.certificate).is_some()) {
        authority = Expiry { renewer: Renewer::Everybody, next: REPLACE_AUTHORITY.into(), ..authority };
    }
    [own(CertificateUse::Link), own(CertificateUse::Api), authority]
}

/// Returns the finding for an API certificate that does not match `host`, unless the node reissues it itself.
pub(super) fn unnamed(files: &Files, trust: &Trust, host: &Host) -> Option<Concern> {
    let of = CertificateUse::Api;
    let pem = files.certificate(CertificateUse::Api).ok()?;
    let next = match signed_by(&pem, of, &files.configured_roots(), trust) {
        CertificateIssuer::Online(_) => return None,
        CertificateIssuer::Offline if trust.online.is_empty() => format!("holdfast cluster adopt, and then {SIGN}"),
        CertificateIssuer::Offline => SIGN.into(),
        CertificateIssuer::Retired | CertificateIssuer::Foreign => "get one with this name from its CA".into(),
    };
    Some((Warning, format!("the api certificate does not name {host}, so clients refuse the node there"), next))
}

/// Returns the expiries of the pipeline's files, except those for which `is_renewed` holds.
pub(super) fn of_pipeline(
    topology: &pipeline::topology::Topology,
    is_renewed: impl Fn(&CertificateDer<'_>) -> bool,
) -> Vec<Expiry> {
    use pipeline::tls::CertificateRole;
    use rustls::pki_types::pem::PemObject as _;
    let expiry = |(purpose, role, path): (String, CertificateRole, &Path)| {
        let pem = std::fs::read_to_string(path).unwrap_or_default();
        // A bundle may contain authorities that expired long ago.
        let last = || parse_roots(&pem).into_iter().map(|root| root.certificate).max_by_key(|one| ends_ms(one));
        match role {
            CertificateRole::Listener
                if CertificateDer::from_pem_slice(pem.as_bytes()).is_ok_and(|own| is_renewed(&own)) =>
            {
                None
            }
            CertificateRole::Listener => Some(Expiry::of_other(&purpose, path, &pem)),
            CertificateRole::Client => Some(Expiry::of_other(&purpose, path, &pem).needing_restart()),
            CertificateRole::Authority => {
                Some(Expiry::of_other(&purpose, path, &last().unwrap_or_default()).needing_restart())
            }
        }
    };
    pipeline::exposure::certificates(topology).into_iter().filter_map(expiry).collect()
}

fn ends_ms(pem: &str) -> Option<u64> {
    transport::earliest_expiry_ms(pem.as_bytes())
}

impl Expiry {
    /// Returns the expiry of a file that the node does not renew.
    fn of_other(purpose: &str, path: &Path, pem: &str) -> Self {
        let is_short = CertificateInfo::from_pem(pem)
            .is_some_and(|one| one.not_after_ms.saturating_sub(one.not_before_ms) <= SHORT_LIFE_MS);
        Self {
            purpose: purpose.into(),
            path: path.into(),
            expires_ms: ends_ms(pem),
            renewer: if is_short { Renewer::Program } else { Renewer::Operator },
            next: format!("get a new one from its CA, and replace {}", path.display()),
        }
    }

    fn needing_restart(self) -> Self {
        Self { next: format!("{}; then restart the node", self.next), ..self }
    }

    pub(super) fn warning(&self, now_ms: u64) -> Option<String> {
        let warn_before_ms = match self.renewer {
            Renewer::Node => OVERDUE_MS,
            Renewer::Program => BY_PROGRAM_MS,
            Renewer::Operator => BY_HAND_MS,
            Renewer::Everybody => AUTHORITY_MS,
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

    pub(super) fn concern(&self, now_ms: u64) -> Option<Concern> {
        let left_ms = self.expires_ms.unwrap_or(0).saturating_sub(now_ms);
        let why = self.warning(now_ms).filter(|_| self.renewer != Renewer::Program || left_ms < OVERDUE_MS)?;
        Some((level(left_ms), format!("the {} certificate {why}", self.purpose), self.next.clone()))
    }
}

const fn level(left_ms: u64) -> StatusLevel {
    if left_ms < CRITICAL_MS { Critical } else { Warning }
}

/// The effect of a missing signature of the offline authority on clients that trust only that authority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unsigned {
    /// They accept the node until this time.
    Until(u64),
    /// They refuse the node since its last certificate of the offline authority, with this expiry, was replaced.
    Since(u64),
    /// They refuse a node that never had such a certificate, or has another address now.
    Refused,
}

impl Unsigned {
    /// `is_named` says whether the API's certificate has the node's address.
    pub(super) fn find(
        files: &Files,
        trust: &Trust,
        signatures: &BTreeMap<Fingerprint, String>,
        is_named: bool,
    ) -> Option<Self> {
        let of = CertificateUse::Api;
        let configured = files.configured_roots();
        let is_ours = |root: &&RootCertificate| authority_cluster(&root.certificate).is_some();
        let offline: String = trust.offline.iter().filter(is_ours).map(|root| root.certificate.as_str()).collect();
        let newest = trust.online.last()?;
        let pem = files.certificate(of).ok()?;
        let own = CertificateInfo::from_pem(&pem)?;
        let signer = signed_by(&pem, of, &configured, trust);
        let is_wanted = !offline.is_empty() && trust.rotation.is_none_or(|rotation| !rotation.drops_offline);
        if !is_wanted || signer == CertificateIssuer::Foreign || signatures.contains_key(&newest.key) {
            return None;
        }
        let signed = signatures.get(&own.key);
        if signer == CertificateIssuer::Offline {
            return match signed {
                None => Some(Self::Until(own.not_after_ms)),
                Some(_) => (!is_named).then_some(Self::Refused),
            };
        }
        if is_trusted_by(&pem, &offline) {
            return Some(Self::Until(trust.rotation.map_or(0, |rotation| rotation.api_from_ms)));
        }
        let first = crate::config::read(files.configured(of).0).ok();
        let earlier = first.iter().chain(signed).filter(|one| is_trusted_by(one, &offline));
        Some(earlier.filter_map(|one| ends_ms(one)).max().map_or(Self::Refused, Self::Since))
    }

    /// Returns an expired entry, which keeps the expiry alerts firing after the node has left the offline authority.
    pub(super) fn expiry(self, files: &Files, now_ms: u64) -> Option<Expiry> {
        let Self::Since(expires_ms) = self else { return None };
        let path = files.configured(CertificateUse::Api).0.into();
        let expires_ms = Some(expires_ms.min(now_ms));
        Some(Expiry { purpose: "offline api".into(), path, expires_ms, renewer: Renewer::Operator, next: SIGN.into() })
    }

    pub(super) fn concern(self, now_ms: u64) -> Concern {
        let (level, when) = match self {
            Self::Until(until_ms) => {
                // The node leaves the offline authority on the last day.
                let left_ms = until_ms.saturating_sub(now_ms + DAY_MS);
                (level(left_ms), format!("will be refused in {} days", left_ms / DAY_MS))
            }
            Self::Since(_) => (Critical, "are refused".into()),
            Self::Refused => (Warning, "are refused".into()),
        };
        (level, format!("clients with only the ca.pem of `holdfast init` {when}"), SIGN.into())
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

    fn adopted(offline: &CertificateAuthority, online: &CertificateAuthority) -> Trust {
        let offline = parse_roots(offline.certificate_pem());
        let online = parse_roots(online.certificate_pem());
        Trust { api_issuer: online[0].key, offline, online, ..Trust::default() }
    }

    #[test]
    fn people_are_asked_two_months_ahead_and_only_for_what_does_not_renew_itself() {
        let folder = tempfile::tempdir().unwrap();
        let [offline, online] =
            [(); 2].map(|()| CertificateAuthority::create_offline("mesh", NOW_MS, &SystemEntropy).unwrap());
        let files = Files::written(folder.path(), &offline, NOW_MS);
        let asked = |trust: &Trust, is_cross_signed, number| {
            expiries(&files, trust, is_cross_signed).map(|one| one.concern(day(number)).map(|(.., next)| next))
        };
        let plain = Trust::default();
        let adopted = adopted(&offline, &online);
        assert_eq!(asked(&plain, false, 305), [None, None, None]);
        assert_eq!(asked(&plain, false, 306), [Some(RENEW.into()), Some(RENEW.into()), None]);
        assert_eq!(asked(&adopted, false, 306), [None, Some(SIGN.into()), None]);
        assert_eq!(asked(&adopted, true, 330), [None, None, None]);
        assert_eq!(asked(&adopted, true, 3_471)[2].as_deref(), Some(REPLACE_AUTHORITY));

        let short = online.reissue_short_lived(
            &files.certificate(CertificateUse::Api).unwrap(),
            &Host::Name("a".into()),
            NOW_MS,
            &SystemEntropy,
        );
        let short = Expiry::of_other("api", folder.path(), &short.unwrap());
        assert!(short.concern(day(16)).is_none() && short.concern(day(17)).is_some());
        assert_eq!(short.warning(day(30)).as_deref(), Some("has expired"));
        assert_eq!(Expiry::of_other("api", folder.path(), "").warning(0).as_deref(), Some("cannot be read"));
    }

    #[test]
    fn the_request_for_a_signature_outlasts_the_switch_to_the_online_authority() {
        let folder = tempfile::tempdir().unwrap();
        let of = CertificateUse::Api;
        let offline = CertificateAuthority::create_offline("mesh", NOW_MS, &SystemEntropy).unwrap();
        let [online, next] =
            [(); 2].map(|()| CertificateAuthority::create_online("mesh", NOW_MS, &SystemEntropy).unwrap());
        let files = Files::written(folder.path(), &offline, NOW_MS);
        let mut trust = adopted(&offline, &online);
        let first = files.certificate(of).unwrap();
        let host = Host::Name("a".into());
        let mut signatures = BTreeMap::new();
        assert_eq!(Unsigned::find(&files, &Trust::default(), &signatures, true), None);
        assert_eq!(Unsigned::find(&files, &trust, &signatures, true), Some(Unsigned::Until(day(365))));

        let renewed = online.reissue_short_lived(&first, &host, day(364), &SystemEntropy).unwrap();
        files.keep(of, &renewed).unwrap();
        let found = Unsigned::find(&files, &trust, &signatures, true).unwrap();
        assert_eq!((found, found.concern(day(400)).0), (Unsigned::Since(day(365)), Critical));
        assert!(found.expiry(&files, day(400)).unwrap().warning(day(400)).is_some());

        let cross = offline.cross_sign(online.certificate_pem(), day(364), &SystemEntropy).unwrap();
        files.keep(of, &(renewed + &cross)).unwrap();
        signatures.insert(trust.api_issuer, cross);
        assert_eq!(Unsigned::find(&files, &trust, &signatures, true), None);

        trust.online.extend(parse_roots(next.certificate_pem()));
        for (drops_offline, expected) in [(false, Some(Unsigned::Until(day(371)))), (true, None)] {
            trust.rotation = Some(AuthorityRotation { api_from_ms: day(371), drops_offline });
            assert_eq!(Unsigned::find(&files, &trust, &signatures, true), expected);
        }
    }
}
