//! The duties that a tenant's register puts on its people: acknowledging policies, and working on protected devices.
//!
//! While one is unmet, the person's roles are withheld. Administrators keep theirs, or nobody could mend the register.

use super::state::Control;
use identity::Account;
use identity::rights::Withheld;
use model::register::{Entry, kind, safeguard};
use std::sync::Arc;

/// The evidence that each device of a person needs.
pub const DEVICE_TOPICS: [&str; 2] = ["encryption", "malware-protection"];

impl Control {
    /// Returns the first duty that a person has not met. Service accounts have none.
    pub fn unmet_duty(&self, account: &Account, now_ms: u64) -> Option<Withheld> {
        if !self.registers.contains_key(&account.tenant) || self.profile(account.id).program.is_some() {
            return None;
        }
        if let Some(policy) = self.required_policies(account).find(|one| one.acknowledged_until(account.id) <= now_ms) {
            return Some(Withheld::Unacknowledged(policy.content.id.clone()));
        }
        self.safeguard(account.tenant, safeguard::DEVICES)?;
        let mut devices = self.devices(account).peekable();
        if devices.peek().is_none() {
            return Some(Withheld::Device("no device of the person is registered".into()));
        }
        let lack = |device: &Arc<Entry>| {
            let topic = DEVICE_TOPICS.into_iter().find(|topic| !device.is_attested(topic, now_ms))?;
            Some(Withheld::Device(format!("the device {} lacks recent evidence of {topic}", device.content.id)))
        };
        devices.find_map(lack)
    }

    /// Returns the times at which the register can change an account's rights by the clock alone.
    pub(super) fn register_times(&self, account: &Account) -> Vec<u64> {
        let application = self.register(account.tenant).get(kind::APPLICATION, account.login.as_str());
        let ends = self.agreement(account.tenant).into_iter().chain(application.map(|entry| &**entry));
        let mut times: Vec<u64> = ends.filter_map(|entry| entry.content.expires_ms).collect();
        times.extend(self.required_policies(account).map(|policy| policy.acknowledged_until(account.id)));
        if self.safeguard(account.tenant, safeguard::DEVICES).is_some() {
            times.extend(self.devices(account).flat_map(|device| &device.evidence).map(|one| one.expires_ms));
        }
        times
    }

    fn required_policies(&self, account: &Account) -> impl Iterator<Item = &Arc<Entry>> + use<'_> {
        self.register(account.tenant).open(kind::POLICY).filter(|policy| policy.field("required") == "yes")
    }

    fn devices<'a>(&'a self, account: &'a Account) -> impl Iterator<Item = &'a Arc<Entry>> {
        self.register(account.tenant).open(kind::DEVICE).filter(|device| device.field("user") == account.login.as_str())
    }
}
