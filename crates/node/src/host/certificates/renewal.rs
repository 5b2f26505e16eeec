//! Replaces certificates while the node runs: with the operator's new files, or with ones that the online authority
//! issues.
//!
//! A renewal keeps the key, and uses the authority's key in this node's copy of the control plane. So it needs no other
//! node, and works after the certificate has expired.

use super::files::{Files, admission, name, signed_by};
use super::pair::Pair;
use super::server::{ApiCertificate, names};
use anyhow::{Context, ensure};
use machine::control::ControlState;
use machine::draft::AuditDraft;
use model::address::Host;
use model::duration::DAY_MS;
use model::topology::{
    ActiveCertificate, ActiveCertificates, CertificateIssuer, CertificateUse, RootCertificate, Trust,
};
use replica::Node;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use std::sync::Arc;
use topology::TopologyService;
use transport::certificate::{CertificateInfo, is_issued_by};
use transport::{IssuedCertificate, QuicLink};

/// The remaining validity at which a certificate of the online authority is renewed: half.
const RENEW_BEFORE_MS: u64 = 15 * DAY_MS;
/// The same for a certificate of the offline authority. Until then it stays, because a node that has lost its disk
/// trusts only the authorities in its configuration.
const OFFLINE_MS: u64 = 45 * DAY_MS;
/// The same for the API while the online authority is not cross-signed, because clients may not trust it.
const LAST_RESORT_MS: u64 = DAY_MS;
const USES: [CertificateUse; 2] = [CertificateUse::Link, CertificateUse::Api];

pub(super) struct Renewal {
    manager: Arc<TopologyService>,
    link: Arc<QuicLink>,
    api: Arc<ApiCertificate>,
    files: Files,
    pairs: Vec<(CertificateUse, Pair)>,
    /// The authorities in the configuration at the start.
    roots: Vec<RootCertificate>,
    link_in_use: IssuedCertificate,
    api_in_use: IssuedCertificate,
}

/// Returns whether the online authority shall replace a certificate now.
fn is_due(
    trust: &Trust,
    of: CertificateUse,
    signed_by: CertificateIssuer,
    is_cross_signed: bool,
    validity: CertificateInfo,
    now_ms: u64,
) -> bool {
    let left_ms = validity.not_after_ms.saturating_sub(now_ms);
    let is_ending = match (signed_by, of) {
        // A certificate that is valid only in the future was issued while the clock was wrong.
        (CertificateIssuer::Online(_), _) => left_ms < RENEW_BEFORE_MS || validity.not_before_ms > now_ms,
        (CertificateIssuer::Offline, CertificateUse::Api) if !is_cross_signed => left_ms < LAST_RESORT_MS,
        (CertificateIssuer::Offline, _) => left_ms < OFFLINE_MS,
        (CertificateIssuer::Retired | CertificateIssuer::Foreign, _) => false,
    };
    is_ending || trust.is_superseded(of, signed_by)
}

pub(super) fn draft(node: &Node, action: audit::Action, purpose: &str) -> AuditDraft {
    let resource = Some(format!("certificates/{}/{purpose}", node.local.name));
    AuditDraft { resource, node: node.local.id, ..AuditDraft::new(action) }
}

impl Renewal {
    pub(super) fn new(
        manager: Arc<TopologyService>,
        link: Arc<QuicLink>,
        api: Arc<ApiCertificate>,
        files: Files,
    ) -> anyhow::Result<Self> {
        let pairs = USES.map(|of| (of, Pair::of(files.configured(of)))).into();
        let link_in_use = files.read(CertificateUse::Link)?;
        let api_in_use = files.read(CertificateUse::Api)?;
        let roots = files.configured_roots();
        let renewal = Self { manager, link, api, files, pairs, roots, link_in_use, api_in_use };
        renewal.publish()?;
        Ok(renewal)
    }

