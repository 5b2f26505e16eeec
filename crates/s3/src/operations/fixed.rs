//! The settings that are the same for every bucket: it is private and encrypted. Tools read them in passing.

use super::attributes::view_version;
use super::endpoint::Endpoint;
use crate::error::{EndpointError, Result};
use crate::guard::{REASON_ACLS, REASON_CORS};
use api::types::Requester;
use s3s::{S3ErrorCode as Code, S3Request, S3Response, dto};

/// Returns the default document, which turns nothing on.
pub fn empty<T: Default>() -> Result<T> {
    Ok(T::default())
}

pub fn absent<T>(code: Code) -> Result<T> {
    Err(EndpointError::new(code, "the bucket has no such setting"))
}

/// Refuses to delete a fixed setting, with the error code after which tools stop waiting for it to disappear.
pub fn not_removable<T>(code: &'static str) -> Result<T> {
    let message = "the bucket has no such setting of its own: that of all buckets stays";
    Err(EndpointError::custom(code, http::StatusCode::NOT_FOUND, message))
}

pub const fn policy_status() -> Result<dto::GetBucketPolicyStatusOutput> {
    Ok(dto::GetBucketPolicyStatusOutput { policy_status: Some(dto::PolicyStatus { is_public: Some(false) }) })
}

pub fn payer() -> Result<dto::GetBucketRequestPaymentOutput> {
    Ok(dto::GetBucketRequestPaymentOutput { payer: Some(dto::Payer::from_static("BucketOwner")) })
}

pub const fn public_access() -> Result<dto::GetPublicAccessBlockOutput> {
    let on = Some(true);
    let config = dto::PublicAccessBlockConfiguration {
        block_public_acls: on,
        block_public_policy: on,
        ignore_public_acls: on,
        restrict_public_buckets: on,
    };
    Ok(dto::GetPublicAccessBlockOutput { public_access_block_configuration: Some(config) })
}

pub fn ownership() -> Result<dto::GetBucketOwnershipControlsOutput> {
    let rules =
        vec![dto::OwnershipControlsRule { object_ownership: dto::ObjectOwnership::from_static("BucketOwnerEnforced") }];
    Ok(dto::GetBucketOwnershipControlsOutput { ownership_controls: Some(dto::OwnershipControls { rules }) })
}

pub fn encryption() -> Result<dto::GetBucketEncryptionOutput> {
    let default =
        dto::ServerSideEncryptionByDefault { kms_master_key_id: None, sse_algorithm: super::metadata::encryption() };
    let rules = vec![dto::ServerSideEncryptionRule {
        apply_server_side_encryption_by_default: Some(default),
        bucket_key_enabled: Some(false),
    }];
    Ok(dto::GetBucketEncryptionOutput {
        server_side_encryption_configuration: Some(dto::ServerSideEncryptionConfiguration { rules }),
    })
}

pub async fn cors(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::GetBucketCorsInput>,
) -> Result<S3Response<dto::GetBucketCorsOutput>> {
    endpoint.view_bucket(requester, &request.input.bucket).await?;
    let Some(rule) = cors_rule(endpoint) else { return absent(Code::NoSuchCORSConfiguration) };
    Ok(S3Response::new(dto::GetBucketCorsOutput { cors_rules: Some(vec![rule]) }))
}

/// Accepts the rule that every bucket has.
pub async fn set_cors(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::PutBucketCorsInput>,
) -> Result<S3Response<dto::PutBucketCorsOutput>> {
    endpoint.view_bucket(requester, &request.input.bucket).await?;
    let sorted = |mut rule: dto::CORSRule| {
        rule.allowed_origins.sort();
        rule.allowed_methods.sort();
        rule
    };
    if !request.input.cors_configuration.cors_rules.into_iter().map(sorted).eq(cors_rule(endpoint).map(sorted)) {
        return Err(EndpointError::new(
            Code::NotImplemented,
            format!("a bucket has no CORS rules of its own; {REASON_CORS}"),
        ));
    }
    empty().map(S3Response::new)
}

fn cors_rule(endpoint: &Endpoint) -> Option<dto::CORSRule> {
    let allowed_origins = endpoint.options.origins.to_strings();
    let wildcard = || Some(vec!["*".into()]);
    (!allowed_origins.is_empty()).then(|| dto::CORSRule {
        allowed_origins,
        allowed_methods: ["GET", "HEAD", "POST", "PUT", "DELETE"].map(String::from).into(),
        allowed_headers: wildcard(),
        expose_headers: wildcard(),
        ..Default::default()
    })
}

pub async fn bucket_acl(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::GetBucketAclInput>,
) -> Result<S3Response<dto::GetBucketAclOutput>> {
    endpoint.view_bucket(requester, &request.input.bucket).await?;
    Ok(S3Response::new(dto::GetBucketAclOutput {
        grants: Some(grants(endpoint.owner(requester))),
        owner: Some(endpoint.owner(requester)),
    }))
}

pub async fn object_acl(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::GetObjectAclInput>,
) -> Result<S3Response<dto::GetObjectAclOutput>> {
    let input = request.input;
    let owner = endpoint.owner(requester);
    view_version(endpoint, requester, &input.bucket, &input.key, input.version_id.as_deref()).await?;
    Ok(S3Response::new(dto::GetObjectAclOutput {
        grants: Some(grants(owner.clone())),
        owner: Some(owner),
        request_charged: None,
    }))
}

pub async fn set_bucket_acl(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::PutBucketAclInput>,
) -> Result<S3Response<dto::PutBucketAclOutput>> {
    endpoint.view_bucket(requester, &request.input.bucket).await?;
    require_private_acl(request.input.access_control_policy, &endpoint.owner(requester))
}

pub async fn set_object_acl(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::PutObjectAclInput>,
) -> Result<S3Response<dto::PutObjectAclOutput>> {
    let input = request.input;
    view_version(endpoint, requester, &input.bucket, &input.key, input.version_id.as_deref()).await?;
    require_private_acl(input.access_control_policy, &endpoint.owner(requester))
}

fn grants(dto::Owner { display_name, id }: dto::Owner) -> Vec<dto::Grant> {
    let grantee = dto::Grantee {
        display_name,
        id,
        type_: dto::Type::from_static("CanonicalUser"),
        email_address: None,
        uri: None,
    };
    vec![dto::Grant { grantee: Some(grantee), permission: Some(dto::Permission::from_static("FULL_CONTROL")) }]
}

/// Accepts the ACL that everything has. The guard has refused other ones in headers.
fn require_private_acl<T: Default>(
    policy: Option<dto::AccessControlPolicy>,
    owner: &dto::Owner,
) -> Result<S3Response<T>> {
    let owner_id = policy.as_ref().and_then(|policy| policy.owner.as_ref()?.id.as_ref());
    let keeps_owner = owner_id.is_none_or(|id| Some(id) == owner.id.as_ref());
    match policy.map(|policy| policy.grants.unwrap_or_default()).as_deref() {
        Some([dto::Grant { grantee: Some(grantee), permission: Some(permission) }])
            if keeps_owner
                && grantee.id == owner.id
                && grantee.uri.is_none()
                && grantee.email_address.is_none()
                && permission.as_str() == "FULL_CONTROL" => {}
        None => {}
        Some(_) => return Err(EndpointError::new(Code::AccessControlListNotSupported, REASON_ACLS)),
    }
    empty().map(S3Response::new)
}
