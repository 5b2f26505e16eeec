//! Transfers: whether a tenant's data may go to a recipient. Sinks, exports and backups are all checked here.
//!
//! The reasons are shown to the tenant, so they never name another one.

use super::state::ControlState;
use identity::Account;
use model::TenantId;
use model::register::{Register, RegisterEntry, kind, safeguard};

/// The category of events, and of alerts and incidents about them.
pub const SECURITY_EVENTS: &str = "security-events";
/// The kind of the entries that a recipient's field `nda` names.
const NDA_KIND: &str = "nda";
/// The countries of the European Economic Area (ISO 3166-1): those of the EU, Iceland, Liechtenstein and Norway.
const EEA_COUNTRIES: [&str; 30] = [
    "AT", "BE", "BG", "CY", "CZ", "DE", "DK", "EE", "ES", "FI", "FR", "GR", "HR", "HU", "IE", "IS", "IT", "LI", "LT",
    "LU", "LV", "MT", "NL", "NO", "PL", "PT", "RO", "SE", "SI", "SK",
];

/// The countries with an adequacy decision of the European Commission (GDPR article 45).
const ADEQUACY_COUNTRIES: [&str; 15] =
    ["AD", "AR", "CA", "CH", "FO", "GB", "GG", "IL", "IM", "JE", "JP", "KR", "NZ", "US", "UY"];

/// Returns whether a country, by its code, is in the European Economic Area.
pub fn is_in_eea(country: &str) -> bool {
    EEA_COUNTRIES.iter().any(|code| code.eq_ignore_ascii_case(country))
}

pub fn has_adequacy_decision(country: &str) -> bool {
    ADEQUACY_COUNTRIES.contains(&country)
}

/// A recipient, with the register that has it and its NDA.
#[derive(Clone, Copy)]
pub struct RegisteredRecipient<'a> {
    pub entry: &'a RegisterEntry,
    pub register: &'a Register,
}

impl ControlState {
    /// Returns whether sinks and backups must name a recipient for a tenant's data.
    pub fn needs_recipient(&self, tenant: TenantId) -> bool {
        self.safeguard(TenantId::PLATFORM, safeguard::RECIPIENTS).is_some() || self.needs_instructions(tenant)
    }

    /// Returns a recipient of the tenant's register or else of the platform's, even one that has ended.
    pub fn recipient(&self, tenant: TenantId, id: &str) -> Option<RegisteredRecipient<'_>> {
        [tenant, TenantId::PLATFORM].into_iter().find_map(|owner| {
            let register = self.register(owner);
            Some(RegisteredRecipient { entry: register.get(kind::RECIPIENT, id).map(|entry| &**entry)?, register })
        })
    }

    /// Returns the recipient to which an account belongs, also once its entry has ended.
    pub fn account_recipient(&self, account: &Account) -> Option<&str> {
        let application = self.register(account.tenant).get(kind::APPLICATION, account.login.as_str())?;
        Some(application.field("recipient")).filter(|id| !id.is_empty())
    }

    /// Returns the recipient of a sink or backup. The platform runs those, so no tenant's entry replaces its own.
    pub fn configured_recipient(&self, tenant: TenantId, id: &str) -> Option<RegisteredRecipient<'_>> {
        self.recipient(TenantId::PLATFORM, id).or_else(|| self.recipient(tenant, id))
    }

    /// Like [`Self::check_transfer`], for the recipient of a sink or backup.
    pub fn check_delivery(
        &self,
        tenant: TenantId,
        recipient: &str,
        categories: &[&str],
        now_ms: u64,
    ) -> Result<RegisteredRecipient<'_>, String> {
        self.check_recipient(tenant, (recipient, self.configured_recipient(tenant, recipient)), categories, now_ms)
    }

    /// Returns the recipient if it may get a tenant's data of these categories, or the reason why not.
    pub fn check_transfer(
        &self,
        tenant: TenantId,
        recipient: &str,
        categories: &[&str],
        now_ms: u64,
    ) -> Result<RegisteredRecipient<'_>, String> {
        self.check_recipient(tenant, (recipient, self.recipient(tenant, recipient)), categories, now_ms)
    }

    fn check_recipient<'a>(
        &self,
        tenant: TenantId,
        (recipient, registered): (&str, Option<RegisteredRecipient<'a>>),
        categories: &[&str],
        now_ms: u64,
    ) -> Result<RegisteredRecipient<'a>, String> {
        let registered = registered.ok_or_else(|| {
            format!("the recipient '{recipient}' is not registered: see `holdfast registers list recipient`")
        })?;
        let unregistered = first_missing_category(registered.entry, categories)
            .map(|category| registered.refusal(&format!("is not registered for the category '{category}'")));
        let checks = [
            registered.check_validity(now_ms),
            registered.check_security(now_ms),
            registered.check_safeguard(),
            if self.has_baseline() { registered.check_adequacy() } else { Ok(()) },
            registered.check_contract(),
            unregistered.map_or(Ok(()), Err),
            registered.check_nda(categories, now_ms),
            self.check_instructed(tenant, registered, categories, now_ms),
        ];
        let reasons: Vec<String> = checks.into_iter().filter_map(Result::err).collect();
        if reasons.is_empty() { Ok(registered) } else { Err(reasons.join("; ")) }
    }

    /// Checks that the tenant's agreement names a recipient, and allows its purpose these categories.
    fn check_instructed(
        &self,
        tenant: TenantId,
        registered: RegisteredRecipient<'_>,
        categories: &[&str],
        now_ms: u64,
    ) -> Result<(), String> {
        if !self.needs_instructions(tenant) {
            return Ok(());
        }
        let recipient = &registered.entry.content.id;
        let purpose = registered.purpose();
        let instructed =
            self.instructed_categories(tenant, purpose, now_ms).map_err(|reason| format!("{recipient}: {reason}"))?;
        if self.agreement(tenant).is_none_or(|agreement| agreement.list("recipients").all(|id| id != recipient)) {
            return Err(registered.refusal("is not named in the processing agreement"));
        }
        match categories.iter().find(|category| !instructed.contains(**category)) {
            Some(category) => {
                Err(registered.refusal(&format!("has the purpose '{purpose}', which may not use '{category}'")))
            }
            None => Ok(()),
        }
    }
}

