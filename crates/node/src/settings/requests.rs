//! The handlers: reading the settings, and checking and storing a new version.

use super::calls::{CheckSettings, ReadAppliedSettings, ReadLocalSettings, call_all_nodes};
use super::document::{RULES_KEY, SettingsDocument};
use super::files::{self, EXCEPTIONS_FOLDER, FileTexts};
use super::references::{join_normalized, rules_folder, secret_urls};
use super::{SettingsService, local};
use crate::types::{NodeSettings, SettingsChange, SettingsChanged, SettingsStatus, SettingsVersionView};
use api::types::Requester;
use api::{ApiResult, Problem};
use bytes::Bytes;
use identity::Action;
use machine::control::{ControlCommand, ControlOutcome, SettingsVersion};
use machine::draft::AuditDraft;
use model::TenantId;
use replica::audit_log::record::with_resource_and_values;
use replica::problems::internal_problem;
use replica::wait::run_blocking;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

const RESOURCE: &str = "settings";
const REASON_BYTES_MAX: usize = 1_000;

impl SettingsService {
    pub(super) async fn status(&self, requester: &Requester) -> ApiResult<SettingsStatus> {
        self.node.authorize(requester, Action::ClusterRead, TenantId::PLATFORM, RESOURCE).await?;
        self.node.audit_view(requester, RESOURCE).await?;
        let nodes =
            call_all_nodes(&self.node, &ReadAppliedSettings).await.into_iter().map(|(_, node, applied)| NodeSettings {
                node,
                version: applied.as_ref().map(|applied| applied.version),
                faults: applied.unwrap_or_default().errors.into_values().collect(),
            });
        let view = |stored: &Arc<SettingsVersion>| {
            let SettingsVersion { number, at_ms, author: by, reason, changes, .. } = SettingsVersion::clone(stored);
            SettingsVersionView { version: number, at_ms, by, reason, changes }
        };
        let control = self.node.control();
        Ok(SettingsStatus {
            version: control.settings_version(),
            versions: control.settings.values().rev().map(view).collect(),
            nodes: nodes.collect(),
        })
    }

    pub(super) async fn get_version(&self, requester: &Requester, number: u64) -> ApiResult<FileTexts> {
        let resource = format!("{RESOURCE}/{number}");
        self.node.authorize(requester, Action::ClusterRead, TenantId::PLATFORM, &resource).await?;
        self.node.audit_view(requester, &resource).await?;
        self.load_files(number).await?.ok_or(Problem::not_found("version of the settings"))
    }

    async fn load_files(&self, number: u64) -> ApiResult<Option<FileTexts>> {
        let Some(version) = self.node.control().settings.get(&number).cloned() else { return Ok(None) };
        run_blocking(move || files::unpack(&version.compressed))
            .await?
            .map(Some)
            .map_err(|error| internal_problem("the settings cannot be read", &error))
    }

    /// Returns the settings in the nodes' own files.
    pub(super) async fn merge_node_files(
        &self,
        requester: &Requester,
        preferred_nodes: &[&str],
    ) -> ApiResult<FileTexts> {
        self.node.authorize(requester, Action::ClusterManage, TenantId::PLATFORM, RESOURCE).await?;
        self.node.audit_view(requester, &format!("{RESOURCE}/nodes")).await?;
        if preferred_nodes.iter().any(|name| self.node.cluster().node_by_name(name).is_none()) {
            return Err(Problem::invalid("from", "the cluster has no such node"));
        }
        let mut regions = BTreeMap::<_, BTreeMap<_, _>>::new();
        for (region, node, settings) in call_all_nodes(&self.node, &ReadLocalSettings).await {
            let settings = settings.unwrap_or_else(|| Err("it does not respond: start or remove it".into()));
            let settings = settings
                .map_err(|reason| Problem::conflict(format!("the files of {node} cannot be read: {reason}")))?;
            regions.entry(region).or_default().insert(node, settings);
        }
        local::merge(&regions, preferred_nodes).map_err(|error| Problem::conflict(format!("{error:#}")))
    }

    /// Administrators change all files, and the platform's analysts the rules and exceptions.
    pub(super) async fn authorize_changes(&self, requester: &Requester) -> ApiResult<()> {
        let is_analyst =
            self.node.capability(&requester.session).check_tenant(Action::IncidentManage, TenantId::PLATFORM).is_ok();
        let action = if is_analyst { Action::IncidentManage } else { Action::ClusterManage };
        self.node.authorize(requester, action, TenantId::PLATFORM, RESOURCE).await.map(drop)
    }

