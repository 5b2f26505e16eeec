//! The obligations that a tenant's register puts on its people: acknowledging policies, and working on protected
//! devices.
//!
//! While one is unmet, the person's roles are withheld. Administrators keep theirs, or nobody could correct the
//! register.

use super::state::ControlState;
use identity::Account;
use identity::rights::WithheldReason;
use model::register::{RegisterEntry, kind, safeguard};
use std::sync::Arc;

/// The evidence that each device of a person needs.
pub const DEVICE_TOPICS: [&str; 2] = ["encryption", "malware-protection"];

impl ControlState {
    /// Returns the obligations that a person has not met, as one reason. Service accounts have none.
    pub fn unmet_obligation(&self, account: &Account, now_ms: u64) -> Option<WithheldReason> {
        WithheldReason::combine(self.unmet_obligations(account, now_ms))
    }

    pub(super) fn unmet_obligations(&self, account: &Account, now_ms: u64) -> Vec<WithheldReason> {
        if !self.registers.contains_key(&account.tenant) || self.profile(account.id).service_account.is_some() {
            return Vec::new();
        }
        let unacknowledged =
            self.required_policies(account).filter(|item| item.acknowledged_until(account.id) <= now_ms);
        let mut unmet: Vec<WithheldReason> =
            unacknowledged.map(|item| WithheldReason::Unacknowledged(item.content.id.clone())).collect();
        if self.safeguard(account.tenant, safeguard::DEVICES).is_none() {
            return unmet;
        }
        if self.devices(account).next().is_none() {
            unmet.push(WithheldReason::Device("no device of the person is registered: ask an administrator".into()));
        }
        for device in self.devices(account) {
            let topics: Vec<&str> =
                DEVICE_TOPICS.into_iter().filter(|item| !device.is_attested(item, now_ms)).collect();
            if !topics.is_empty() {
                let id = &device.content.id;
                let topics = topics.join(" and ");
                unmet.push(WithheldReason::Device(format!(
                    "the device {id} lacks recent evidence of {topics}: ask an administrator"
                )));
            }
        }
        unmet
    }

    /// Returns the times at which the register can change an account's rights by the clock alone.
    pub(super) fn register_deadlines(&self, account: &Account) -> Vec<u64> {
        let application = self.register(account.tenant).get(kind::APPLICATION, account.login.as_str());
        let expiring = self.agreement(account.tenant).into_iter().chain(application.map(|entry| &**entry));
        let mut deadlines: Vec<u64> = expiring.filter_map(|entry| entry.content.expires_ms).collect();
        deadlines.extend(self.required_policies(account).map(|policy| policy.acknowledged_until(account.id)));
        if self.safeguard(account.tenant, safeguard::DEVICES).is_some() {
            deadlines
                .extend(self.devices(account).flat_map(|device| &device.evidence).map(|evidence| evidence.expires_ms));
        }
        deadlines
    }

    fn required_policies(&self, account: &Account) -> impl Iterator<Item = &Arc<RegisterEntry>> + use<'_> {
        self.register(account.tenant).open_entries(kind::POLICY).filter(|policy| policy.field("required") == "yes")
    }

    /// Returns the open devices of a person.
    pub fn devices<'a>(&'a self, account: &'a Account) -> impl Iterator<Item = &'a Arc<RegisterEntry>> {
        self.register(account.tenant)
            .open_entries(kind::DEVICE)
            .filter(|device| device.field("user") == account.login.as_str())
    }
}
