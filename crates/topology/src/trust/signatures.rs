//! The offline authority's signatures, by which clients with only its certificate accept every node.
//!
//! It cross-signs the online authorities. If its certificate forbids that, it signs the key of each node's API instead.
//! Its own key never reaches a node, and no signature here admits anybody between nodes.

use super::authority::short_id;
use super::submit::{RESOURCE, submit_secret_change};
use crate::service::TopologyService;
use crate::types::{SigningRequest, SigningRequests};
use api::{ApiResult, Problem};
use machine::compat::since;
use machine::control::ControlState;
use machine::control::secrets::SecretChange;
use machine::draft::AuditDraft;
use model::topology::{CertificateIssuer, RootCertificate};
use replica::Node;
use replica::audit_log::record::with_resource_and_values;
use replica::call::{Call, CallRegistry};
use replica::problems::starting_problem;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use transport::certificate::{
    CertificateInfo, authority_cluster, is_cross_certificate, is_issued_by, is_trusted_by, may_cross_sign, parse_roots,
};
use transport::{CertificateAuthority, Peer};

/// Asks a node for the certificate of its API. The response is `None` if that is of the operator's own authority.
#[derive(Serialize, Deserialize)]
struct GetApiCertificate;

impl Call for GetApiCertificate {
    const NAME: &'static str = "trust.api-certificate";
    const TIMEOUT: Duration = Duration::from_secs(2);
    const CROSSES_REGIONS: bool = true;
    type Response = Option<String>;
}

pub(super) fn register(calls: &mut CallRegistry, service: &Arc<TopologyService>) {
    calls.register(service, |service, _: Peer, _: GetApiCertificate| async move {
        let (held, pem) = service.certificates.lock().clone()?;
        Some((held.api.signed_by != CertificateIssuer::Foreign).then_some(pem))
    });
}

/// Returns the control plane, if it can store signatures.
async fn confirmed_control(node: &Node) -> ApiResult<Arc<ControlState>> {
    node.confirmed_now_ms().await.ok_or_else(starting_problem)?;
    let control = node.control();
    if control.feature_version < since::AUTHORITY_SIGNATURES {
        return Err(Problem::conflict(replica::control::UPGRADE_REQUIRED));
    }
    if control.topology.trust.online.is_empty() {
        return Err(Problem::conflict("the cluster has no online authority: run `holdfast cluster adopt` first"));
    }
    Ok(control)
}

/// Returns the offline authorities that `holdfast init` has created.
fn signers(control: &ControlState) -> impl Iterator<Item = &RootCertificate> {
    control.topology.trust.offline.iter().filter(|root| authority_cluster(&root.certificate).is_some())
}

pub(super) async fn signing_requests(node: &Node) -> ApiResult<SigningRequests> {
    let control = confirmed_control(node).await?;
    let cluster = &control.topology.cluster;
    let trust = &control.topology.trust;
    let mut calls = Vec::new();
    for (_, member) in cluster.nodes() {
        if !trust.revoked.contains(&member.id) {
            calls.push(async move { (member, node.call(member.id, &GetApiCertificate).await) });
        }
    }
    let mut requests = SigningRequests {
        offline: signers(&control).map(|root| root.certificate.clone()).collect(),
        online: trust.online.iter().map(|root| root.certificate.clone()).collect(),
        nodes: Vec::new(),
        silent: Vec::new(),
    };
    for (member, response) in futures::future::join_all(calls).await {
        let node = member.name.clone();
        let host = member.api.host.to_string();
        match response {
            Ok(Some(certificate)) => requests.nodes.push(SigningRequest { node, host, certificate }),
            Ok(None) => {}
            Err(_) => requests.silent.push(node),
        }
    }
    Ok(requests)
}

/// Returns whether clients of an offline authority would accept what a node sends with this certificate.
fn is_trusted_by_clients(node: &Node, control: &ControlState, signed: &RootCertificate) -> bool {
    if !is_cross_certificate(&signed.certificate) {
        return signers(control).any(|root| is_issued_by(&signed.certificate, &root.certificate));
    }
    let online = control.topology.trust.online.iter().find(|root| root.key == signed.key);
    let sample = online.zip(control.secrets.authorities.get(&signed.key)).and_then(|(root, key)| {
        let online = CertificateAuthority::load(&root.certificate, &key.0).ok()?;
        online.issue_api_server(&[], &[], node.world.clock.wall_ms(), &*node.world.entropy).ok()
    });
    sample.map(|sample| sample.certificate_pem + &signed.certificate).is_some_and(|chain| {
        signers(control).any(|root| may_cross_sign(&root.certificate) && is_trusted_by(&chain, &root.certificate))
    })
}

/// Stores certificates of the offline authority, as PEM, and drops those that are of no use any more.
///
/// Nobody has to approve that: the holder of the authority's key could give clients any certificate anyway.
pub async fn store(service: &TopologyService, certificates: &[String], draft: AuditDraft) -> ApiResult<()> {
    let node = &service.node;
    let control = confirmed_control(node).await?;
    let now_ms = node.world.clock.wall_ms();
    let trust = &control.topology.trust;
    let count_max = trust.online.len() + control.topology.members.len();
    if certificates.len() > count_max {
        return Err(Problem::invalid("certificates", "at most one for each online authority and node"));
    }
    let mut signatures = BTreeMap::clone(&control.signatures);
    signatures.retain(|key, pem| {
        CertificateInfo::from_pem(pem).is_some_and(|parsed| parsed.not_after_ms > now_ms)
            && trust.retired.iter().all(|root| root.key != *key)
    });
    let mut keys = Vec::new();
    for pem in certificates {
        let is_valid = CertificateInfo::from_pem(pem)
            .is_some_and(|parsed| (parsed.not_before_ms..parsed.not_after_ms).contains(&now_ms));
        let Some(signed) = parse_roots(pem)
            .into_iter()
            .next()
            .filter(|parsed| is_valid && is_trusted_by_clients(node, &control, parsed))
        else {
            let reason = "a certificate is not of the cluster's offline authority, or is not valid now: check ca.key \
                       and your clock";
            return Err(Problem::invalid("certificates", reason));
        };
        keys.push(short_id(&signed.key));
        signatures.insert(signed.key, signed.certificate);
    }
    let draft = with_resource_and_values(draft, RESOURCE.into(), &serde_json::json!({"signed_offline": keys}));
    submit_secret_change(service, SecretChange::ReplaceSignatures(signatures), Vec::new(), draft).await
}
