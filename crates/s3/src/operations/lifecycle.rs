//! Lifecycle rules. The retention period of a bucket appears as an additional rule, which no S3 request can change.

use super::endpoint::Endpoint;
use crate::error::{EndpointError, Result};
use crate::{headers, time};
use api::types::Requester;
use model::bucket::LifecycleRule;
use model::duration::DAY_MS;
use recordings::objects::Bucket;
use recordings::row::Version;
use s3s::{S3ErrorCode as Code, S3Request, S3Response, dto};

const RETENTION_RULE_ID: &str = "holdfast-retention";

pub async fn get(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::GetBucketLifecycleConfigurationInput>,
) -> Result<S3Response<dto::GetBucketLifecycleConfigurationOutput>> {
    let bucket = endpoint.view_bucket(requester, &request.input.bucket).await?;
    let rules: Vec<_> =
        bucket.limits.lifecycle.iter().cloned().chain(retention_rule(endpoint, &bucket)).map(rule_to_dto).collect();
    if rules.is_empty() {
        return Err(EndpointError::new(Code::NoSuchLifecycleConfiguration, "the bucket's recordings do not expire"));
    }
    let rules = Some(rules);
    let transition_default_minimum_object_size = Some(default_transition_size());
    Ok(S3Response::new(dto::GetBucketLifecycleConfigurationOutput { rules, transition_default_minimum_object_size }))
}

pub async fn put(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::PutBucketLifecycleConfigurationInput>,
) -> Result<S3Response<dto::PutBucketLifecycleConfigurationOutput>> {
    let (name, Some(config)) = (request.input.bucket, request.input.lifecycle_configuration) else {
        return Err(EndpointError::new(
            Code::MissingRequestBodyError,
            "the body is missing: use DELETE to remove all rules",
        ));
    };
    let mut rules = config.rules.into_iter().zip(1..).map(parse_rule).collect::<Result<Vec<_>>>()?;
    // Tools send back the rules that they have read.
    let imposed = retention_rule(endpoint, &endpoint.view_bucket(requester, &name).await?);
    rules.retain(|rule| Some(rule) != imposed.as_ref());
    if rules.iter().any(|rule| rule.id == RETENTION_RULE_ID) {
        return Err(EndpointError::new(
            Code::InvalidArgument,
            "only `holdfast retention change` changes the rule holdfast-retention",
        ));
    }
    endpoint.recordings.configure_bucket(requester, &name, |_, limits| limits.lifecycle = rules).await?;
    let transition_default_minimum_object_size = Some(default_transition_size());
    Ok(S3Response::new(dto::PutBucketLifecycleConfigurationOutput { transition_default_minimum_object_size }))
}

pub async fn delete(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::DeleteBucketLifecycleInput>,
) -> Result<S3Response<dto::DeleteBucketLifecycleOutput>> {
    endpoint
        .recordings
        .configure_bucket(requester, &request.input.bucket, |_, limits| limits.lifecycle.clear())
        .await?;
    Ok(S3Response::new(Default::default()))
}

pub fn set_expiration(endpoint: &Endpoint, response_headers: &mut http::HeaderMap, bucket: &Bucket, version: &Version) {
    let imposed = retention_rule(endpoint, bucket);
    let rules = bucket.limits.matching_rules(&version.name).chain(&imposed);
    if let Some((days, id)) = rules.filter_map(|rule| Some((rule.expire_days?, &rule.id))).min() {
        let date = time::http_date(version.created_ms.next_multiple_of(1_000) + u64::from(days) * DAY_MS);
        headers::set(
            response_headers,
            "x-amz-expiration",
            &format!("expiry-date=\"{date}\", rule-id=\"{}\"", headers::escape(id)),
        );
    }
}

/// Returns Amazon's default. It means nothing without transitions, but Terraform waits until it has read it.
fn default_transition_size() -> dto::TransitionDefaultMinimumObjectSize {
    dto::TransitionDefaultMinimumObjectSize::from_static("all_storage_classes_128K")
}

fn retention_rule(endpoint: &Endpoint, bucket: &Bucket) -> Option<LifecycleRule> {
    let days = endpoint.recordings.node.control().imposed_retention_ms(bucket.tenant.id, bucket.id)?.div_ceil(DAY_MS);
    Some(LifecycleRule {
        id: RETENTION_RULE_ID.into(),
        is_enabled: true,
        expire_days: days.try_into().ok(),
        ..LifecycleRule::default()
    })
}

/// Parses the supported members of a rule. The guard has already refused all others.
fn parse_rule((rule, number): (dto::LifecycleRule, u32)) -> Result<LifecycleRule> {
    let filter = rule.filter.unwrap_or_default();
    let expiration = rule.expiration.unwrap_or_default();
    let noncurrent = rule.noncurrent_version_expiration.unwrap_or_default();
    let mut prefixes = filter.prefix.into_iter().chain(rule.prefix).filter(|prefix| !prefix.is_empty());
    let (prefix, None, "Enabled" | "Disabled") =
        (prefixes.next().unwrap_or_default(), prefixes.next(), rule.status.as_str())
    else {
        return Err(EndpointError::new(
            Code::MalformedXML,
            "a rule takes one Prefix, and the Status Enabled or Disabled",
        ));
    };
    let abort_days = rule.abort_incomplete_multipart_upload.and_then(|abort| abort.days_after_initiation);
    let [expire_days, noncurrent_days, abort_days] =
        [expiration.days, noncurrent.noncurrent_days, abort_days].map(|days| days.map(i32::cast_unsigned));
    Ok(LifecycleRule {
        id: rule.id.filter(|id| !id.is_empty()).unwrap_or_else(|| format!("unnamed-{number}")),
        prefix,
        is_enabled: rule.status.as_str() == "Enabled",
        expire_days,
        noncurrent_days,
        abort_days,
        purges_markers: expiration.expired_object_delete_marker == Some(true),
    })
}

fn rule_to_dto(rule: LifecycleRule) -> dto::LifecycleRule {
    let [days, noncurrent_days, days_after_initiation] =
        [rule.expire_days, rule.noncurrent_days, rule.abort_days].map(|days| days.map(u32::cast_signed));
    let expiration = dto::LifecycleExpiration {
        days,
        date: None,
        expired_object_delete_marker: rule.purges_markers.then_some(true),
    };
    dto::LifecycleRule {
        id: Some(rule.id),
        filter: Some(dto::LifecycleRuleFilter { prefix: Some(rule.prefix), ..Default::default() }),
        status: dto::ExpirationStatus::from_static(if rule.is_enabled { "Enabled" } else { "Disabled" }),
        expiration: (days.is_some() || rule.purges_markers).then_some(expiration),
        noncurrent_version_expiration: noncurrent_days
            .map(|_| dto::NoncurrentVersionExpiration { noncurrent_days, newer_noncurrent_versions: None }),
        abort_incomplete_multipart_upload: days_after_initiation
            .map(|_| dto::AbortIncompleteMultipartUpload { days_after_initiation }),
        prefix: None,
        transitions: None,
        noncurrent_version_transitions: None,
    }
}
