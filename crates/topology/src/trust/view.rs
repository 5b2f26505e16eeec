//! The state of certificates and keys, as the API returns it.

use super::{authority, report};
use crate::service::TopologyService;
use crate::types::{
    AuthorityRotationView, AuthorityView, CertificateView, NodeCertificates, RegionAuditKeys, TrustView,
};
use model::NodeId;
use model::topology::{ActiveCertificate, CertificateIssuer, CertificateUse, RootCertificate};

fn certificate_view(held: ActiveCertificate) -> CertificateView {
    let authority = match held.signed_by {
        CertificateIssuer::Online(key) => authority::short_id(&key),
        CertificateIssuer::Offline => "offline".into(),
        CertificateIssuer::Retired => "retired".into(),
        CertificateIssuer::Foreign => "foreign".into(),
    };
    CertificateView { authority, expires_ms: held.expires_ms }
}

pub(super) async fn trust_view(service: &TopologyService) -> TrustView {
    let reports = report::collect(&service.node, &service.node.topology()).await;
    let control = service.node.control();
    let topology = service.node.topology();
    let trust = &topology.trust;
    let now_ms = service.node.world.clock.wall_ms();
    let root = |root: &RootCertificate| {
        let uses = [("link", CertificateUse::Link), ("api", CertificateUse::Api)].into_iter();
        AuthorityView {
            id: authority::short_id(&root.key),
            online: trust.online.contains(root),
            issues: uses.filter(|(_, usage)| trust.issuer(*usage) == root.key).map(|(name, _)| name.into()).collect(),
            expires_ms: transport::earliest_expiry_ms(root.certificate.as_bytes()),
        }
    };
    let node_view = |id: &NodeId| NodeCertificates {
        node: topology.node_name(*id),
        pinned: trust.pinned_keys.contains_key(id),
        revoked: trust.revoked.contains(id),
        link: reports.get(id).map(|report| certificate_view(report.held.link)),
        api: reports.get(id).map(|report| certificate_view(report.held.api)),
    };
    let audit = control.secrets.audit_keys.iter();
    TrustView {
        authorities: trust.offline.iter().chain(&trust.online).map(root).collect(),
        rotation: trust.rotation.map(|rotation| AuthorityRotationView {
            api_from_ms: rotation.api_from_ms,
            drop_offline: rotation.drops_offline,
            waiting: authority::rotation_waits(&topology, &reports, now_ms),
        }),
        nodes: topology.members.keys().map(node_view).collect(),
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
