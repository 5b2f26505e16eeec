//! Object lock: the settings of a bucket, and the retention and the legal hold of a version.

use super::endpoint::Endpoint;
use super::metadata::{hold_name, mode_name, parse_hold, parse_mode};
use crate::error::{EndpointError, Result};
use crate::time;
use api::types::Requester;
use http::StatusCode;
use identity::Action;
use model::bucket::{BucketSettings, DefaultRetention, LockMode, RETENTION_DAYS_MAX};
use recordings::Error;
use recordings::lifecycle::lock::LockChange;
use recordings::row::{Lock, Retention};
use s3s::dto::{self, ObjectLockEnabled, ObjectLockRetentionMode};
use s3s::{S3ErrorCode as Code, S3Request, S3Response};

const YEAR_DAYS: u32 = 365;

pub async fn settings(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::GetObjectLockConfigurationInput>,
) -> Result<S3Response<dto::GetObjectLockConfigurationOutput>> {
    let settings = endpoint.view_bucket(requester, &request.input.bucket).await?.settings;
    if !settings.has_lock {
        return Err(EndpointError::new(
            Code::ObjectLockConfigurationNotFoundError,
            Error::ObjectLockDisabled.to_string(),
        ));
    }
    let rule = settings.default_retention.map(|DefaultRetention { mode, days, is_in_years }| dto::ObjectLockRule {
        default_retention: Some(dto::DefaultRetention {
            mode: Some(ObjectLockRetentionMode::from_static(mode_name(mode))),
            days: (!is_in_years).then_some(days.cast_signed()),
            years: is_in_years.then_some((days / YEAR_DAYS).cast_signed()),
        }),
    });
    let object_lock_enabled = Some(ObjectLockEnabled::from_static(ObjectLockEnabled::ENABLED));
    let object_lock_configuration = Some(dto::ObjectLockConfiguration { object_lock_enabled, rule });
    Ok(S3Response::new(dto::GetObjectLockConfigurationOutput { object_lock_configuration }))
}

/// Turns object lock on, and replaces the default retention.
pub async fn enable(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::PutObjectLockConfigurationInput>,
) -> Result<S3Response<dto::PutObjectLockConfigurationOutput>> {
    let requested = request.input.object_lock_configuration.unwrap_or_default();
    if requested.object_lock_enabled.is_none_or(|status| status.as_str() != ObjectLockEnabled::ENABLED) {
        return Err(malformed_xml("ObjectLockEnabled must be Enabled: object lock cannot be turned off"));
    }
    let default_retention =
        requested.rule.and_then(|rule| rule.default_retention).map(parse_default_retention).transpose()?;
    let change = move |settings: &mut BucketSettings, _: &mut _| {
        *settings = BucketSettings { has_lock: true, default_retention, ..*settings };
    };
    endpoint.recordings.configure_bucket(requester, &request.input.bucket, change).await?;
    Ok(S3Response::new(Default::default()))
}

pub async fn retention(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::GetObjectRetentionInput>,
) -> Result<S3Response<dto::GetObjectRetentionOutput>> {
    let input = request.input;
    let lock = view_lock(endpoint, requester, &input.bucket, &input.key, input.version_id.as_deref()).await?;
    let Some(Retention { mode, until_ms }) = lock.retention else {
        return Err(EndpointError::new(Code::NoSuchObjectLockConfiguration, "the version has no retention"));
    };
    let mode = Some(ObjectLockRetentionMode::from_static(mode_name(mode)));
    let retention = Some(dto::ObjectLockRetention { mode, retain_until_date: Some(time::timestamp(until_ms)) });
    Ok(S3Response::new(dto::GetObjectRetentionOutput { retention }))
}

