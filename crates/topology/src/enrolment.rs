//! The request of a node that joins: it presents a token and its public keys, and gets its certificates.

use crate::join::{Applicant, NodeAddresses, token_hash};
use crate::service::TopologyService;
use crate::trust;
use crate::types::{JoinRequest, JoinResponse};
use api::extract::{AnonymousJson, NoQuery, State, UnverifiedCaller};
use api::response::json;
use api::{ApiResult, Problem, UnavailableReason};
use axum::response::Response;
use http::StatusCode;
use machine::compat::FeatureVersion;
use model::address::Host;
use model::topology::{CertificateUse, RegionState};
use model::{RegionId, Topology};
use replica::Node;
use replica::call::{Call, CallRegistry};
use replica::problems::{RETRY_AFTER, internal_problem};
use serde::{Deserialize, Serialize};
use std::fmt::Display;
use std::net::IpAddr;
use std::str::FromStr;
use std::sync::Arc;
use transport::join::JoinCredentials;
use transport::{NodeIdentity, Peer, SubjectKey};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

const NAMES_MAX: usize = 16;

/// Asks for the audit key of a region, with the secret of a token for it.
#[derive(Serialize, Deserialize)]
struct GetAuditKey([u8; 32]);

impl Call for GetAuditKey {
    const NAME: &'static str = "trust.audit-key";
    const CROSSES_REGIONS: bool = true;
    type Response = String;
}

pub(crate) fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, |node, _: Peer, GetAuditKey(secret)| async move {
        // The token was just redeemed, perhaps at another node, so catch up with the control group first.
        let now_ms = node.confirmed_now_ms().await?;
        let topology = node.topology();
        let token = topology.tokens.get(&token_hash(&secret))?;
        let is_valid = token.region == node.region.name && token.used_by.is_some() && token.expires_ms > now_ms;
        is_valid.then(|| node.audit_key.to_base64().as_str().to_owned())
    });
}

pub(crate) fn router() -> OpenApiRouter<Arc<TopologyService>> {
    OpenApiRouter::new().routes(routes!(join_cluster))
}

/// Join the cluster as a node
///
/// `holdfast join` sends this, after it has verified the server by the token. The same key may repeat it.
#[utoipa::path(post, path = "/v1/join", tag = "cluster", request_body = JoinRequest, security(()),
    responses((status = 200, body = JoinResponse)))]
async fn join_cluster(
    service: State<TopologyService>,
    UnverifiedCaller(caller): UnverifiedCaller,
    _: NoQuery,
    api::extract::LimitedJson(request): AnonymousJson<JoinRequest>,
) -> ApiResult<Response> {
    json(StatusCode::OK, &enrol(&service, caller.address, &request).await?)
}

fn parse_field<T: FromStr<Err: Display>>(field: &str, text: &str) -> ApiResult<T> {
    text.parse().map_err(|error: T::Err| Problem::invalid(field, error.to_string()))
}

fn unavailable(detail: &str) -> Problem {
    Problem::unavailable(UnavailableReason::Timeout, detail, RETRY_AFTER)
}

