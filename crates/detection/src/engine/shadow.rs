//! The output of alerts: they are raised, suppressed by a quota, or only counted because their rule is in shadow mode.

use super::{Detector, Effect};
use crate::alert::Alert;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum number of alerts that are kept for each rule in shadow.
pub const SHADOW_ALERTS_MAX: usize = 8;

/// The alerts that a rule in shadow would have raised since the detector was created. They are lost on a restart.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShadowAlerts {
    /// The number of alerts.
    pub count: u64,
    pub samples: Vec<Arc<Alert>>,
}

impl Detector {
    /// Returns the alerts that rules in shadow would have raised, by rule id.
    pub fn shadows(&self) -> &BTreeMap<Arc<str>, ShadowAlerts> {
        &self.shadows
    }

    /// Raises an alert unless its rule is in shadow mode, disabled for the tenant or over quota. Returns whether it
    /// did.
    pub(super) fn raise(&mut self, is_shadow: bool, alert: Arc<Alert>, effects: &mut Vec<Effect>) -> bool {
        if is_shadow {
            self.counts.shadowed += 1;
            let shadow = self.shadows.entry(alert.rule.id.clone()).or_default();
            shadow.count += 1;
            if shadow.samples.len() < SHADOW_ALERTS_MAX {
                shadow.samples.push(alert);
            }
            return false;
        }
        // A view holds a tenant's disabled rules and its quota. The platform's own alerts have neither.
        let view = if alert.tenant == self.options.tenant { None } else { self.rules.tenancy.view(&alert.tenant) };
        if view.is_some_and(|view| view.disabled.contains(&alert.rule.id)) {
            return false;
        }
        if let Some(view) = view
            && let Some(excess) = self.quotas.charge(view.alerts_max, &alert)
        {
            self.counts.over_quota += 1;
            if let Some(quota_alert) = excess.alert {
                self.counts.alerts += 1;
                effects.push(Effect::Alert(Arc::new(quota_alert)));
            }
            return false;
        }
        self.counts.alerts += 1;
        effects.push(Effect::Alert(alert));
        true
    }
}
