//! The request of a node that joins: it presents a token and its public keys, and gets its certificates.

use crate::join::{Addresses, Applicant, hash};
use crate::manager::Manager;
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
struct AuditKey([u8; 32]);

impl Call for AuditKey {
    const NAME: &'static str = "trust.audit-key";
    const CROSSES_REGIONS: bool = true;
    type Response = String;
}

pub(crate) fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, |node, _: Peer, AuditKey(secret)| async move {
        // The token was just redeemed, perhaps at another node, so catch up with the control group first.
        let now_ms = node.confirmed_now_ms().await?;
        let topology = node.topology();
        let token = topology.tokens.get(&hash(&secret))?;
        let is_valid = token.region == node.region.name && token.used_by.is_some() && token.expires_ms > now_ms;
        is_valid.then(|| node.audit_key.to_base64().as_str().to_owned())
    });
}

pub(crate) fn router() -> OpenApiRouter<Arc<Manager>> {
    OpenApiRouter::new().routes(routes!(join_cluster))
}

/// Join the cluster as a node
///
/// `holdfast join` sends this, after it has verified the server by the token. The same key may repeat it.
#[utoipa::path(post, path = "/v1/join", tag = "cluster", request_body = JoinRequest, security(()),
    responses((status = 200, body = JoinResponse)))]
async fn join_cluster(
    topic: State<Manager>,
    UnverifiedCaller(caller): UnverifiedCaller,
    _: NoQuery,
    api::extract::LimitedJson(request): AnonymousJson<JoinRequest>,
) -> ApiResult<Response> {
    json(StatusCode::OK, &enrol(&topic, caller.address, &request).await?)
}

fn parse<T: FromStr<Err: Display>>(at: &str, text: &str) -> ApiResult<T> {
    text.parse().map_err(|error: T::Err| Problem::invalid(at, error.to_string()))
}

fn unavailable(detail: &str) -> Problem {
    Problem::unavailable(UnavailableReason::Timeout, detail, RETRY_AFTER)
}

async fn enrol(manager: &Manager, from: IpAddr, request: &JoinRequest) -> ApiResult<JoinResponse> {
    let node = &manager.node;
    // Validate everything before the token is used up.
    let secret = parse::<JoinCredentials>("token", &request.token)?.secret;
    let key =
        |at: &str, pem: &str| SubjectKey::from_request(pem).map_err(|error| Problem::invalid(at, error.to_string()));
    let link_key = key("link_request", &request.link_request)?;
    let api_key = key("api_request", &request.api_request)?;
    let link = parse("link", &request.link)?;
    let api = parse("api", &request.api)?;
    let addresses = Addresses { link, api, metrics: parse("metrics", &request.metrics)? };
    if request.names.len() > NAMES_MAX {
        return Err(Problem::invalid("names", format!("at most {NAMES_MAX}")));
    }
    let mut hosts: Vec<Host> = request.names.iter().map(|name| parse("names", name)).collect::<ApiResult<_>>()?;
    if !fits(request.feature_version, node.control().feature_version) {
        // Only the holder of a valid token learns the version. Others get the usual error for an unknown token below.
        node.confirmed_now_ms().await;
        if node.topology().tokens.contains_key(&hash(&secret)) {
            let own = JoinRequest::FEATURE_VERSION;
            let why = format!("this release is too old or too new: install the cluster's, with feature version {own}");
            return Err(Problem::conflict(why));
        }
    }
    let (id, _) = manager.redeem(&Applicant { secret, key: link_key.fingerprint(), addresses, from }).await?;

    let not_yet = || unavailable("the control plane is not available");
    manager.ensure_authority().await.map_err(|_| not_yet())?;
    let now_ms = node.confirmed_now_ms().await.ok_or_else(not_yet)?;
    let control = node.control();
    let topology: &Topology = &control.topology;
    let identity = NodeIdentity::from_cluster(&topology.cluster, id).filter(|_| !topology.trust.revoked.contains(&id));
    let identity = identity.ok_or_else(|| Problem::forbidden("this node was removed or revoked"))?;
    let audit_key = match topology.regions.get(&identity.region) {
        Some(RegionState::Joining { founder }) if *founder == id => None,
        _ => Some(audit_key(node, identity.region, secret).await?),
    };
    hosts.extend(topology.cluster.node(id).map(|(_, joined)| joined.api.host.clone()));
    let issuer =
        |of| trust::issuer(&topology.trust, &control, of).ok_or_else(|| unavailable("there is no authority yet"));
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
        authorities: trust::authorities(topology),
        audit_key,
        archive: manager.archive_section.get().cloned().unwrap_or_default(),
    })
}

async fn audit_key(node: &Node, region: RegionId, secret: [u8; 32]) -> ApiResult<String> {
    let found = node.call_region(region, node.home_group_id(), &AuditKey(secret)).await;
    found.ok_or_else(|| unavailable("no node of the region responds, and only they have its audit key"))
}

/// Returns whether a release with this feature version may join. The cluster can switch to this node's version at any
/// time, so no older one may.
fn fits(feature_version: Option<u8>, cluster: FeatureVersion) -> bool {
    feature_version.is_some_and(|version| (FeatureVersion::NEWEST.number()..=cluster.number() + 1).contains(&version))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_this_release_joins_and_the_next_one_after_the_upgrade() {
        let own = JoinRequest::FEATURE_VERSION;
        let versions = [None, Some(own - 1), Some(own), Some(own + 1), Some(own + 2)];
        assert_eq!(versions.map(|one| fits(one, FeatureVersion::OLDEST_PEER)), [false, false, true, false, false]);
        assert_eq!(versions.map(|one| fits(one, FeatureVersion::NEWEST)), [false, false, true, true, false]);
    }
}