impl<'a> RegisteredRecipient<'a> {
    pub fn purpose(self) -> &'a str {
        self.entry.field("purpose")
    }

    pub fn is_in_eea(self) -> bool {
        is_in_eea(self.entry.field("country"))
    }

    /// Checks that the registration has not ended, and says what the data is for.
    pub fn check_validity(self, now_ms: u64) -> Result<(), String> {
        self.require(self.entry.is_valid(now_ms), "is closed or has expired: renew its entry")?;
        self.require(!self.purpose().is_empty(), "has no purpose: set `purpose`")
    }

    pub fn check_security(self, now_ms: u64) -> Result<(), String> {
        let violation = "has no recent evidence of its security that has passed: attest the topic `security`";
        self.require(self.entry.is_attested("security", now_ms), violation)
    }

    /// Checks chapter V of the GDPR. Clauses and corporate rules count only with an assessment of the country's law.
    pub fn check_safeguard(self) -> Result<(), String> {
        match self.entry.field("transfer_tool") {
            _ if self.is_in_eea() => Ok(()),
            "adequacy" => Ok(()),
            "scc" | "bcr" => {
                let violation = "is outside the EEA without a transfer impact assessment: set `assessment`";
                self.require(!self.entry.field("assessment").is_empty(), violation)
            }
            _ => Err(self.refusal("is outside the EEA without a transfer safeguard: set `transfer_tool`")),
        }
    }

    /// Checks that a claimed adequacy decision is known, or named.
    pub fn check_adequacy(self) -> Result<(), String> {
        let is_known = self.is_in_eea() || has_adequacy_decision(self.entry.field("country"));
        let is_met =
            is_known || self.entry.field("transfer_tool") != "adequacy" || !self.entry.field("assessment").is_empty();
        self.require(is_met, "is in a country without a known adequacy decision: name a newer one in `assessment`")
    }

    /// Checks that a sub-processor has a written contract (GDPR article 28(4)).
    pub fn check_contract(self) -> Result<(), String> {
        let is_bound = self.entry.field("role") != "sub-processor" || !self.entry.field("contract").is_empty();
        self.require(is_bound, "is a sub-processor without a contract: set `contract`")
    }

    pub fn check_nda(self, categories: &[&str], now_ms: u64) -> Result<(), String> {
        let nda = self.register.get(NDA_KIND, self.entry.field("nda")).filter(|nda| nda.is_valid(now_ms));
        let nda = nda.ok_or_else(|| self.refusal("has no valid NDA: register one, and name it in `nda`"))?;
        match first_missing_category(nda, categories) {
            Some(category) => Err(self.refusal(&format!("has an NDA that does not cover the category '{category}'"))),
            None => Ok(()),
        }
    }

    fn require(self, is_met: bool, violation: &str) -> Result<(), String> {
        if is_met { Ok(()) } else { Err(self.refusal(violation)) }
    }

    fn refusal(self, violation: &str) -> String {
        format!("the recipient '{}' {violation}", self.entry.content.id)
    }
}

