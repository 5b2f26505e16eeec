//! Requests on this node's event pipeline: the status of its components, and operations on dead letters.
//!
//! The content of dead letters is not shown here, because reading events needs the permission `event.search`.

use super::Ingestion;
use super::topology::RunningPipeline;
use crate::list::{paginate, resource};
use crate::permission::{authorise_manage, authorise_read};
use crate::types::{
    ComponentStatus, DeadLetterFilter, DeadLetterList, DeadLetterSelection, DeadLetterView, DeadLettersAffected,
    PipelineStatus,
};
use api::ApiResult;
use api::problem::{Problem, UnavailableReason};
use api::types::Requester;
use encryption::FileCipher;
use pipeline::dead_letter::{self, DeadLetter, LetterFilter, LetterId, LetterOperationKind};
use pipeline::record::Record;
use replica::problems::internal_problem;
use replica::release::{ReleaseGate, TenantConsent};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::time::Duration;

/// Values of a component that have their own fields in the response instead of being listed as counters.
const GAUGES: [&str; 3] = ["buffered_events", "buffered_bytes", "running"];

impl Ingestion {
    pub async fn pipeline_status(&self, requester: &Requester) -> ApiResult<PipelineStatus> {
        authorise_read(&self.node, requester, "pipeline").await?;
        let mut status = self.running_pipeline()?.monitor.status();
        let components = std::mem::take(&mut status.components);
        let view = |(name, counts): (std::sync::Arc<str>, pipeline::runtime::ComponentCounts)| ComponentStatus {
            is_running: counts.running > 0,
            buffered_events: counts.buffered_events,
            buffered_bytes: counts.buffered_bytes,
            counts: to_counter_map(counts.to_pairs().into_iter().filter(|(counter, _)| !GAUGES.contains(counter))),
            own: to_counter_map(status.sources.remove(&name).unwrap_or_default()),
            name: name.to_string(),
        };
        Ok(PipelineStatus {
            node: self.node.local.name.clone(),
            components: components.into_iter().map(view).collect(),
            dead_letters_bytes: status.dead_letters_bytes,
            dead_letters_files_lost: status.dead_letters_files_lost,
            faults: self.config_errors(),
        })
    }

    /// Lists events that this node could not process, oldest first.
    pub async fn list_dead_letters(
        &self,
        requester: &Requester,
        filter: &DeadLetterFilter,
    ) -> ApiResult<DeadLetterList> {
        let gate = ReleaseGate::open(&self.node, requester);
        authorise_read(&self.node, requester, "pipeline/dead-letters").await?;
        let selector = LetterFilter { component: filter.component.clone(), code: filter.code.clone(), ids: None };
        let page = filter.page.clone();
        let node = self.node.local.name.clone();
        let work = move |folder: &Path, cipher: &FileCipher| {
            let (mut letters, unreadable) = dead_letter::list(folder, cipher)?;
            letters.retain(|entry| selector.matches(entry));
            let total = letters.len() as u64;
            Ok(paginate(letters, &page).map(|(letters, next)| {
                let letters = letters.into_iter().map(letter_view).collect();
                DeadLetterList { node, letters, total, unreadable, next, note: None }
            }))
        };
        let mut list = self.with_dead_letters(work).await??;
        if let Ok(pipeline) = self.running_pipeline()
            && list.total == 0
        {
            let exists =
                |name: &str| pipeline.monitor.status().components.iter().any(|(component, _)| **component == *name);
            list.note = api::list::unknown_name_note("component", filter.component.as_deref(), exists);
        }
        let tenants = list.letters.iter().filter_map(|letter| letter.tenant.clone()).collect();
        self.node.audit_tenant_views(requester, "pipeline/dead-letters", tenants).await?;
        gate.confirm().await?;
        let consent = TenantConsent::for_session(&self.node, &requester.session);
        // A reason may quote the event.
        for letter in &mut list.letters {
            if letter.tenant.as_deref().is_some_and(|tenant| !consent.admits(tenant)) {
                letter.reason = format!("hidden in strict mode: {}", TenantConsent::REMEDY);
            }
        }
        Ok(list)
    }

    /// Processes dead letters again.
    pub async fn replay_letters(
        &self,
        requester: &Requester,
        selection: DeadLetterSelection,
    ) -> ApiResult<DeadLettersAffected> {
        self.change_dead_letters(requester, selection, LetterOperationKind::Replay).await
    }

