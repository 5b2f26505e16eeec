//! Operations on saved searches.

use super::Answer;
use crate::types::{Caller, NewSavedSearch, SavedSearch, SavedSearchList};
use identity::Session;

/// The searches that the analysts of the session's tenant share.
#[async_trait::async_trait]
pub trait SavedSearches {
    /// Lists the searches by name.
    async fn saved_searches(&self, caller: &Caller, session: &Session) -> Answer<SavedSearchList>;
    /// Saves a search, and replaces one with the same name.
    async fn save_search(&self, caller: &Caller, session: &Session, request: NewSavedSearch) -> Answer<SavedSearch>;
    /// Deletes a search.
    async fn delete_saved_search(&self, caller: &Caller, session: &Session, id: &str) -> Answer<()>;
}
