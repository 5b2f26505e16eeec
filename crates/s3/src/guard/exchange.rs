//! The state of one request that the guard and the handlers share.

use super::intake::Intake;
use http::Extensions;
use model::TenantId;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

pub struct Exchange {
    pub(super) id: u128,
    pub(super) intake: Intake,
    /// Set once the signature is verified.
    pub(super) operation: OnceLock<&'static str>,
    /// Set once there is a session.
    pub(super) tenant: OnceLock<TenantId>,
    /// Whether each item of a list of versions is a delete marker, in their order.
    pub markers: OnceLock<Vec<bool>>,
    is_long: AtomicBool,
}

impl Exchange {
    pub(super) fn new(id: u128, intake: Intake) -> Self {
        Self {
            id,
            intake,
            operation: OnceLock::new(),
            tenant: OnceLock::new(),
            markers: OnceLock::new(),
            is_long: AtomicBool::new(false),
        }
    }

    pub fn of(extensions: &Extensions) -> Arc<Self> {
        Arc::clone(extensions.get::<Arc<Self>>().expect("the guard gives every request a context"))
    }

    /// Lets the response begin with `200 OK` before its outcome is known. Only for copies and completions, whose
    /// clients look for an error in the body.
    pub fn allow_keep_alive(&self) {
        self.is_long.store(true, Ordering::Relaxed);
    }

    pub(super) fn allows_keep_alive(&self) -> bool {
        self.is_long.load(Ordering::Relaxed)
    }
}

/// The extension that marks an upload from a form, whose size is not known in advance.
#[derive(Clone, Copy)]
pub struct Form;
