//! The sources of a node's detection rules: the pack that comes with Holdfast, a folder, or both.

use detection::packs;
use detection::rules::{BUILT_IN_PREFIX, RuleSet};
use detection::sigma::{RuleError, RuleHeader};
use std::path::{Component, Path, PathBuf};

macro_rules! pack {
    ($($name:literal),* $(,)?) => {
        /// The rule files of `cluster/rules`, each with its name.
        const PACK: &[(&str, &str)] = &[$(($name, include_str!(concat!("../../../../cluster/rules/", $name)))),*];
    };
}
macro_rules! runbooks {
    ($($name:literal),* $(,)?) => {
        /// The files of `cluster/rules/runbooks`, under the names that the rules use.
        const RUNBOOKS: &[(&str, &str)] = &[$((
            concat!("runbooks/", $name, ".md"),
            include_str!(concat!("../../../../cluster/rules/runbooks/", $name, ".md")),
        )),*];
    };
}
/// The maximum size of a runbook in bytes. Larger files are not shown.
const RUNBOOK_BYTES_MAX: u64 = 64 * 1024;

pack![
    "api-data.yml",
    "api-logins.yml",
    "api-safeguards.yml",
    "api-sessions.yml",
    "aws.yml",
    "blindness.yml",
    "calls.yml",
    "entra.yml",
    "kubernetes.yml",
    "linux-ssh.yml",
    "linux.yml",
    "logins.yml",
    "measures.yml",
    "okta.yml",
    "pipeline.yml",
    "platform.yml",
    "presence.yml",
    "recordings.yml",
    "registers.yml",
    "sip-logins.yml",
    "sites.yml",
    "topology.yml",
    "transfers.yml",
    "windows.yml"
];

runbooks!(
    "access_emergency",
    "access_review_overdue",
    "account_locked",
    "alerts_muted",
    "api_account_tried_in_regions",
    "api_brute_force",
    "api_brute_force_succeeded",
    "api_password_spraying",
    "audit_gap",
    "audit_verification_failed",
    "aws_backups_destroyed",
    "aws_data_made_public",
    "aws_data_shared",
    "aws_identity_provider_changed",
    "aws_key_created_for_other",
    "aws_key_deletion_scheduled",
    "aws_logging_stopped",
    "aws_machine_key_moved",
    "aws_many_machines_entered",
    "aws_objects_encrypted",
    "aws_permissions_probed",
    "aws_role_opened",
    "aws_secrets_harvested",
    "azure_disk_exported",
    "azure_logging_removed",
    "backup_overdue",
    "badge_still_open",
    "badge_to_disable",
    "badge_tries_doors",
    "bulk_export",
    "bulk_export_by_program",
    "bulk_export_by_query",
    "bulk_reads",
    "call_refused",
    "certificate_near_expiry",
    "clock_quarantined",
    "control_disabled",
    "costly_destination_called",
    "cross_tenant_probe",
    "deadline_near",
    "deadline_urgent",
    "detection_state_lost",
    "entra_accounts_destroyed",
    "entra_application_secret_added",
    "entra_broad_consent",
    "entra_factor_added_by_administrator",
    "entra_federation_changed",
    "entra_policy_removed",
    "entra_top_role_granted",
    "first_call_to_country",
    "impossible_presence",
    "impossible_travel",
    "key_destroyed",
    "kubernetes_admin_bound",
    "kubernetes_admission_removed",
    "kubernetes_all_secrets_listed",
    "kubernetes_opened_to_all",
    "kubernetes_shell_by_service",
    "kubernetes_shell_opened",
    "kubernetes_volumes_destroyed",
    "linux_disk_wiped",
    "linux_logging_stopped",
    "linux_login_key_added",
    "linux_many_hosts_entered",
    "linux_recordings_sent",
    "linux_reverse_shell",
    "linux_second_root",
    "linux_secrets_copied",
    "linux_server_fetches_code",
    "lockout_storm",
    "log_review_finding",
    "login_recovered",
    "m365_mail_forwarded",
    "mass_deletion",
    "mass_deletion_by_service",
    "mass_download",
    "mass_download_by_service",
    "mass_download_slow",
    "measure_broken",
    "node_disk_readable",
    "node_invited",
    "node_join_refused",
    "notices_not_delivered",
    "okta_factors_reset",
    "okta_identity_provider_added",
    "okta_logging_stopped",
    "okta_secret_obtained",
    "okta_session_moved",
    "okta_super_administrator_granted",
    "one_ring_call_returned",
    "one_ring_calls",
    "outgoing_data_masked",
    "own_impossible_presence",
    "password_guessing",
    "password_guessing_spread",
    "password_guessing_spread_succeeded",
    "password_guessing_succeeded",
    "password_spraying",
    "pipeline_file_refused",
    "privilege_granted_outside_change",
    "program_orphaned",
    "program_secret_ends",
    "push_storm",
    "push_storm_accepted",
    "reads_combined",
    "reads_outside_purpose",
    "recordings_damaged",
    "recordings_deleted",
    "recordings_deleted_by_service",
    "recordings_unlocked",
    "recovery_point_reached",
    "region_fenced",
    "region_forgotten",
    "register_due_soon",
    "register_overdue",
    "replication_refused",
    "replication_silence",
    "restore_failed",
    "rights_delegated",
    "role_granted",
    "second_person_bypassed",
    "session_address_refused",
    "sip_extension_scan",
    "sip_extension_scan_slow",
    "sip_guessing",
    "sip_guessing_by_calls",
    "sip_guessing_slow",
    "sip_guessing_spread",
    "sip_guessing_steady",
    "sip_guessing_succeeded",
    "sip_login_flood",
    "sip_many_phones_refused",
    "sip_prefix_scan",
    "sip_scan_succeeded",
    "site_device_silent",
    "site_entry_without_grant",
    "site_leaver_badge",
    "site_review_finding",
    "site_sender_unknown",
    "site_sensor_out_of_range",
    "source_degraded",
    "source_stopped",
    "ssh_brute_force",
    "ssh_brute_force_succeeded",
    "strict_mode_disabled",
    "tenant_deleted",
    "toll_fraud_costly_calls",
    "toll_fraud_extension_cost",
    "toll_fraud_extension_minutes",
    "toll_fraud_many_extensions",
    "toll_fraud_out_of_hours",
    "toll_fraud_parallel_calls",
    "toll_fraud_tenant_cost",
    "toll_fraud_tenant_minutes",
    "toll_fraud_volume",
    "topology_stalled",
    "transfer_refused",
    "unusual_destinations",
    "unusual_minutes_abroad",
    "unusual_reads",
    "unusual_spend",
    "windows_directory_replicated",
    "windows_domain_administrator_added",
    "windows_local_administrator_added",
    "windows_log_cleared",
    "windows_many_hosts_entered",
    "windows_recovery_destroyed",
    "windows_secrets_dumped",
    "windows_tickets_harvested",
    "workflow_bypassed"
);

