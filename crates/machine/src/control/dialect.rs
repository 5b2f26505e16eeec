//! The dialect of SQL that a cluster's applications were written for. It never changes.
//!
//! Up to feature version 3 the dialect is the legacy one, and an upgrade from there stores a row that preserves it. The
//! fourth release wrote no such row, because it changed the dialect.

use super::state::Control;
use crate::compat::{Edition, LAST_LEGACY};
use crate::keys;
use crate::view::View;
use model::codec::encode;
use model::sql::Dialect;

/// The fourth release stops at unknown rows, so this one looks like its row of the feature version (prefix `E`).
pub(super) const ROW: &[u8] = b"Esql";

impl Control {
    /// Returns whether the cluster has come directly from the third or an earlier release, and so keeps the defaults
    /// that the fourth changed.
    pub fn has_legacy_defaults(&self) -> bool {
        self.sql_dialect() == Dialect::Legacy
    }

    /// Returns the dialect of the cluster, unless a request or a setting names another.
    pub fn sql_dialect(&self) -> Dialect {
        let is_set_up = !self.keys.is_empty();
        if self.has_legacy_sql || is_set_up && self.edition <= LAST_LEGACY {
            Dialect::Legacy
        } else {
            Dialect::Postgresql
        }
    }
}

/// Stores the dialect of the state `before` an entry, if that entry upgrades the cluster past the legacy dialect.
pub(super) fn keep(view: &mut View, before: &Control, edition: Edition) {
    if before.edition <= LAST_LEGACY && edition > LAST_LEGACY {
        carry(view, before);
    }
}

/// Gives a restored state the dialect of another.
pub(super) fn carry(view: &mut View, from: &Control) {
    if from.sql_dialect() == Dialect::Legacy {
        view.put(keys::DATA, ROW, encode(&LAST_LEGACY));
    }
}

#[cfg(test)]
mod tests {
    use super::super::ControlCommand;
    use super::super::user_tests::{Fixed, Plane};
    use super::*;
    use crate::draft::AuditDraft;
    use consensus::StateMachine as _;
    use identity::{KeyId, SessionKey};

    /// Returns the dialect after each entry, of which the first sets the cluster up.
    fn dialects(editions: [Edition; 3]) -> [Dialect; 3] {
        let mut plane = Plane::new();
        editions.map(|edition| {
            let key = SessionKey::generate(KeyId::FIRST, &Fixed);
            let account = crate::tests::account(&[]);
            let draft = AuditDraft::new(audit::Action::ClusterBootstrap);
            plane.run(edition, 1_000, &ControlCommand::Bootstrap { key, account, draft });
            let dialect = plane.machine.control().sql_dialect();
            plane.machine.reload().unwrap();
            assert_eq!(plane.machine.control().sql_dialect(), dialect);
            dialect
        })
    }

    #[test]
    fn a_cluster_keeps_its_dialect_through_all_later_editions() {
        use Edition::{Fifth, First, Fourth, Third};
        assert_eq!(dialects([Third, Fourth, Fifth]), [Dialect::Legacy; 3]);
        assert_eq!(dialects([First, Fifth, Fifth]), [Dialect::Legacy; 3]);
        assert_eq!(dialects([Fourth, Fourth, Fifth]), [Dialect::Postgresql; 3]);
    }
}
