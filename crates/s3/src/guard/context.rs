//! The state of one request that the guard and the handlers share.

use super::limited_body::LimitedBody;
use http::Extensions;
use model::TenantId;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

pub struct S3RequestContext {
    pub(super) request_id: u128,
    pub(super) body: LimitedBody,
    /// Set once the signature is verified.
    pub(super) operation: OnceLock<&'static str>,
    /// Set once there is a session.
    pub(super) tenant: OnceLock<TenantId>,
    /// Whether each item of a list of versions is a delete marker, in their order.
    pub delete_marker_flags: OnceLock<Vec<bool>>,
    is_keep_alive_allowed: AtomicBool,
}

impl S3RequestContext {
    pub(super) fn new(request_id: u128, body: LimitedBody) -> Self {
        Self {
            request_id,
            body,
            operation: OnceLock::new(),
            tenant: OnceLock::new(),
            delete_marker_flags: OnceLock::new(),
            is_keep_alive_allowed: AtomicBool::new(false),
        }
    }

    pub fn from_extensions(extensions: &Extensions) -> Arc<Self> {
        Arc::clone(extensions.get::<Arc<Self>>().expect("the guard gives every request a context"))
    }

    /// Allows the response to begin with `200 OK` before its outcome is known. Only copies and completions may do so,
    /// because their clients look for an error in the body.
    pub fn allow_keep_alive(&self) {
        self.is_keep_alive_allowed.store(true, Ordering::Relaxed);
    }

    pub(super) fn allows_keep_alive(&self) -> bool {
        self.is_keep_alive_allowed.load(Ordering::Relaxed)
    }
}

/// The extension that marks an upload from a form, whose size is not known in advance.
#[derive(Clone, Copy)]
pub struct FormUpload;
