//! Replaces certificates while the node runs: with the operator's new files, or with ones that the online authority
//! issues.
//!
//! A renewal keeps the key, and uses the authority's key in this node's copy of the control plane. So it needs no other
//! node, and works after the certificate has expired.

use super::files::{CertificateFiles, admission_policy, classify_issuer, usage_name};
use super::pair::WatchedKeyPair;
use super::server::{ApiCertificate, certificate_matches_host};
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
/// The remaining validity at which a certificate of the offline authority is renewed. It is kept until then, because a
/// node that has lost its disk trusts only the authorities in its configuration.
const RENEW_OFFLINE_BEFORE_MS: u64 = 45 * DAY_MS;
/// The remaining validity at which the API's offline certificate is renewed if the online authority is not
/// cross-signed. It is so short because clients may not trust the online authority.
const LAST_RESORT_MS: u64 = DAY_MS;
const USES: [CertificateUse; 2] = [CertificateUse::Link, CertificateUse::Api];

pub(super) struct CertificateRenewal {
    topology: Arc<TopologyService>,
    link: Arc<QuicLink>,
    api: Arc<ApiCertificate>,
    files: CertificateFiles,
    pairs: Vec<(CertificateUse, WatchedKeyPair)>,
    /// The authorities in the configuration at the start.
    roots: Vec<RootCertificate>,
    link_in_use: IssuedCertificate,
    api_in_use: IssuedCertificate,
}

/// Returns whether the online authority shall replace a certificate now.
fn is_renewal_due(
    trust: &Trust,
    usage: CertificateUse,
    signed_by: CertificateIssuer,
    is_cross_signed: bool,
    validity: CertificateInfo,
    now_ms: u64,
) -> bool {
    let remaining_ms = validity.not_after_ms.saturating_sub(now_ms);
    let is_expiring = match (signed_by, usage) {
        // A certificate that is valid only in the future was issued while the clock was wrong.
        (CertificateIssuer::Online(_), _) => remaining_ms < RENEW_BEFORE_MS || validity.not_before_ms > now_ms,
        (CertificateIssuer::Offline, CertificateUse::Api) if !is_cross_signed => remaining_ms < LAST_RESORT_MS,
        (CertificateIssuer::Offline, _) => remaining_ms < RENEW_OFFLINE_BEFORE_MS,
        (CertificateIssuer::Retired | CertificateIssuer::Foreign, _) => false,
    };
    is_expiring || trust.is_superseded(usage, signed_by)
}

pub(super) fn certificate_draft(node: &Node, action: audit::Action, purpose: &str) -> AuditDraft {
    let resource = Some(format!("certificates/{}/{purpose}", node.local.name));
    AuditDraft { resource, node: node.local.id, ..AuditDraft::new(action) }
}

impl CertificateRenewal {
    pub(super) fn new(
        topology_service: Arc<TopologyService>,
        link: Arc<QuicLink>,
        api: Arc<ApiCertificate>,
        files: CertificateFiles,
    ) -> anyhow::Result<Self> {
        let pairs = USES.map(|usage| (usage, WatchedKeyPair::new(files.configured_paths(usage)))).into();
        let link_in_use = files.read_with_key(CertificateUse::Link)?;
        let api_in_use = files.read_with_key(CertificateUse::Api)?;
        let roots = files.configured_roots();
        let renewal = Self { topology: topology_service, link, api, files, pairs, roots, link_in_use, api_in_use };
        renewal.publish()?;
        Ok(renewal)
    }

    /// Loads changed files and renews what is due. Returns whether a certificate may have been replaced.
    pub(super) fn poll(&mut self, audit_queue: &mut Vec<AuditDraft>) -> bool {
        let mut is_replaced = false;
        let mut pairs = std::mem::take(&mut self.pairs);
        for (usage, pair) in &mut pairs {
            is_replaced |= pair.reload_if_changed(|| self.reload(*usage));
            match self.renew_if_due(*usage) {
                Ok(false) => {}
                Ok(true) => {
                    tracing::info!(purpose = usage_name(*usage), "renewed the certificate");
                    audit_queue.push(certificate_draft(
                        &self.topology.node,
                        audit::Action::CertificateRenew,
                        usage_name(*usage),
                    ));
                    is_replaced = true;
                }
                Err(error) => tracing::warn!(purpose = usage_name(*usage), "cannot renew the certificate: {error:#}"),
            }
        }
        self.pairs = pairs;
        if let Err(error) = self.publish() {
            tracing::warn!("{error:#}");
        }
        is_replaced
    }