    pub(super) async fn change(&self, requester: &Requester, change: SettingsChange) -> ApiResult<SettingsChanged> {
        let node = &*self.node;
        let SettingsChange { base, files, delete, reason, dry_run } = change;
        if reason.len() > REASON_BYTES_MAX {
            return Err(Problem::invalid("reason", format!("at most {REASON_BYTES_MAX} bytes")));
        }
        // On a node that lags, reverting the latest change would look like no change.
        node.confirm_control().await?;
        let number = node.control().settings_version();
        let outdated = || Problem::conflict("the settings have changed meanwhile: repeat the command");
        base.is_none_or(|base| base == number).then_some(()).ok_or_else(outdated)?;
        let old = self.load_files(number).await?.unwrap_or_default();
        let mut new = old.clone();
        delete.iter().for_each(|path| drop(new.remove(path)));
        new.extend(files);
        let old_document = SettingsDocument::parse(&old).ok();
        if !files::changed_paths(&old, &new)
            .into_iter()
            .all(|path| is_rule_file(old_document.as_ref(), Path::new(path)))
        {
            node.authorize(requester, Action::ClusterManage, TenantId::PLATFORM, RESOURCE).await?;
        }
        let invalid = |error: anyhow::Error| Problem::invalid("files", format!("{error:#}"));
        let document = SettingsDocument::parse(&new).map_err(invalid)?;
        check_urls(&new, &old)?;
        self.check_names(&document, old_document.as_ref())?;
        self.check_recipients(&document, old_document.as_ref())?;
        let (packed, (changes, diff)) =
            run_blocking(move || Ok((files::pack(&new)?, files::describe_changes(&old, &new))))
                .await?
                .map_err(invalid)?;
        node.audit_view(requester, RESOURCE).await?;
        let unchecked = if changes.is_empty() { Vec::new() } else { self.check_on_nodes(&packed).await? };
        let result = SettingsChanged { version: number, changes: changes.clone(), diff: diff.clone(), unchecked };
        if dry_run || changes.is_empty() {
            return Ok(result);
        }
        let version = SettingsVersion {
            number: number + 1,
            at_ms: 0,
            author: requester.session.account().login.to_string(),
            reason,
            changes,
            compressed: packed,
        };
        match node
            .submit_control(&settings_command(version, diff, node.caller_draft(requester, audit::Action::ConfigUpdate)))
            .await?
        {
            ControlOutcome::Done => Ok(SettingsChanged { version: number + 1, ..result }),
            _ => Err(outdated()),
        }
    }

    /// Refuses a new section of a region or node that neither exists nor is invited, since it would silently do nothing.
    fn check_names(&self, new: &SettingsDocument, old: Option<&SettingsDocument>) -> ApiResult<()> {
        let topology = self.node.topology();
        let members = topology.cluster.nodes().map(|(region, node)| (&region.name, &node.name));
        let (mut regions, mut nodes): (Vec<_>, Vec<_>) =
            members.chain(topology.tokens.values().map(|token| (&token.region, &token.name))).unzip();
        regions.extend(old.iter().flat_map(|old| old.regions.keys()));
        nodes.extend(old.iter().flat_map(|old| old.nodes.keys()));
        match new
            .regions
            .keys()
            .find(|name| !regions.contains(name))
            .or(new.nodes.keys().find(|name| !nodes.contains(name)))
        {
            Some(name) => Err(Problem::invalid(
                "files",
                format!("{}: the cluster has no region or node {name}", files::ROOT_FILE),
            )),
            None => Ok(()),
        }
    }

    /// Refuses to send backups to another recipient before the tenants' agreements allow it.
    fn check_recipients(&self, new: &SettingsDocument, old: Option<&SettingsDocument>) -> ApiResult<()> {
        let is_enforced =
            self.node.control().safeguard(TenantId::PLATFORM, model::register::safeguard::RETENTION).is_some();
        for region in self.node.cluster().regions.iter().filter(|_| is_enforced) {
            let recipient = |document: &SettingsDocument| {
                Some(document.keys_for_node(&region.name, "").get("backup")?.get("recipient").cloned())
            };
            if let Some(new_recipient) =
                recipient(new).filter(|new_recipient| old.and_then(recipient).as_ref() != Some(new_recipient))
                && let Some(reason) = backup::schedule::recipient::agreement_violation(
                    &self.node,
                    region.id,
                    new_recipient.as_ref().and_then(toml::Value::as_str),
                )
            {
                return Err(Problem::invalid("files", format!("backup.recipient: {reason}")));
            }
        }
        Ok(())
    }