    /// Loads changed files and renews what is due. Returns whether a certificate may have been replaced.
    pub(super) fn round(&mut self, renewals: &mut Vec<AuditDraft>) -> bool {
        let mut is_replaced = false;
        let mut pairs = std::mem::take(&mut self.pairs);
        for (of, pair) in &mut pairs {
            is_replaced |= pair.reload_if_changed(|| self.reload(*of));
            match self.renew(*of) {
                Ok(false) => {}
                Ok(true) => {
                    tracing::info!(purpose = name(*of), "renewed the certificate");
                    renewals.push(draft(&self.manager.node, audit::Action::CertificateRenew, name(*of)));
                    is_replaced = true;
                }
                Err(error) => tracing::warn!(purpose = name(*of), "cannot renew the certificate: {error:#}"),
            }
        }
        self.pairs = pairs;
        if let Err(error) = self.publish() {
            tracing::warn!("{error:#}");
        }
        is_replaced
    }

    const fn in_use(&self, of: CertificateUse) -> &IssuedCertificate {
        match of {
            CertificateUse::Link => &self.link_in_use,
            CertificateUse::Api => &self.api_in_use,
        }
    }

    fn inspect(
        &self,
        of: CertificateUse,
        pem: &str,
        trust: &Trust,
    ) -> anyhow::Result<(CertificateInfo, CertificateIssuer)> {
        let summary =
            CertificateInfo::from_pem(pem).with_context(|| format!("the {} certificate cannot be read", name(of)))?;
        Ok((summary, signed_by(pem, of, &self.roots, trust)))
    }

    /// Makes the certificates in use known to the topology service.
    fn publish(&self) -> anyhow::Result<()> {
        let known = self.manager.node.topology();
        let held = |of| {
            let (summary, signed_by) = self.inspect(of, &self.in_use(of).certificate_pem, &known.trust)?;
            anyhow::Ok(ActiveCertificate { key: summary.key, signed_by, expires_ms: summary.not_after_ms })
        };
        let link = held(CertificateUse::Link)?;
        let api = held(CertificateUse::Api)?;
        let held = ActiveCertificates { link, api, roots: self.roots.clone() };
        topology::trust::set_certificates(&self.manager, held, self.api_in_use.certificate_pem.clone());
        Ok(())
    }

    fn install(&mut self, of: CertificateUse, issued: IssuedCertificate) -> anyhow::Result<()> {
        match of {
            CertificateUse::Link => {
                self.link.reload_certificate(&issued.certificate_pem, &issued.key_pem)?;
                self.link_in_use = issued;
            }
            CertificateUse::Api => {
                self.api.replace(&self.files, &issued)?;
                self.api_in_use = issued;
            }
        }
        Ok(())
    }

    /// Uses the operator's new files, unless they would shut this node out of an adopted cluster.
    fn reload(&mut self, of: CertificateUse) -> anyhow::Result<()> {
        let issued = self.files.read(of)?;
        let known = self.manager.node.topology();
        if of == CertificateUse::Link && !known.trust.online.is_empty() {
            let (summary, signed_by) = self.inspect(of, &issued.certificate_pem, &known.trust)?;
            let is_pinned = known.trust.pinned_keys.get(&self.manager.node.local.id) == Some(&summary.key);
            let offline = admission(&self.roots, &known.trust).offline_roots_pem;
            let is_admitted =
                is_pinned && signed_by != CertificateIssuer::Foreign || is_issued_by(&issued.certificate_pem, &offline);
            ensure!(
                is_admitted,
                "the other nodes would refuse it: the cluster does not trust its authority for this key"
            );
        }
        self.install(of, issued)
    }

