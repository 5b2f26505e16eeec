//! The state of certificates and keys, as the API returns it.

use super::{authority, report};
use crate::manager::Manager;
use crate::types::{
    AuthorityRotationView, AuthorityView, CertificateView, NodeCertificates, RegionAuditKeys, TrustView,
};
use model::NodeId;
use model::topology::{ActiveCertificate, CertificateIssuer, CertificateUse, RootCertificate};

fn certificate(held: ActiveCertificate) -> CertificateView {
    let authority = match held.signed_by {
        CertificateIssuer::Online(key) => authority::id(&key),
        CertificateIssuer::Offline => "offline".into(),
        CertificateIssuer::Retired => "retired".into(),
        CertificateIssuer::Foreign => "foreign".into(),
    };
    CertificateView { authority, expires_ms: held.expires_ms }
}

pub(super) async fn view(manager: &Manager) -> TrustView {
    let reports = report::collect(&manager.node, &manager.node.topology()).await;
    let control = manager.node.control();
    let topology = manager.node.topology();
    let trust = &topology.trust;
    let now_ms = manager.node.world.clock.wall_ms();
    let root = |root: &RootCertificate| {
        let uses = [("link", CertificateUse::Link), ("api", CertificateUse::Api)].into_iter();
        AuthorityView {
            id: authority::id(&root.key),
            online: trust.online.contains(root),
            issues: uses.filter(|(_, of)| trust.issuer(*of) == root.key).map(|(name, _)| name.into()).collect(),
            expires_ms: transport::earliest_expiry_ms(root.certificate.as_bytes()),
        }
    };
    let node = |id: &NodeId| NodeCertificates {
        node: topology.node_name(*id),
        pinned: trust.pinned_keys.contains_key(id),
        revoked: trust.revoked.contains(id),
        link: reports.get(id).map(|report| certificate(report.held.link)),
        api: reports.get(id).map(|report| certificate(report.held.api)),
    };
    let audit = control.secrets.audit_keys.iter();
    TrustView {
        authorities: trust.offline.iter().chain(&trust.online).map(root).collect(),
        rotation: trust.rotation.map(|rotation| AuthorityRotationView {
            api_from_ms: rotation.api_from_ms,
            drop_offline: rotation.drops_offline,
            waiting: authority::waiting(&topology, &reports, now_ms),
        }),
        nodes: topology.members.keys().map(node).collect(),
        session_keys: control.session_keys.iter().map(|key| key.id.get()).collect(),
        next_session_key: control.secrets.announced_key.as_ref().map(|(key, _)| key.id.get()),
        audit_keys: audit
            .map(|(region, keys)| RegionAuditKeys {
                region: topology.region_name(*region),
                keys: keys.verifiers.clone(),
            })
            .collect(),
    }
}
