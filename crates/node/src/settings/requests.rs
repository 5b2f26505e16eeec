//! The handlers: reading the settings, and checking and storing a new version.

use super::document::{Document, RULES};
use super::files::{self, EXCEPTIONS, Files};
use super::nodes::{Check, OwnFiles, Report, ask_all};
use super::references::{joined, rules_folder, secret_urls};
use super::{StoredSettings, own};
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

impl StoredSettings {
    pub(super) async fn status(&self, who: &Requester) -> ApiResult<SettingsStatus> {
        self.node.authorize(who, Action::ClusterRead, TenantId::PLATFORM, RESOURCE).await?;
        self.node.audit_view(who, RESOURCE).await?;
        let nodes = ask_all(&self.node, &Report).await.into_iter().map(|(_, node, applied)| NodeSettings {
            node,
            version: applied.as_ref().map(|applied| applied.version),
            faults: applied.unwrap_or_default().faults.into_values().collect(),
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

    pub(super) async fn version(&self, who: &Requester, number: u64) -> ApiResult<Files> {
        let resource = format!("{RESOURCE}/{number}");
        self.node.authorize(who, Action::ClusterRead, TenantId::PLATFORM, &resource).await?;
        self.node.audit_view(who, &resource).await?;
        self.files(number).await?.ok_or(Problem::not_found("version of the settings"))
    }

    async fn files(&self, number: u64) -> ApiResult<Option<Files>> {
        let Some(version) = self.node.control().settings.get(&number).cloned() else { return Ok(None) };
        run_blocking(move || files::unpack(&version.compressed))
            .await?
            .map(Some)
            .map_err(|error| internal_problem("the settings cannot be read", &error))
    }

    /// Returns the settings in the nodes' own files.
    pub(super) async fn of_nodes(&self, who: &Requester, winners: &[&str]) -> ApiResult<Files> {
        self.node.authorize(who, Action::ClusterManage, TenantId::PLATFORM, RESOURCE).await?;
        self.node.audit_view(who, &format!("{RESOURCE}/nodes")).await?;
        if winners.iter().any(|name| self.node.cluster().node_by_name(name).is_none()) {
            return Err(Problem::invalid("from", "the cluster has no such node"));
        }
        let mut regions = BTreeMap::<_, BTreeMap<_, _>>::new();
        for (region, node, parts) in ask_all(&self.node, &OwnFiles).await {
            let parts = parts.unwrap_or_else(|| Err("it does not respond: start or remove it".into()));
            let parts = parts.map_err(|why| Problem::conflict(format!("the files of {node} cannot be read: {why}")))?;
            regions.entry(region).or_default().insert(node, parts);
        }
        own::merge(&regions, winners).map_err(|error| Problem::conflict(format!("{error:#}")))
    }

    /// Administrators change all files, and the platform's analysts the rules and exceptions.
    pub(super) async fn permit_changes(&self, who: &Requester) -> ApiResult<()> {
        let is_analyst =
            self.node.capability(&who.session).check_tenant(Action::IncidentManage, TenantId::PLATFORM).is_ok();
        let action = if is_analyst { Action::IncidentManage } else { Action::ClusterManage };
        self.node.authorize(who, action, TenantId::PLATFORM, RESOURCE).await.map(drop)
    }

    pub(super) async fn change(&self, who: &Requester, change: SettingsChange) -> ApiResult<SettingsChanged> {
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
        let old = self.files(number).await?.unwrap_or_default();
        let mut new = old.clone();
        delete.iter().for_each(|path| drop(new.remove(path)));
        new.extend(files);
        let before = Document::of(&old).ok();
        if !files::changed(&old, &new).into_iter().all(|path| is_rule(before.as_ref(), Path::new(path))) {
            node.authorize(who, Action::ClusterManage, TenantId::PLATFORM, RESOURCE).await?;
        }
        let invalid = |error: anyhow::Error| Problem::invalid("files", format!("{error:#}"));
        let document = Document::of(&new).map_err(invalid)?;
        check_urls(&new, &old)?;
        self.check_names(&document, before.as_ref())?;
        self.check_recipients(&document, before.as_ref())?;
        let (packed, (changes, diff)) =
            run_blocking(move || Ok((files::pack(&new)?, files::describe(&old, &new)))).await?.map_err(invalid)?;
        node.audit_view(who, RESOURCE).await?;
        let unchecked = if changes.is_empty() { Vec::new() } else { self.check_on_nodes(&packed).await? };
        let result = SettingsChanged { version: number, changes: changes.clone(), diff: diff.clone(), unchecked };
        if dry_run || changes.is_empty() {
            return Ok(result);
        }
        let version = SettingsVersion {
            number: number + 1,
            at_ms: 0,
            author: who.session.account().login.to_string(),
            reason,
            changes,
            compressed: packed,
        };
        match node.submit_control(&command(version, diff, node.caller_draft(who, audit::Action::ConfigUpdate))).await? {
            ControlOutcome::Done => Ok(SettingsChanged { version: number + 1, ..result }),
            _ => Err(outdated()),
        }
    }

    /// Refuses a new section of a region or node that neither exists nor is invited, since it would silently do nothing.
    fn check_names(&self, new: &Document, old: Option<&Document>) -> ApiResult<()> {
        let topology = self.node.topology();
        let members = topology.cluster.nodes().map(|(region, node)| (&region.name, &node.name));
        let (mut regions, mut nodes): (Vec<_>, Vec<_>) =
            members.chain(topology.tokens.values().map(|one| (&one.region, &one.name))).unzip();
        regions.extend(old.iter().flat_map(|old| old.regions.keys()));
        nodes.extend(old.iter().flat_map(|old| old.nodes.keys()));
        match new
            .regions
            .keys()
            .find(|name| !regions.contains(name))
            .or(new.nodes.keys().find(|name| !nodes.contains(name)))
        {
            Some(name) => {
                Err(Problem::invalid("files", format!("{}: the cluster has no region or node {name}", files::ROOT)))
            }
            None => Ok(()),
        }
    }

    /// Refuses to send backups to another recipient before the tenants' agreements allow it.
    fn check_recipients(&self, new: &Document, old: Option<&Document>) -> ApiResult<()> {
        let is_bound =
            self.node.control().safeguard(TenantId::PLATFORM, model::register::safeguard::RETENTION).is_some();
        for region in self.node.cluster().regions.iter().filter(|_| is_bound) {
            let recipient = |of: &Document| Some(of.keys_of(&region.name, "").get("backup")?.get("recipient").cloned());
            if let Some(next) = recipient(new).filter(|next| old.and_then(recipient).as_ref() != Some(next))
                && let Some(why) = backup::schedule::recipient::agreement_violation(
                    &self.node,
                    region.id,
                    next.as_ref().and_then(toml::Value::as_str),
                )
            {
                return Err(Problem::invalid("files", format!("backup.recipient: {why}")));
            }
        }
        Ok(())
    }

    /// Has all nodes check a version, and fails with their errors. Returns the nodes that do not respond.
    async fn check_on_nodes(&self, packed: &Bytes) -> ApiResult<Vec<String>> {
        let mut silent = Vec::new();
        let mut faults = BTreeMap::<String, Vec<String>>::new();
        for (_, node, found) in ask_all(&self.node, &Check(packed.clone())).await {
            match found {
                Some(found) => found.into_iter().for_each(|why| faults.entry(why).or_default().push(node.clone())),
                None if node == self.node.local.name => {
                    return Err(Problem::conflict("this node could not check the settings in time: try again"));
                }
                None => silent.push(node),
            }
        }
        // The previous release may not know a setting that all others have accepted.
        if let Some(old) =
            replica::raft::feature_version::nodes_pending_upgrade(&self.node).iter().find(|old| silent.contains(old))
        {
            let why = format!("{old} is not upgraded yet, and cannot check the settings: start or remove it");
            return Err(Problem::conflict(why));
        }
        let faults: Vec<String> =
            faults.iter().map(|(why, nodes)| format!("{why} (on {})", nodes.join(", "))).collect();
        if faults.is_empty() { Ok(silent) } else { Err(Problem::invalid("files", faults.join("; "))) }
    }
}

/// Refuses a new address with a token: all regions, backups and the audit log would have it in plain text.
fn check_urls(new: &Files, old: &Files) -> ApiResult<()> {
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
fn is_rule(document: Option<&Document>, path: &Path) -> bool {
    let folders = document.into_iter().flat_map(|document| document.texts(RULES)).chain([EXCEPTIONS]);
    let has_ending = path.extension().is_some_and(|ending| ["yml", "yaml", "md"].iter().any(|known| ending == *known));
    (has_ending || path.ends_with(detection::packs::PACKS_FILE))
        && folders.map(|name| joined(Path::new(""), name)).any(|folder| path.starts_with(rules_folder(&folder)))
}

fn command(version: SettingsVersion, diff: String, draft: AuditDraft) -> ControlCommand {
    let values = serde_json::json!({"changes": version.changes, "reason": version.reason, "diff": diff, "blake3": blake3::hash(&version.compressed).to_hex().as_str()});
    ControlCommand::Settings {
        draft: with_resource_and_values(draft, format!("{RESOURCE}/{}", version.number), &values),
        version: version.into(),
        diff,
    }
}

/// Returns the command that gives a new cluster its settings.
pub(crate) fn first_version(files: &Files, draft: AuditDraft) -> anyhow::Result<ControlCommand> {
    Document::of(files)?;
    let (changes, diff) = files::describe(&Files::new(), files);
    let packed = files::pack(files)?;
    Ok(command(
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