    /// Has all nodes check a version, and fails with their errors. Returns the nodes that do not respond.
    async fn check_on_nodes(&self, packed: &Bytes) -> ApiResult<Vec<String>> {
        let mut unreachable = Vec::new();
        let mut errors = BTreeMap::<String, Vec<String>>::new();
        for (_, node, node_errors) in call_all_nodes(&self.node, &CheckSettings(packed.clone())).await {
            match node_errors {
                Some(node_errors) => {
                    node_errors.into_iter().for_each(|reason| errors.entry(reason).or_default().push(node.clone()))
                }
                None if node == self.node.local.name => {
                    return Err(Problem::conflict("this node could not check the settings in time: try again"));
                }
                None => unreachable.push(node),
            }
        }
        // The previous release may not know a setting that all others have accepted.
        if let Some(outdated) = replica::raft::feature_version::nodes_pending_upgrade(&self.node)
            .iter()
            .find(|outdated| unreachable.contains(outdated))
        {
            let reason = format!("{outdated} is not upgraded yet, and cannot check the settings: start or remove it");
            return Err(Problem::conflict(reason));
        }
        let errors: Vec<String> =
            errors.iter().map(|(reason, nodes)| format!("{reason} (on {})", nodes.join(", "))).collect();
        if errors.is_empty() { Ok(unreachable) } else { Err(Problem::invalid("files", errors.join("; "))) }
    }
}

/// Refuses a new address with a token: all regions, backups and the audit log would have it in plain text.
fn check_urls(new: &FileTexts, old: &FileTexts) -> ApiResult<()> {
    for (path, text) in new.iter().filter(|(path, text)| old.get(*path) != Some(text)) {
        let is_stored = |url: &str| old.values().any(|text| text.contains(url));
        if let Some((key, _)) = secret_urls(text).into_iter().find(|(_, url)| !is_stored(url)) {
            let advice = "put it into a file in secrets/ on each node, and name that as url_file";
            return Err(Problem::invalid("files", format!("{path}: {key} seems to contain a token: {advice}")));
        }
    }
    Ok(())
}

/// Returns whether a path is a rule's file. A pipeline or a list may be in the rules' folder too, so the extension
/// counts.
fn is_rule_file(document: Option<&SettingsDocument>, path: &Path) -> bool {
    let folders =
        document.into_iter().flat_map(|document| document.string_values(RULES_KEY)).chain([EXCEPTIONS_FOLDER]);
    let has_rule_extension =
        path.extension().is_some_and(|extension| ["yml", "yaml", "md"].iter().any(|known| extension == *known));
    (has_rule_extension || path.ends_with(detection::packs::PACKS_FILE))
        && folders
            .map(|name| join_normalized(Path::new(""), name))
            .any(|folder| path.starts_with(rules_folder(&folder)))
}

fn settings_command(version: SettingsVersion, diff: String, draft: AuditDraft) -> ControlCommand {
    let values = serde_json::json!({"changes": version.changes, "reason": version.reason, "diff": diff, "blake3": blake3::hash(&version.compressed).to_hex().as_str()});
    ControlCommand::Settings {
        draft: with_resource_and_values(draft, format!("{RESOURCE}/{}", version.number), &values),
        version: version.into(),
        diff,
    }
}

/// Returns the command that gives a new cluster its settings.
pub(crate) fn first_version_command(files: &FileTexts, draft: AuditDraft) -> anyhow::Result<ControlCommand> {
    SettingsDocument::parse(files)?;
    let (changes, diff) = files::describe_changes(&FileTexts::new(), files);
    let packed = files::pack(files)?;
    Ok(settings_command(
        SettingsVersion {
            number: 1,
            at_ms: 0,
            author: String::new(),
            reason: "holdfast init".into(),
            changes,
            compressed: packed,
        },
        diff,
        draft,
    ))
}