/// The built-in pack, a folder, or both. The folder's files and rules win over the pack's of the same name.
#[derive(Clone, Debug)]
pub struct RuleSource {
    with_pack: bool,
    folder: Option<PathBuf>,
    /// Further files beside those of the pack, each with its name.
    exceptions: Vec<(String, String)>,
}

impl RuleSource {
    /// Returns the sources that a configuration names, or `None` if there are none and nothing is detected.
    pub fn new(with_pack: bool, folder: Option<PathBuf>) -> Option<Self> {
        let source = Self { with_pack, folder, exceptions: Vec::new() };
        (source.with_pack || source.folder.is_some()).then_some(source)
    }

    /// Returns the pack that comes with Holdfast as the only source.
    pub fn pack() -> Self {
        Self { with_pack: true, folder: None, exceptions: Vec::new() }
    }

    #[must_use]
    pub fn with_exceptions(self, exceptions: Vec<(String, String)>) -> Self {
        Self { exceptions, ..self }
    }

    /// Returns the folder, or the `packs.toml`, that is watched for changes.
    pub fn folder(&self) -> Option<&Path> {
        self.folder.as_deref()
    }

    /// Returns the text of a rule's runbook: a file beside the rule, or one that comes with Holdfast.
    pub fn runbook(&self, header: &RuleHeader) -> Option<String> {
        let name = header.runbook.as_deref()?;
        // If a custom rule has taken a built-in rule's name, a runbook of that name in the folder belongs to the custom
        // rule.
        let folder = self.folder().filter(|_| !header.reference.id.starts_with(BUILT_IN_PREFIX));
        let custom = folder.and_then(|folder| read_runbook_file(folder, &header.file, name));
        let built_in = || RUNBOOKS.iter().find(|(built_in_name, _)| self.with_pack && *built_in_name == name);
        custom.or_else(|| built_in().map(|(_, text)| (*text).to_owned()))
    }

    /// Returns the rules, and the errors of those left out. Fails, with file and line, if `packs.toml` is faulty.
    pub fn load(&self) -> Result<(RuleSet, Vec<RuleError>), RuleError> {
        let to_owned_file = |(name, text): &(&str, &str)| ((*name).to_owned(), (*text).to_owned());
        let pack = PACK.iter().filter(|_| self.with_pack).map(to_owned_file).collect();
        packs::load_with(pack, self.exceptions.clone(), self.folder())
    }
}

/// Returns the name and the text of the pack's file that has a rule.
pub fn built_in_file(rule: &str) -> Option<(&'static str, &'static str)> {
    let file = RuleSource::pack().load().ok()?.0.header(rule)?.file.clone();
    PACK.iter().copied().find(|(name, _)| **name == *file)
}