/// Returns the first category that an entry's field `categories` lacks.
fn first_missing_category<'c>(entry: &RegisterEntry, categories: &[&'c str]) -> Option<&'c str> {
    categories.iter().copied().find(|category| entry.list("categories").all(|listed| listed != *category))
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::register::{EntryContent, Evidence};

    const ACME: TenantId = TenantId::new(7);
    const NOW_MS: u64 = 1_000;

    fn entry(kind: &str, id: &str, fields: &str) -> RegisterEntry {
        let pairs = fields.split(' ').filter_map(|pair| pair.split_once('='));
        let fields = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let content = EntryContent {
            kind: kind.into(),
            id: id.into(),
            fields,
            expires_ms: Some(3_000),
            ..EntryContent::default()
        };
        let security = Evidence { topic: "security".into(), is_passed: true, expires_ms: 2_000, ..Evidence::default() };
        RegisterEntry { content, evidence: vec![security], ..RegisterEntry::default() }
    }

    /// Returns a cluster whose platform has the recipient `r`, and whose tenant has an agreement, with these changes.
    fn control(recipient: &str, agreement: &str) -> ControlState {
        let mut control = ControlState::default();
        let recipient = format!("country=DE purpose=support categories=traffic,contact,payment nda=n {recipient}");
        let agreement = format!("purposes=support categories=traffic recipients=r {agreement}");
        control.insert_entry(TenantId::PLATFORM, entry(kind::RECIPIENT, "r", &recipient));
        control.insert_entry(TenantId::PLATFORM, entry(NDA_KIND, "n", "categories=traffic,contact"));
        control.insert_entry(ACME, entry(kind::AGREEMENT, kind::AGREEMENT_ID, &agreement));
        control
    }

    fn refusal(control: &ControlState, category: &str, now_ms: u64) -> Option<String> {
        control.check_transfer(ACME, "r", &[category], now_ms).err()
    }

    #[test]
    fn data_transfer_is_allowed_within_eea_or_with_gdpr_safeguard() {
        for fields in ["", "country=CH transfer_tool=adequacy", "country=IN transfer_tool=scc assessment=tia-1"] {
            assert_eq!(refusal(&control(fields, ""), "traffic", NOW_MS), None, "{fields}");
        }
    }

    #[test]
    fn transfer_refusal_names_each_unmet_condition() {
        let cases = [
            ("", "", "traffic", 2_000, "evidence of its security"),
            ("", "", "traffic", 3_000, "has expired"),
            ("country=IN", "", "traffic", NOW_MS, "without a transfer safeguard"),
            ("country=IN transfer_tool=scc", "", "traffic", NOW_MS, "impact assessment"),
            ("role=sub-processor", "", "traffic", NOW_MS, "without a contract"),
            ("nda=other", "", "traffic", NOW_MS, "no valid NDA"),
            ("", "", "health", NOW_MS, "not registered for the category 'health'"),
            ("", "", "payment", NOW_MS, "does not cover the category 'payment'"),
            ("", "", "contact", NOW_MS, "may not use 'contact'"),
            ("purpose=marketing", "", "traffic", NOW_MS, "does not name the purpose 'marketing'"),
            ("", "recipients=other", "traffic", NOW_MS, "not named in the processing agreement"),
        ];
        for (recipient, agreement, category, now_ms, reason) in cases {
            let actual = refusal(&control(recipient, agreement), category, now_ms).unwrap_or_default();
            assert!(actual.contains(reason), "{reason}: {actual}");
        }
    }

    #[test]
    fn tenant_cannot_bypass_transfer_check_by_redefining_platform_recipient() {
        let mut control = control("country=IN", "");
        control.insert_entry(ACME, entry(kind::RECIPIENT, "r", "country=DE purpose=support categories=traffic nda=n"));
        control.insert_entry(ACME, entry(NDA_KIND, "n", "categories=traffic"));
        assert_eq!(refusal(&control, "traffic", NOW_MS), None);
        let reason = control.check_delivery(ACME, "r", &["traffic"], NOW_MS).err().unwrap();
        assert!(reason.contains("without a transfer safeguard"), "{reason}");
    }

    #[test]
    fn transfer_to_other_tenants_recipient_is_refused() {
        let mut control = ControlState::default();
        control.insert_entry(TenantId::new(8), entry(kind::RECIPIENT, "r", "country=DE"));
        assert!(refusal(&control, "traffic", NOW_MS).unwrap().contains("is not registered"));
    }
}