    const fn in_use(&self, usage: CertificateUse) -> &IssuedCertificate {
        match usage {
            CertificateUse::Link => &self.link_in_use,
            CertificateUse::Api => &self.api_in_use,
        }
    }

    fn inspect(
        &self,
        usage: CertificateUse,
        pem: &str,
        trust: &Trust,
    ) -> anyhow::Result<(CertificateInfo, CertificateIssuer)> {
        let info = CertificateInfo::from_pem(pem)
            .with_context(|| format!("the {} certificate cannot be read", usage_name(usage)))?;
        Ok((info, classify_issuer(pem, usage, &self.roots, trust)))
    }

    /// Makes the certificates in use known to the topology service.
    fn publish(&self) -> anyhow::Result<()> {
        let current_topology = self.topology.node.topology();
        let active = |usage| {
            let (info, signed_by) =
                self.inspect(usage, &self.in_use(usage).certificate_pem, &current_topology.trust)?;
            anyhow::Ok(ActiveCertificate { key: info.key, signed_by, expires_ms: info.not_after_ms })
        };
        let link = active(CertificateUse::Link)?;
        let api = active(CertificateUse::Api)?;
        let active = ActiveCertificates { link, api, roots: self.roots.clone() };
        topology::trust::set_certificates(&self.topology, active, self.api_in_use.certificate_pem.clone());
        Ok(())
    }

    fn install(&mut self, usage: CertificateUse, issued: IssuedCertificate) -> anyhow::Result<()> {
        match usage {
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
    fn reload(&mut self, usage: CertificateUse) -> anyhow::Result<()> {
        let issued = self.files.read_with_key(usage)?;
        let current_topology = self.topology.node.topology();
        if usage == CertificateUse::Link && !current_topology.trust.online.is_empty() {
            let (info, signed_by) = self.inspect(usage, &issued.certificate_pem, &current_topology.trust)?;
            let is_pinned = current_topology.trust.pinned_keys.get(&self.topology.node.local.id) == Some(&info.key);
            let offline = admission_policy(&self.roots, &current_topology.trust).offline_roots_pem;
            let is_admitted =
                is_pinned && signed_by != CertificateIssuer::Foreign || is_issued_by(&issued.certificate_pem, &offline);
            ensure!(
                is_admitted,
                "the other nodes would refuse it: the cluster does not trust its authority for this key"
            );
        }
        self.install(usage, issued)
    }

    /// Renews a certificate if it is due, and returns whether it did.
    fn renew_if_due(&mut self, usage: CertificateUse) -> anyhow::Result<bool> {
        let node = Arc::clone(&self.topology.node);
        let current_topology = node.topology();
        let control = node.control();
        let now_ms = node.world.clock.wall_ms();
        let trust = &current_topology.trust;
        let old = self.in_use(usage);
        let Some((_, member)) = current_topology.cluster.node(node.local.id) else { return Ok(false) };
        if trust.online.is_empty() || trust.revoked.contains(&member.id) {
            return Ok(false);
        }
        let (info, signed_by) = self.inspect(usage, &old.certificate_pem, trust)?;
        if usage == CertificateUse::Api
            && let Some(offline_pem) =
                self.better_offline_certificate(trust, &control, (info, signed_by), &member.api.host, now_ms)
        {
            return self.store_and_install(usage, offline_pem.to_owned());
        }
        let cross_certificate =
            topology::trust::cross_certificate(trust, &control).filter(|_| usage == CertificateUse::Api);
        let is_due = is_renewal_due(trust, usage, signed_by, cross_certificate.is_some(), info, now_ms);
        let should_renew = match usage {
            // Peers would refuse the online authority's signature for another key.
            CertificateUse::Link => trust.pinned_keys.get(&member.id) == Some(&info.key) && is_due,
            CertificateUse::Api => {
                let is_valid_name = ServerName::try_from(member.api.host.to_string()).is_ok();
                let has_new_host = is_valid_name && !self.api.matches_host(&member.api.host);
                let needs_cross_certificate = cross_certificate
                    .is_some_and(|cross_certificate| !old.certificate_pem.ends_with(cross_certificate));
                match signed_by {
                    CertificateIssuer::Online(_) => is_due || has_new_host || needs_cross_certificate,
                    // With the cross-signature, the clients of the offline authority accept the new certificate too.
                    CertificateIssuer::Offline => is_due || has_new_host && cross_certificate.is_some(),
                    CertificateIssuer::Retired | CertificateIssuer::Foreign => is_due,
                }
            }
        };
        // The key of a new authority may arrive later than the topology.
        let issuer = should_renew.then(|| topology::trust::issuer(trust, &control, usage)).flatten();
        let Some(issuer) = issuer else { return Ok(false) };
        let certificate_pem =
            issuer.reissue_short_lived(&old.certificate_pem, &member.api.host, now_ms, &*node.world.entropy)?;
        self.store_and_install(usage, certificate_pem + cross_certificate.unwrap_or_default())
    }

    /// Returns the offline authority's certificate for the API's key, if it is better than the one in use.
    fn better_offline_certificate<'a>(
        &self,
        trust: &Trust,
        control: &'a ControlState,
        (in_use, signer): (CertificateInfo, CertificateIssuer),
        host: &Host,
        now_ms: u64,
    ) -> Option<&'a str> {
        let usage = CertificateUse::Api;
        let pem = control.signatures.get(&in_use.key)?;
        let validity = CertificateInfo::from_pem(pem).filter(|info| info.not_before_ms <= now_ms)?;
        let is_cross_signed = topology::trust::cross_certificate(trust, control).is_some();
        let is_better = match signer {
            CertificateIssuer::Offline => validity.not_after_ms > in_use.not_after_ms,
            CertificateIssuer::Online(_) | CertificateIssuer::Retired => true,
            CertificateIssuer::Foreign => false,
        };
        let is_usable = || {
            !is_renewal_due(trust, usage, CertificateIssuer::Offline, is_cross_signed, validity, now_ms)
                && classify_issuer(pem, usage, &self.roots, trust) == CertificateIssuer::Offline
                && CertificateDer::from_pem_slice(pem.as_bytes())
                    .is_ok_and(|certificate| certificate_matches_host(&certificate, host))
        };
        (is_better && is_usable()).then_some(pem)
    }