    pub async fn drop_letters(
        &self,
        requester: &Requester,
        selection: DeadLetterSelection,
    ) -> ApiResult<DeadLettersAffected> {
        self.change_dead_letters(requester, selection, LetterOperationKind::Drop).await
    }

    fn running_pipeline(&self) -> ApiResult<&RunningPipeline> {
        let detail = || "the pipeline has not been started yet".to_owned();
        self.pipeline
            .get()
            .ok_or_else(|| Problem::unavailable(UnavailableReason::Starting, detail(), Duration::from_secs(1)))
    }

    async fn change_dead_letters(
        &self,
        requester: &Requester,
        selection: DeadLetterSelection,
        operation: LetterOperationKind,
    ) -> ApiResult<DeadLettersAffected> {
        authorise_manage(&self.node, requester, &resource("pipeline", &self.node.local.name)).await?;
        if selection.node != self.node.local.name {
            return Err(Problem::invalid(
                "node",
                format!("{} received this request: send it to the node that has them", self.node.local.name),
            ));
        }
        let ids = selection.ids.as_ref().map(|ids| ids.iter().map(|id| id.parse()).collect::<Result<_, _>>());
        let ids: Option<BTreeSet<LetterId>> = ids
            .transpose()
            .map_err(|error: dead_letter::ParseLetterIdError| Problem::invalid("ids", error.to_string()))?;
        let selector = LetterFilter { component: selection.component, code: selection.code, ids };
        // The pipeline writes a record of each operation beside the dead letters, and the node audits it from there.
        // This also covers operations on the command line.
        let login = requester.session.account().login.as_str().to_owned();
        let work = move |folder: &Path, cipher: &FileCipher| {
            let (mut letters, _) = dead_letter::list(folder, cipher)?;
            letters.retain(|entry| selector.matches(entry));
            if selector.ids.as_ref().is_some_and(|ids| ids.len() != letters.len()) {
                return Ok(None);
            }
            let count = match operation {
                LetterOperationKind::Replay => dead_letter::replay(folder, cipher, &letters, &login)?,
                LetterOperationKind::View => 0,
                LetterOperationKind::Drop => {
                    let ids: Vec<LetterId> = letters.iter().map(|(id, _)| *id).collect();
                    dead_letter::drop_letters(folder, cipher, &ids, &login)?;
                    ids.len()
                }
            };
            Ok(Some(DeadLettersAffected { count: count as u64, stay: (letters.len() - count) as u64 }))
        };
        self.with_dead_letters(work).await?.ok_or(Problem::not_found("dead letter"))
    }

    /// Runs work on the dead letters. Only one such request runs at a time, because the files may have hundreds of
    /// megabytes and no event must be replayed twice.
    async fn with_dead_letters<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path, &FileCipher) -> io::Result<T> + Send + 'static,
    ) -> ApiResult<T> {
        let running = self.running_pipeline()?;
        let folder = running.dead_letters_folder.clone();
        let cipher = running.cipher.clone();
        let guard = std::sync::Arc::clone(&running.lock).lock_owned().await;
        // If the request is cancelled, its work still ends before the next one starts.
        let result = tokio::task::spawn_blocking(move || {
            let result = work(&folder, &cipher);
            drop(guard);
            result
        });
        let result = result.await.map_err(|error| internal_problem("the dead-letter task did not finish", &error))?;
        result.map_err(|error| internal_problem("dead letters cannot be read or written", &error))
    }
}

fn letter_view((id, letter): (LetterId, DeadLetter)) -> DeadLetterView {
    let DeadLetter { at_ms, component, code, reason, event, is_sample } = letter;
    let record = Record::try_from(event).ok();
    DeadLetterView {
        id: id.to_string(),
        at_ms,
        component: component.to_string(),
        code,
        reason,
        received_ms: record.as_ref().map(|record| record.received_ms),
        tenant: record.as_ref().and_then(|record| record.tenant.as_deref().map(str::to_owned)),
        size_bytes: record.as_ref().map_or(0, |record| record.raw.len() as u64),
        is_sample,
    }
}

fn to_counter_map<'a>(counts: impl IntoIterator<Item = (&'a str, u64)>) -> BTreeMap<String, u64> {
    counts.into_iter().map(|(counter, count)| (counter.to_owned(), count)).collect()
}