pub async fn set_retention(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::PutObjectRetentionInput>,
) -> Result<S3Response<dto::PutObjectRetentionOutput>> {
    let input = request.input;
    let recordings = &endpoint.recordings;
    let bucket = recordings.authorize_bucket(requester, Action::RecordWrite, &input.bucket).await?;
    let retention = match input.retention.unwrap_or_default() {
        dto::ObjectLockRetention { mode: None, retain_until_date: None } => None,
        dto::ObjectLockRetention { mode, retain_until_date: Some(until) } => {
            Some(Retention { mode: required_mode(mode)?, until_ms: time::unix_ms(&until) })
        }
        _ => return Err(malformed_xml("a retention needs a RetainUntilDate")),
    };
    let version = (input.key.as_str(), input.version_id.as_deref());
    let change = LockChange::Retain(retention);
    recordings
        .change_lock(requester, &bucket, version, change, input.bypass_governance_retention == Some(true))
        .await?;
    Ok(S3Response::new(Default::default()))
}

pub async fn hold(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::GetObjectLegalHoldInput>,
) -> Result<S3Response<dto::GetObjectLegalHoldOutput>> {
    let input = request.input;
    let lock = view_lock(endpoint, requester, &input.bucket, &input.key, input.version_id.as_deref()).await?;
    let status = Some(dto::ObjectLockLegalHoldStatus::from_static(hold_name(lock.is_held)));
    Ok(S3Response::new(dto::GetObjectLegalHoldOutput { legal_hold: Some(dto::ObjectLockLegalHold { status }) }))
}

pub async fn set_hold(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::PutObjectLegalHoldInput>,
) -> Result<S3Response<dto::PutObjectLegalHoldOutput>> {
    let input = request.input;
    let recordings = &endpoint.recordings;
    let bucket = recordings.authorize_bucket(requester, Action::RecordWrite, &input.bucket).await?;
    let is_held = input.legal_hold.and_then(|hold| parse_hold(hold.status?.as_str()));
    let change = LockChange::Hold(is_held.ok_or_else(|| malformed_xml("Status must be ON or OFF"))?);
    recordings
        .change_lock(requester, &bucket, (input.key.as_str(), input.version_id.as_deref()), change, false)
        .await?;
    Ok(S3Response::new(Default::default()))
}

/// Returns the lock of a version, which is about to be shown.
async fn view_lock(
    endpoint: &Endpoint,
    requester: &Requester,
    bucket: &str,
    name: &str,
    version: Option<&str>,
) -> Result<Lock> {
    let bucket = endpoint.recordings.authorize_bucket(requester, Action::RecordRead, bucket).await?;
    if !bucket.settings.has_lock {
        return Err(Error::ObjectLockDisabled.into());
    }
    let version = endpoint.recordings.find_version(requester, &bucket, name, version).await?;
    endpoint.recordings.audit_view(requester, &bucket, &version).await?;
    Ok(version.lock)
}

fn parse_default_retention(requested: dto::DefaultRetention) -> Result<DefaultRetention> {
    let mode = required_mode(requested.mode)?;
    let days = match (requested.days, requested.years) {
        (Some(days), None) => i64::from(days),
        (None, Some(years)) => i64::from(years) * i64::from(YEAR_DAYS),
        _ => return Err(malformed_xml("a default retention needs either Days or Years")),
    };
    let Some(days) = u32::try_from(days).ok().filter(|days| (1..=RETENTION_DAYS_MAX).contains(days)) else {
        let message = "a default retention is between a day and a hundred years";
        return Err(EndpointError::custom("InvalidRetentionPeriod", StatusCode::BAD_REQUEST, message));
    };
    Ok(DefaultRetention { mode, days, is_in_years: requested.years.is_some() })
}

fn required_mode(mode: Option<ObjectLockRetentionMode>) -> Result<LockMode> {
    mode.and_then(|mode| parse_mode(mode.as_str()))
        .ok_or_else(|| malformed_xml("Mode must be GOVERNANCE or COMPLIANCE"))
}

fn malformed_xml(message: &'static str) -> EndpointError {
    EndpointError::new(Code::MalformedXML, message)
}