    /// Renews a certificate if it is due, and returns whether it did.
    fn renew(&mut self, of: CertificateUse) -> anyhow::Result<bool> {
        let node = Arc::clone(&self.manager.node);
        let known = node.topology();
        let control = node.control();
        let now_ms = node.world.clock.wall_ms();
        let trust = &known.trust;
        let old = self.in_use(of);
        let Some((_, own)) = known.cluster.node(node.local.id) else { return Ok(false) };
        if trust.online.is_empty() || trust.revoked.contains(&own.id) {
            return Ok(false);
        }
        let (summary, signed_by) = self.inspect(of, &old.certificate_pem, trust)?;
        if of == CertificateUse::Api
            && let Some(signed) = self.signed_offline(trust, &control, (summary, signed_by), &own.api.host, now_ms)
        {
            return self.take(of, signed.to_owned());
        }
        let cross = topology::trust::cross_certificate(trust, &control).filter(|_| of == CertificateUse::Api);
        let is_due = is_due(trust, of, signed_by, cross.is_some(), summary, now_ms);
        let is_wanted = match of {
            // Peers would refuse the online authority's signature for another key.
            CertificateUse::Link => trust.pinned_keys.get(&own.id) == Some(&summary.key) && is_due,
            CertificateUse::Api => {
                let can_be_named = ServerName::try_from(own.api.host.to_string()).is_ok();
                let has_moved = can_be_named && !self.api.names(&own.api.host);
                let lacks_cross = cross.is_some_and(|cross| !old.certificate_pem.ends_with(cross));
                match signed_by {
                    CertificateIssuer::Online(_) => is_due || has_moved || lacks_cross,
                    // With the cross-signature, the clients of the offline authority accept the new certificate too.
                    CertificateIssuer::Offline => is_due || has_moved && cross.is_some(),
                    CertificateIssuer::Retired | CertificateIssuer::Foreign => is_due,
                }
            }
        };
        // The key of a new authority may arrive later than the topology.
        let issuer = is_wanted.then(|| topology::trust::issuer(trust, &control, of)).flatten();
        let Some(issuer) = issuer else { return Ok(false) };
        let certificate_pem =
            issuer.reissue_short_lived(&old.certificate_pem, &own.api.host, now_ms, &*node.world.entropy)?;
        self.take(of, certificate_pem + cross.unwrap_or_default())
    }

    /// Returns the offline authority's certificate for the API's key, if it is better than the one in use.
    fn signed_offline<'a>(
        &self,
        trust: &Trust,
        control: &'a ControlState,
        (in_use, signer): (CertificateInfo, CertificateIssuer),
        host: &Host,
        now_ms: u64,
    ) -> Option<&'a str> {
        let of = CertificateUse::Api;
        let pem = control.signatures.get(&in_use.key)?;
        let validity = CertificateInfo::from_pem(pem).filter(|one| one.not_before_ms <= now_ms)?;
        let is_cross_signed = topology::trust::cross_certificate(trust, control).is_some();
        let is_better = match signer {
            CertificateIssuer::Offline => validity.not_after_ms > in_use.not_after_ms,
            CertificateIssuer::Online(_) | CertificateIssuer::Retired => true,
            CertificateIssuer::Foreign => false,
        };
        let is_usable = || {
            !is_due(trust, of, CertificateIssuer::Offline, is_cross_signed, validity, now_ms)
                && signed_by(pem, of, &self.roots, trust) == CertificateIssuer::Offline
                && CertificateDer::from_pem_slice(pem.as_bytes()).is_ok_and(|own| names(&own, host))
        };
        (is_better && is_usable()).then_some(pem)
    }

    /// Stores and uses a new certificate for the same key.
    fn take(&mut self, of: CertificateUse, certificate_pem: String) -> anyhow::Result<bool> {
        if let Err(error) = self.files.keep(of, &certificate_pem) {
            tracing::warn!(%error, "a renewed certificate cannot be stored: the next start issues it again");
        }
        let issued = IssuedCertificate { certificate_pem, key_pem: self.in_use(of).key_pem.clone() };
        self.install(of, issued)?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_renewed_at_half_and_after_its_expiry_but_never_that_of_another_authority() {
        let trust = Trust::default();
        let online = CertificateIssuer::Online([0; 32]);
        let validity = CertificateInfo { key: [0; 32], not_before_ms: 10 * DAY_MS, not_after_ms: 100 * DAY_MS };
        let due = |of, signed_by, days: [u64; 2]| {
            days.map(|day| is_due(&trust, of, signed_by, false, validity, day * DAY_MS))
        };
        for of in USES {
            assert_eq!(due(of, online, [85, 86]), [false, true]);
            assert_eq!(due(of, online, [9, 200]), [true, true]);
            assert_eq!(
                due(of, CertificateIssuer::Online([1; 32]), [10, 85]),
                [true, true],
                "its authority is replaced"
            );
            assert_eq!(due(of, CertificateIssuer::Foreign, [99, 200]), [false, false]);
        }
        assert_eq!(due(CertificateUse::Link, CertificateIssuer::Offline, [55, 56]), [false, true]);
        assert_eq!(due(CertificateUse::Api, CertificateIssuer::Offline, [99, 100]), [false, true]);
        assert!(
            is_due(&trust, CertificateUse::Api, CertificateIssuer::Offline, true, validity, 56 * DAY_MS),
            "cross-signed"
        );
    }
}
