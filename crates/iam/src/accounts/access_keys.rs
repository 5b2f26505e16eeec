//! The request for the access key of a session or of a service account's secret.

use super::Accounts;
use crate::types::S3Credentials;
use api::ApiResult;
use api::problem::Problem;
use api::types::Requester;
use machine::draft::AuditDraft;
use replica::call::{Call, CallRegistry};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const RESOURCE: &str = "s3-credentials";

/// Asks a node for the URL of its S3 endpoint.
#[derive(Serialize, Deserialize)]
struct S3EndpointRequest;

impl Call for S3EndpointRequest {
    const NAME: &'static str = "accounts.s3";
    const TIMEOUT: Duration = Duration::from_secs(1);
    const CROSSES_REGIONS: bool = true;
    type Response = Option<String>;
}

impl Accounts {
    pub fn register_calls(self: &Arc<Self>, calls: &mut CallRegistry) {
        calls.register(self, |topic, _, _: S3EndpointRequest| async move { Some(topic.s3_url.get().cloned()) });
    }

    async fn s3_endpoints(&self, requester: &Requester) -> BTreeMap<String, Vec<String>> {
        let cluster = self.node.cluster();
        let tenant = self.node.control().tenants.get(&requester.session.tenant()).cloned();
        let mut requests = Vec::new();
        let mut urls_by_region = BTreeMap::<String, Vec<String>>::new();
        for (region, member) in
            cluster.nodes().filter(|(region, _)| tenant.as_ref().is_some_and(|stored| stored.allows_region(region.id)))
        {
            requests.push(async {
                Some((region.name.clone(), self.node.call(member.id, &S3EndpointRequest).await.ok()??))
            });
        }
        for (region, url) in BTreeSet::from_iter(futures::future::join_all(requests).await.into_iter().flatten()) {
            urls_by_region.entry(region).or_default().push(url);
        }
        urls_by_region
    }

    /// Returns the caller's credentials for S3, which are the same each time.
    pub async fn s3_credentials(&self, requester: &Requester) -> ApiResult<S3Credentials> {
        // Otherwise a ticket or a presigned link would lead to the secret behind it.
        if requester.caller.access_key.is_some() {
            let reason = "credentials for S3 need a bearer token";
            return Err(self.node.deny(requester, RESOURCE.to_owned(), reason, Problem::forbidden(reason)).await);
        }
        if requester.session.account().must_change {
            return Err(Problem::MustChangePassword);
        }
        let (access_key_id, secret_access_key) = self.node.s3_credentials(&requester.session)?;
        let draft = self.node.caller_draft(requester, audit::Action::CredentialsCreate);
        self.node
            .write_audit(requester.session.tenant(), AuditDraft { resource: Some(RESOURCE.into()), ..draft })
            .await?;
        Ok(S3Credentials {
            access_key_id,
            secret_access_key,
            expires_ms: requester.session.expires_ms(),
            // boto3 presigns with SigV2 for names such as `eu-west-1`, and refuses names with an underscore.
            region: self.node.region.name.replace(['-', '_'], ""),
            endpoint: self.s3_url.get().cloned(),
            endpoints: self.s3_endpoints(requester).await,
        })
    }
}
