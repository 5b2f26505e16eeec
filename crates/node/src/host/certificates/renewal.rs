//! Replaces certificates while the node runs: by the operator's new files, and by its own from the online authority.
//!
//! A renewal keeps the key, and uses the authority's key in this node's copy of the control plane. So it needs no other
//! node, and works after the certificate has expired.

use super::checks;
use super::files::{Files, admission, name, signed_by};
use super::pair::Pair;
use super::server::ApiCertificate;
use crate::config::Config;
use anyhow::{Context, ensure};
use machine::command::Command;
use machine::draft::AuditDraft;
use model::duration::DAY_MS;
use model::topology::{CertificateUse, HeldCertificate, HeldCertificates, Root, SignedBy, Trust};
use rustls::pki_types::ServerName;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use topology::Manager;
use transport::certificate::{Summary, is_issued_by};
use transport::{Issued, QuicLink};

const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The interval between warnings about a certificate that expires soon.
const WARN_INTERVAL: Duration = Duration::from_secs(12 * 60 * 60);
/// The remaining validity at which a certificate of the online authority is renewed: half.
const RENEW_BEFORE_MS: u64 = 15 * DAY_MS;
/// The same for a link's certificate of the offline authority. Until then it stays, because a node that has lost its
/// disk trusts only the authorities in its configuration.
const OFFLINE_LINK_MS: u64 = 45 * DAY_MS;
/// The same for the API, whose clients may not trust the online authority.
const OFFLINE_API_MS: u64 = DAY_MS;
const USES: [CertificateUse; 2] = [CertificateUse::Link, CertificateUse::Api];

struct Renewal {
    manager: Arc<Manager>,
    link: Arc<QuicLink>,
    api: Arc<ApiCertificate>,
    files: Files,
    /// The authorities in the configuration at the start.
    roots: Vec<Root>,
    link_in_use: Issued,
    api_in_use: Issued,
}

/// Notes the certificates in use, and returns the task that keeps them and the cluster's keys current.
pub(crate) fn watch(
    manager: Arc<Manager>,
    link: Arc<QuicLink>,
    api: Arc<ApiCertificate>,
    config: Config,
) -> anyhow::Result<impl Future<Output = ()> + Send + 'static> {
    let files = Files::of(&config);
    let pairs = USES.map(|of| (of, Pair::of(files.configured(of))));
    let (link_in_use, api_in_use) = (files.read(CertificateUse::Link)?, files.read(CertificateUse::Api)?);
    let roots = files.configured_roots();
    let renewal = Renewal { manager: Arc::clone(&manager), link, api, files, roots, link_in_use, api_in_use };
    renewal.publish()?;
    Ok(async move {
        futures::join!(renewal.run(pairs), topology::trust::run(&manager));
    })
}

/// Returns whether the online authority shall replace a certificate now.
fn is_due(trust: &Trust, of: CertificateUse, signed_by: SignedBy, validity: Summary, now_ms: u64) -> bool {
    let left_ms = validity.until_ms.saturating_sub(now_ms);
    let is_ending = match (signed_by, of) {
        // One that begins in the future was issued while the clock was wrong.
        (SignedBy::Online(_), _) => left_ms < RENEW_BEFORE_MS || validity.from_ms > now_ms,
        (SignedBy::Offline, CertificateUse::Link) => left_ms < OFFLINE_LINK_MS,
        (SignedBy::Offline, CertificateUse::Api) => left_ms < OFFLINE_API_MS,
        (SignedBy::Retired | SignedBy::Foreign, _) => false,
    };
    is_ending || trust.is_superseded(of, signed_by)
}

