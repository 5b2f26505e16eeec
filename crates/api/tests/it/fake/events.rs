//! Events of the fake core: how they arrive, and searches in them.

use super::Fake;
use super::views::*;
use api::types::*;
use api::{Answer, Problem};
use bytes::Bytes;
use identity::Session;

#[async_trait::async_trait]
impl api::core::Ingest for Fake {
    async fn ingest(&self, _: &Caller, _: &Session, _: &str, lines: Vec<Bytes>, key: Option<&str>) -> Answer<Ingested> {
        self.trip()?;
        let accepted = lines.len() as u64;
        let is_again = key.is_some() && *self.lines.lock().unwrap() == lines;
        *self.lines.lock().unwrap() = lines;
        Ok(Ingested { accepted, repeated: if is_again { accepted } else { 0 } })
    }
}

#[async_trait::async_trait]
impl api::core::Search for Fake {
    async fn search_events(&self, _: &Caller, _: &Session, request: EventSearch) -> Answer<JobView> {
        self.trip()?;
        let question = request.query.or(request.sql).unwrap_or_default();
        Ok(job(if question == "slow" { JobState::Running } else { JobState::Done }, question))
    }
    async fn hunt_events(&self, _: &Caller, _: &Session, request: EventHunt) -> Answer<JobView> {
        self.trip()?;
        Ok(job(JobState::Done, request.only.join(",")))
    }
    async fn event_jobs(&self, _: &Caller, _: &Session) -> Answer<JobList> {
        self.trip()?;
        Ok(JobList { jobs: vec![job(JobState::Done, String::new())] })
    }
    async fn event_job(&self, _: &Caller, _: &Session, id: u128, after: usize, limit: usize) -> Answer<JobView> {
        self.trip()?;
        if id != 1 {
            return Err(Problem::not_found("job"));
        }
        Ok(job(JobState::Done, format!("{after}+{limit}")))
    }
    async fn cancel_event_job(&self, _: &Caller, _: &Session, id: u128) -> Answer<()> {
        self.trip()?;
        if id == 1 { Ok(()) } else { Err(Problem::not_found("job")) }
    }
    async fn event_archive(&self, _: &Caller, _: &Session) -> Answer<ArchiveView> {
        self.trip()?;
        Ok(ArchiveView { node: "eu-1".into(), ..ArchiveView::default() })
    }
}

#[async_trait::async_trait]
impl api::core::Pipeline for Fake {
    async fn pipeline(&self, _: &Caller, _: &Session) -> Answer<PipelineStatus> {
        self.trip()?;
        let (node, components) = ("eu-1".into(), vec![]);
        Ok(PipelineStatus { node, components, dead_letters_bytes: 9, dead_letters_files_lost: 0 })
    }
    async fn dead_letters(&self, _: &Caller, _: &Session, filter: &DeadLetterFilter) -> Answer<DeadLetterList> {
        self.trip()?;
        let next = filter.page.after.is_none().then(|| "1".to_owned());
        Ok(DeadLetterList { node: "eu-1".into(), letters: vec![], total: 2, unreadable: 0, next })
    }
    async fn replay_letters(&self, _: &Caller, _: &Session, chosen: ChosenLetters) -> Answer<LettersDone> {
        self.trip()?;
        Ok(LettersDone { count: chosen.ids.map_or(7, |ids| ids.len() as u64), stay: 1 })
    }
    async fn drop_letters(&self, _: &Caller, _: &Session, chosen: ChosenLetters) -> Answer<LettersDone> {
        self.trip()?;
        Ok(LettersDone { count: chosen.ids.map_or(7, |ids| ids.len() as u64), stay: 0 })
    }
}

#[async_trait::async_trait]
impl api::core::SavedSearches for Fake {
    async fn saved_searches(&self, _: &Caller, _: &Session) -> Answer<SavedSearchList> {
        self.trip().map(|()| SavedSearchList { searches: vec![] })
    }
    async fn save_search(&self, _: &Caller, _: &Session, request: NewSavedSearch) -> Answer<SavedSearch> {
        let NewSavedSearch { name, language, text } = request;
        self.trip().map(|()| SavedSearch { id: "s1".into(), name, language, text, by: "alice".into() })
    }
    async fn delete_saved_search(&self, _: &Caller, _: &Session, _: &str) -> Answer<()> {
        self.trip()
    }
}
