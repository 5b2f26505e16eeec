//! The settings and the transaction of a connection. A transaction holds no snapshot: it only scopes settings and
//! portals, and fails as PostgreSQL's does.

use crate::command::Command;
use crate::error::{FAILED_TRANSACTION, LIMIT_EXCEEDED, NO_SAVEPOINT, NO_TRANSACTION, PgError, Result};
use crate::settings::Settings;
use pgwire::messages::response::TransactionStatus;

const SAVEPOINTS_MAX: usize = 64;

#[derive(Clone)]
struct SettingsState {
    current: Settings,
    /// The settings without the changes made by `SET LOCAL`.
    session_level: Settings,
}

pub(crate) struct Session {
    initial: Settings,
    state: SettingsState,
    /// The states at the beginning of the transaction, which has no name, and at its savepoints.
    savepoints: Vec<(Option<String>, SettingsState)>,
    has_failed: bool,
}

impl Session {
    pub(crate) fn new(initial: Settings) -> Self {
        let state = SettingsState { current: initial.clone(), session_level: initial.clone() };
        Self { initial, state, savepoints: Vec::new(), has_failed: false }
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.state.current
    }

    pub(crate) fn status(&self) -> TransactionStatus {
        match (self.savepoints.is_empty(), self.has_failed) {
            (true, _) => TransactionStatus::Idle,
            (false, false) => TransactionStatus::Transaction,
            (false, true) => TransactionStatus::Error,
        }
    }

    /// Aborts the transaction after an error, if there is one.
    pub(crate) fn mark_failed(&mut self) {
        self.has_failed = !self.savepoints.is_empty();
    }

    /// Refuses a statement in a failed transaction, unless the statement ends the transaction or rolls back to a
    /// savepoint.
    pub(crate) fn check_not_aborted(&self, command: &Command) -> Result<()> {
        if self.has_failed
            && !matches!(command, Command::Empty | Command::Commit | Command::Rollback | Command::RollbackTo(_))
        {
            let message = "current transaction is aborted, commands ignored until end of transaction block";
            return Err(PgError::new(FAILED_TRANSACTION, message));
        }
        Ok(())
    }

    /// Runs a statement without a result. Returns its tag.
    pub(crate) fn apply(&mut self, command: &Command) -> Result<&'static str> {
        Ok(match command {
            Command::Set { name, value, is_local } => {
                match value {
                    Some(value) => self.state.current.set(name, value)?,
                    None => self.state.current.copy_from(&self.initial, name)?,
                }
                if !is_local {
                    self.state.session_level.copy_from(&self.state.current, name)?;
                } else if self.savepoints.is_empty() {
                    self.end_transaction();
                }
                if value.is_some() { "SET" } else { "RESET" }
            }
            Command::ResetAll | Command::DiscardAll => {
                self.state = SettingsState { current: self.initial.clone(), session_level: self.initial.clone() };
                if *command == Command::ResetAll { "RESET" } else { "DISCARD ALL" }
            }
            Command::Begin => {
                self.savepoints.extend(self.savepoints.is_empty().then(|| (None, self.state.clone())));
                "BEGIN"
            }
            Command::Commit if !self.has_failed => {
                self.end_transaction();
                "COMMIT"
            }
            Command::Commit | Command::Rollback => {
                self.roll_back_to(0);
                self.end_transaction();
                "ROLLBACK"
            }
            Command::Savepoint(name) => self.add_savepoint(name).map(|()| "SAVEPOINT")?,
            Command::Release(name) => {
                self.find_savepoint(name).map(|index| self.savepoints.truncate(index)).map(|()| "RELEASE")?
            }
            Command::RollbackTo(name) => {
                self.find_savepoint(name).map(|index| self.roll_back_to(index)).map(|()| "ROLLBACK")?
            }
            Command::Deallocate(Some(_)) => "DEALLOCATE",
            Command::Deallocate(None) => "DEALLOCATE ALL",
            Command::Noop(tag) => tag,
            Command::Empty | Command::Query { .. } | Command::Show(_) => "",
        })
    }

    fn end_transaction(&mut self) {
        self.state.current = self.state.session_level.clone();
        self.savepoints.clear();
    }

    fn roll_back_to(&mut self, index: usize) {
        self.savepoints.truncate(index + 1);
        if let Some((_, state)) = self.savepoints.last() {
            self.state = state.clone();
        }
        self.has_failed = false;
    }

    fn add_savepoint(&mut self, name: &str) -> Result<()> {
        match self.savepoints.len() {
            0 => return Err(PgError::new(NO_TRANSACTION, "SAVEPOINT can only be used in transaction blocks")),
            SAVEPOINTS_MAX.. => {
                return Err(PgError::new(LIMIT_EXCEEDED, format!("a transaction has {SAVEPOINTS_MAX} savepoints")));
            }
            _ => self.savepoints.push((Some(format!("{name:.64}")), self.state.clone())),
        }
        Ok(())
    }

    fn find_savepoint(&self, name: &str) -> Result<usize> {
        let name = format!("{name:.64}");
        let position = self.savepoints.iter().rposition(|(saved, _)| saved.as_ref() == Some(&name));
        position.ok_or_else(|| PgError::new(NO_SAVEPOINT, format!("savepoint \"{name}\" does not exist")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn application_name_after(script: &str) -> String {
        let mut session = Session::new(Settings::default());
        for command in crate::command::parse(&script.replace("NAME", "application_name =")) {
            session.apply(&command.unwrap()).unwrap();
        }
        session.settings().get("application_name").unwrap().to_owned()
    }

    #[test]
    fn session_settings_respect_commit_rollback_and_set_local() {
        assert_eq!(application_name_after("BEGIN; SET NAME a; SET LOCAL NAME b"), "b");
        assert_eq!(application_name_after("BEGIN; SET NAME a; SET LOCAL NAME b; COMMIT"), "a");
        assert_eq!(application_name_after("SET NAME a; BEGIN; SET NAME b; ROLLBACK; SET LOCAL NAME c"), "a");
        assert_eq!(
            application_name_after("BEGIN; SET NAME a; SAVEPOINT s; SET NAME b; ROLLBACK TO s; RELEASE s; COMMIT"),
            "a"
        );
        assert_eq!(application_name_after("SET NAME a; RESET application_name"), "");
    }
}