    /// Stores and uses a new certificate for the same key.
    fn store_and_install(&mut self, usage: CertificateUse, certificate_pem: String) -> anyhow::Result<bool> {
        if let Err(error) = self.files.store_renewed(usage, &certificate_pem) {
            tracing::warn!(%error, "a renewed certificate cannot be stored: the next start issues it again");
        }
        let issued = IssuedCertificate { certificate_pem, key_pem: self.in_use(usage).key_pem.clone() };
        self.install(usage, issued)?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_renewal_time_depends_on_issuer() {
        let trust = Trust::default();
        let online = CertificateIssuer::Online([0; 32]);
        let validity = CertificateInfo { key: [0; 32], not_before_ms: 10 * DAY_MS, not_after_ms: 100 * DAY_MS };
        let due = |usage, signed_by, days: [u64; 2]| {
            days.map(|day| is_renewal_due(&trust, usage, signed_by, false, validity, day * DAY_MS))
        };
        for usage in USES {
            assert_eq!(due(usage, online, [85, 86]), [false, true]);
            assert_eq!(due(usage, online, [9, 200]), [true, true]);
            assert_eq!(
                due(usage, CertificateIssuer::Online([1; 32]), [10, 85]),
                [true, true],
                "its authority is replaced"
            );
            assert_eq!(due(usage, CertificateIssuer::Foreign, [99, 200]), [false, false]);
        }
        assert_eq!(due(CertificateUse::Link, CertificateIssuer::Offline, [55, 56]), [false, true]);
        assert_eq!(due(CertificateUse::Api, CertificateIssuer::Offline, [99, 100]), [false, true]);
        assert!(
            is_renewal_due(&trust, CertificateUse::Api, CertificateIssuer::Offline, true, validity, 56 * DAY_MS),
            "cross-signed"
        );
    }
}