/// Reads a small file that a rule names, beside the rule or in the folder of all rules. Never reads a file outside that
/// folder.
fn read_runbook_file(folder: &Path, rule: &str, name: &str) -> Option<String> {
    let folder = if folder.is_dir() { folder } else { folder.parent()? };
    let is_plain = |path: &Path| path.components().all(|part| matches!(part, Component::Normal(_)));
    let rule_folder = Path::new(rule).parent().unwrap_or(Path::new(""));
    if !is_plain(Path::new(name)) || !is_plain(rule_folder) {
        return None;
    }
    let root = folder.canonicalize().ok()?;
    let files = [folder.join(rule_folder).join(name), folder.join(name)];
    let file = files.iter().filter_map(|file| file.canonicalize().ok()).find(|file| file.starts_with(&root))?;
    let is_small = std::fs::metadata(&file).is_ok_and(|meta| meta.is_file() && meta.len() <= RUNBOOK_BYTES_MAX);
    is_small.then(|| std::fs::read_to_string(&file).ok()).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    const CUSTOM_RULE: &str = "title: A\nname: own\nlogsource: {product: p}\ndetection: {s: {x: 1}, condition: s}\n";

    fn rule_ids(source: &RuleSource) -> BTreeSet<String> {
        let (rules, errors) = source.load().unwrap();
        assert!(errors.is_empty(), "{errors:?}");
        let single_event_ids = rules.rules().iter().map(|rule| rule.header.reference.id.to_string());
        single_event_ids.chain(rules.correlations().iter().map(|plan| plan.header.reference.id.to_string())).collect()
    }

    #[test]
    fn binary_embeds_all_built_in_rules_and_runbooks() {
        let files = std::fs::read_dir("../../cluster/rules").unwrap().map(|entry| entry.unwrap().file_name());
        let files: BTreeSet<String> = files.map(|name| name.into_string().unwrap()).collect();
        let rules = files.iter().filter(|name| name.ends_with(".yml")).map(String::as_str);
        assert_eq!(PACK.iter().map(|(name, _)| *name).collect::<Vec<_>>(), rules.collect::<Vec<_>>());
        assert!(rule_ids(&RuleSource::pack()).contains("api_brute_force"));
        let runbooks = std::fs::read_dir("../../cluster/rules/runbooks").unwrap().count();
        assert_eq!(RUNBOOKS.len(), runbooks);
    }

    #[test]
    fn runbook_path_cannot_escape_rules_folder() {
        let outer = tempfile::tempdir().unwrap();
        let folder = outer.path().join("rules");
        std::fs::create_dir_all(folder.join("runbooks")).unwrap();
        std::fs::write(outer.path().join("secret.md"), "secret").unwrap();
        std::fs::write(folder.join("runbooks/own.md"), "what to do").unwrap();
        std::os::unix::fs::symlink(outer.path().join("secret.md"), folder.join("runbooks/link.md")).unwrap();
        let read = |with_pack, name: &str| {
            let rule = CUSTOM_RULE.replace("name: own\n", &format!("name: own\nreferences: [{name}]\n"));
            std::fs::write(folder.join("own.yml"), rule).unwrap();
            let source = RuleSource::new(with_pack, Some(folder.clone())).unwrap();
            let (rules, errors) = source.load().unwrap();
            assert!(errors.is_empty(), "{errors:?}");
            source.runbook(rules.header("own").unwrap())
        };
        assert_eq!(read(false, "runbooks/own.md").as_deref(), Some("what to do"));
        for elsewhere in ["runbooks/link.md", "../secret.md", "/etc/hostname", "runbooks/none.md"] {
            assert_eq!(read(false, elsewhere), None, "{elsewhere}");
        }
        assert!(read(true, "runbooks/ssh_brute_force.md").unwrap().contains("SSH"));
        assert_eq!(read(false, "runbooks/ssh_brute_force.md"), None);
    }

    #[test]
    fn rules_folder_can_extend_override_or_replace_built_in_rules() {
        let folder = tempfile::tempdir().unwrap();
        let source = |with_pack| RuleSource::new(with_pack, Some(folder.path().to_owned())).unwrap();
        let pack = rule_ids(&RuleSource::pack());
        std::fs::write(folder.path().join("own.yml"), CUSTOM_RULE).unwrap();
        assert_eq!(rule_ids(&source(false)), BTreeSet::from(["own".to_owned()]));
        assert_eq!(rule_ids(&source(true)), pack.iter().cloned().chain(["own".to_owned()]).collect());

        // A file of the same name replaces the pack's file.
        std::fs::write(folder.path().join("linux-ssh.yml"), CUSTOM_RULE.replace("name: own", "name: mine")).unwrap();
        let replaced = rule_ids(&source(true));
        assert!(replaced.contains("mine") && !replaced.contains("ssh_brute_force") && pack.contains("ssh_brute_force"));

        // A packs.toml in the folder changes nothing about that.
        std::fs::write(folder.path().join("packs.toml"), "[[pack]]\nname = \"ours\"\nfolders = [\".\"]\n").unwrap();
        assert_eq!(rule_ids(&source(true)), replaced);
    }
}