async fn enrol(service: &TopologyService, client_address: IpAddr, request: &JoinRequest) -> ApiResult<JoinResponse> {
    let node = &service.node;
    // Validate everything before the token is used up.
    let secret = parse_field::<JoinCredentials>("token", &request.token)?.secret;
    let parse_key = |field: &str, pem: &str| {
        SubjectKey::from_request(pem).map_err(|error| Problem::invalid(field, error.to_string()))
    };
    let link_key = parse_key("link_request", &request.link_request)?;
    let api_key = parse_key("api_request", &request.api_request)?;
    let link = parse_field("link", &request.link)?;
    let api = parse_field("api", &request.api)?;
    let addresses = NodeAddresses { link, api, metrics: parse_field("metrics", &request.metrics)? };
    if request.names.len() > NAMES_MAX {
        return Err(Problem::invalid("names", format!("at most {NAMES_MAX}")));
    }
    let mut hosts: Vec<Host> = request.names.iter().map(|name| parse_field("names", name)).collect::<ApiResult<_>>()?;
    if !is_compatible_version(request.feature_version, node.control().feature_version) {
        // Only the holder of a valid token learns the version. Others get the usual error for an unknown token below.
        node.confirmed_now_ms().await;
        if node.topology().tokens.contains_key(&token_hash(&secret)) {
            let version = JoinRequest::FEATURE_VERSION;
            let reason =
                format!("this release is too old or too new: install the cluster's, with feature version {version}");
            return Err(Problem::conflict(reason));
        }
    }
    let (id, _) = service
        .redeem_token(&Applicant {
            secret,
            key_hash: link_key.fingerprint(),
            addresses,
            source_address: client_address,
        })
        .await?;

    let control_unavailable = || unavailable("the control plane is not available");
    service.ensure_authority().await.map_err(|_| control_unavailable())?;
    let now_ms = node.confirmed_now_ms().await.ok_or_else(control_unavailable)?;
    let control = node.control();
    let topology: &Topology = &control.topology;
    let identity = NodeIdentity::from_cluster(&topology.cluster, id).filter(|_| !topology.trust.revoked.contains(&id));
    let identity = identity.ok_or_else(|| Problem::forbidden("this node was removed or revoked"))?;
    let audit_key = match topology.regions.get(&identity.region) {
        Some(RegionState::Joining { founder }) if *founder == id => None,
        _ => Some(fetch_audit_key(node, identity.region, secret).await?),
    };
    hosts.extend(topology.cluster.node(id).map(|(_, joined)| joined.api.host.clone()));
    let issuer =
        |usage| trust::issuer(&topology.trust, &control, usage).ok_or_else(|| unavailable("there is no authority yet"));
    let entropy = &*node.world.entropy;
    let link = issuer(CertificateUse::Link)?.certify_node(&identity, &link_key, now_ms, entropy);
    let api = issuer(CertificateUse::Api)?.certify_api_server(&hosts, &api_key, now_ms, entropy);
    let api = api.map(|pem| pem + trust::cross_certificate(&topology.trust, &control).unwrap_or_default());
    let mut cluster = topology.cluster.clone();
    for region in &mut cluster.regions {
        region.incarnation = control.incarnation(region);
    }
    Ok(JoinResponse {
        id: id.get(),
        name: identity.node_name,
        region: identity.region_name,
        topology: hex::encode(model::codec::encode(topology)),
        cluster: cluster.to_toml(),
        link_certificate: link.map_err(|error| internal_problem("a link's certificate could not be issued", &error))?,
        api_certificate: api.map_err(|error| internal_problem("an API's certificate could not be issued", &error))?,
        authorities: trust::authority_certificates(topology),
        audit_key,
        archive: service.archive_section.get().cloned().unwrap_or_default(),
    })
}

async fn fetch_audit_key(node: &Node, region: RegionId, secret: [u8; 32]) -> ApiResult<String> {
    let response = node.call_region(region, node.home_group_id(), &GetAuditKey(secret)).await;
    response.ok_or_else(|| unavailable("no node of the region responds, and only they have its audit key"))
}

/// Returns whether a release with this feature version may join. The cluster can switch to this node's version at any
/// time, so no older one may.
fn is_compatible_version(feature_version: Option<u8>, cluster_version: FeatureVersion) -> bool {
    feature_version
        .is_some_and(|version| (FeatureVersion::NEWEST.number()..=cluster_version.number() + 1).contains(&version))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_nodes_of_current_or_next_release_may_join() {
        let current = JoinRequest::FEATURE_VERSION;
        let versions = [None, Some(current - 1), Some(current), Some(current + 1), Some(current + 2)];
        assert_eq!(
            versions.map(|version| is_compatible_version(version, FeatureVersion::OLDEST_PEER)),
            [false, false, true, false, false]
        );
        assert_eq!(
            versions.map(|version| is_compatible_version(version, FeatureVersion::NEWEST)),
            [false, false, true, true, false]
        );
    }
}
