//! The settings and the transaction of a connection. A transaction holds no snapshot: it only scopes settings and
//! portals, and fails as PostgreSQL's does.

use crate::command::Command;
use crate::error::{Error, FAILED_TRANSACTION, NO_SAVEPOINT, NO_TRANSACTION, OVER_LIMIT, Result};
use crate::settings::Settings;
use pgwire::messages::response::TransactionStatus;

const SAVEPOINTS_MAX: usize = 64;

#[derive(Clone)]
struct State {
    current: Settings,
    /// The settings without those of `SET LOCAL`.
    lasting: Settings,
}

pub(crate) struct Session {
    initial: Settings,
    state: State,
    /// The states at the beginning of the transaction, which has no name, and at its savepoints.
    saved: Vec<(Option<String>, State)>,
    has_failed: bool,
}

impl Session {
    pub(crate) fn new(initial: Settings) -> Self {
        let state = State { current: initial.clone(), lasting: initial.clone() };
        Self { initial, state, saved: Vec::new(), has_failed: false }
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.state.current
    }

    pub(crate) fn status(&self) -> TransactionStatus {
        match (self.saved.is_empty(), self.has_failed) {
            (true, _) => TransactionStatus::Idle,
            (false, false) => TransactionStatus::Transaction,
            (false, true) => TransactionStatus::Error,
        }
    }

    /// Aborts the transaction after an error, if there is one.
    pub(crate) fn fail(&mut self) {
        self.has_failed = !self.saved.is_empty();
    }

    /// Refuses a statement in a transaction that has failed, unless it ends that.
    pub(crate) fn admit(&self, command: &Command) -> Result<()> {
        if self.has_failed
            && !matches!(command, Command::Empty | Command::Commit | Command::Rollback | Command::RollbackTo(_))
        {
            let message = "current transaction is aborted, commands ignored until end of transaction block";
            return Err(Error::new(FAILED_TRANSACTION, message));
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
                    self.state.lasting.copy_from(&self.state.current, name)?;
                } else if self.saved.is_empty() {
                    self.end();
                }
                if value.is_some() { "SET" } else { "RESET" }
            }
            Command::ResetAll | Command::DiscardAll => {
                self.state = State { current: self.initial.clone(), lasting: self.initial.clone() };
                if *command == Command::ResetAll { "RESET" } else { "DISCARD ALL" }
            }
            Command::Begin => {
                self.saved.extend(self.saved.is_empty().then(|| (None, self.state.clone())));
                "BEGIN"
            }
            Command::Commit if !self.has_failed => {
                self.end();
                "COMMIT"
            }
            Command::Commit | Command::Rollback => {
                self.restore(0);
                self.end();
                "ROLLBACK"
            }
            Command::Savepoint(name) => self.save(name).map(|()| "SAVEPOINT")?,
            Command::Release(name) => self.find(name).map(|at| self.saved.truncate(at)).map(|()| "RELEASE")?,
            Command::RollbackTo(name) => self.find(name).map(|at| self.restore(at)).map(|()| "ROLLBACK")?,
            Command::Deallocate(Some(_)) => "DEALLOCATE",
            Command::Deallocate(None) => "DEALLOCATE ALL",
            Command::Nothing(tag) => tag,
            Command::Empty | Command::Query { .. } | Command::Show(_) => "",
        })
    }

    fn end(&mut self) {
        self.state.current = self.state.lasting.clone();
        self.saved.clear();
    }

    fn restore(&mut self, at: usize) {
        self.saved.truncate(at + 1);
        if let Some((_, state)) = self.saved.last() {
            self.state = state.clone();
        }
        self.has_failed = false;
    }

    fn save(&mut self, name: &str) -> Result<()> {
        match self.saved.len() {
            0 => return Err(Error::new(NO_TRANSACTION, "SAVEPOINT can only be used in transaction blocks")),
            SAVEPOINTS_MAX.. => {
                return Err(Error::new(OVER_LIMIT, format!("a transaction has {SAVEPOINTS_MAX} savepoints")));
            }
            _ => self.saved.push((Some(format!("{name:.64}")), self.state.clone())),
        }
        Ok(())
    }

    fn find(&self, name: &str) -> Result<usize> {
        let name = format!("{name:.64}");
        let found = self.saved.iter().rposition(|(saved, _)| saved.as_ref() == Some(&name));
        found.ok_or_else(|| Error::new(NO_SAVEPOINT, format!("savepoint \"{name}\" does not exist")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name_after(script: &str) -> String {
        let mut session = Session::new(Settings::default());
        for command in crate::command::parse(&script.replace("NAME", "application_name =")) {
            session.apply(&command.unwrap()).unwrap();
        }
        session.settings().get("application_name").unwrap().to_owned()
    }

    #[test]
    fn settings_follow_transactions() {
        assert_eq!(name_after("BEGIN; SET NAME a; SET LOCAL NAME b"), "b");
        assert_eq!(name_after("BEGIN; SET NAME a; SET LOCAL NAME b; COMMIT"), "a");
        assert_eq!(name_after("SET NAME a; BEGIN; SET NAME b; ROLLBACK; SET LOCAL NAME c"), "a");
        assert_eq!(name_after("BEGIN; SET NAME a; SAVEPOINT s; SET NAME b; ROLLBACK TO s; RELEASE s; COMMIT"), "a");
        assert_eq!(name_after("SET NAME a; RESET application_name"), "");
    }
}