impl Renewal {
    async fn run(mut self, mut pairs: [(CertificateUse, Pair); 2]) {
        let node = Arc::clone(&self.manager.node);
        let (mut warned_at, mut warnings, mut renewals) = (None::<Instant>, Vec::new(), Vec::new());
        let mut is_replaced = self.round(&mut pairs, &mut renewals);
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            is_replaced |= self.round(&mut pairs, &mut renewals);
            if std::mem::take(&mut is_replaced) || warned_at.is_none_or(|at| at.elapsed() >= WARN_INTERVAL) {
                warned_at = Some(Instant::now());
                warnings = checks::expiring(&node, &self.files);
            }
            // Without a leader nothing can be recorded. The next round tries again.
            for drafts in [&mut renewals, &mut warnings] {
                while let Some(draft) = drafts.last() {
                    if node.propose(node.home_id(), &Command::Audit(AuditDraft::clone(draft))).await.is_err() {
                        break;
                    }
                    drafts.pop();
                }
            }
        }
    }

    /// Loads changed files and renews what is due. Returns whether a certificate may have been replaced.
    fn round(&mut self, pairs: &mut [(CertificateUse, Pair); 2], renewals: &mut Vec<AuditDraft>) -> bool {
        let mut is_replaced = false;
        for (of, pair) in pairs {
            is_replaced |= pair.reload_if_changed(|| self.reload(*of));
            match self.renew(*of) {
                Ok(false) => {}
                Ok(true) => {
                    tracing::info!(purpose = name(*of), "the certificate has renewed itself");
                    renewals.push(checks::draft(&self.manager.node, audit::Action::CertificateRenew, name(*of)));
                    is_replaced = true;
                }
                Err(error) => tracing::warn!(purpose = name(*of), "the certificate cannot renew itself: {error:#}"),
            }
        }
        if let Err(error) = self.publish() {
            tracing::warn!("{error:#}");
        }
        is_replaced
    }

    const fn in_use(&self, of: CertificateUse) -> &Issued {
        match of {
            CertificateUse::Link => &self.link_in_use,
            CertificateUse::Api => &self.api_in_use,
        }
    }

    fn inspect(&self, of: CertificateUse, pem: &str, trust: &Trust) -> anyhow::Result<(Summary, SignedBy)> {
        let summary = Summary::of(pem).with_context(|| format!("the {} certificate cannot be read", name(of)))?;
        Ok((summary, signed_by(pem, of, &self.roots, trust)))
    }

    fn publish(&self) -> anyhow::Result<()> {
        let known = self.manager.node.topology();
        let held = |of| {
            let (summary, signed_by) = self.inspect(of, &self.in_use(of).certificate_pem, &known.trust)?;
            anyhow::Ok(HeldCertificate { key: summary.key, signed_by, expires_ms: summary.until_ms })
        };
        let (link, api) = (held(CertificateUse::Link)?, held(CertificateUse::Api)?);
        topology::trust::hold(&self.manager, HeldCertificates { link, api, roots: self.roots.clone() });
        Ok(())
    }

    fn install(&mut self, of: CertificateUse, issued: Issued) -> anyhow::Result<()> {
        match of {
            CertificateUse::Link => {
                self.link.reload(&issued.certificate_pem, &issued.key_pem)?;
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
        let (issued, known) = (self.files.read(of)?, self.manager.node.topology());
        if of == CertificateUse::Link && !known.trust.online.is_empty() {
            let (summary, signed_by) = self.inspect(of, &issued.certificate_pem, &known.trust)?;
            let is_pinned = known.trust.keys.get(&self.manager.node.local.id) == Some(&summary.key);
            let offline = admission(&self.roots, &known.trust).offline_roots_pem;
            let is_admitted =
                is_pinned && signed_by != SignedBy::Foreign || is_issued_by(&issued.certificate_pem, &offline);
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
        let (known, now_ms) = (node.topology(), node.world.clock.wall_ms());
        let (trust, old) = (&known.trust, self.in_use(of));
        let Some((_, own)) = known.cluster.node(node.local.id) else { return Ok(false) };
        if trust.online.is_empty() || trust.revoked.contains(&own.id) {
            return Ok(false);
        }
        let (summary, signed_by) = self.inspect(of, &old.certificate_pem, trust)?;
        let is_wanted = match of {
            // Peers would refuse the online authority's signature for another key.
            CertificateUse::Link => {
                trust.keys.get(&own.id) == Some(&summary.key) && is_due(trust, of, signed_by, summary, now_ms)
            }
            CertificateUse::Api => {
                let can_be_named = ServerName::try_from(own.api.host.to_string()).is_ok();
                let has_moved =
                    matches!(signed_by, SignedBy::Online(_)) && can_be_named && !self.api.names(&own.api.host);
                has_moved || is_due(trust, of, signed_by, summary, now_ms)
            }
        };
        // The key of a new authority may arrive later than the topology.
        let issuer = is_wanted.then(|| topology::trust::issuer(trust, &node.control(), of)).flatten();
        let Some(issuer) = issuer else { return Ok(false) };
        let certificate_pem = issuer.extend(&old.certificate_pem, &own.api.host, now_ms, &*node.world.entropy)?;
        if let Err(error) = self.files.keep(of, &certificate_pem) {
            tracing::warn!(%error, "a renewed certificate cannot be stored: the next start issues it again");
        }
        let issued = Issued { certificate_pem, key_pem: old.key_pem.clone() };
        self.install(of, issued)?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_renewed_at_half_and_after_its_expiry_but_never_that_of_another_authority() {
        let (trust, online) = (Trust::default(), SignedBy::Online([0; 32]));
        let validity = Summary { key: [0; 32], from_ms: 10 * DAY_MS, until_ms: 100 * DAY_MS };
        let due = |of, signed_by, days: [u64; 2]| days.map(|day| is_due(&trust, of, signed_by, validity, day * DAY_MS));
        for of in USES {
            assert_eq!(due(of, online, [85, 86]), [false, true]);
            assert_eq!(due(of, online, [9, 200]), [true, true]);
            assert_eq!(due(of, SignedBy::Online([1; 32]), [10, 85]), [true, true], "its authority is replaced");
            assert_eq!(due(of, SignedBy::Foreign, [99, 200]), [false, false]);
        }
        assert_eq!(due(CertificateUse::Link, SignedBy::Offline, [55, 56]), [false, true]);
        assert_eq!(due(CertificateUse::Api, SignedBy::Offline, [99, 100]), [false, true]);
    }
}
