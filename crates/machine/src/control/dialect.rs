//! The dialect of SQL that a cluster's applications were written for. It never changes.
//!
//! Up to feature version 3 the dialect is the legacy one, and an upgrade from there stores a row that preserves it. The
//! fourth release wrote no such row, because it changed the dialect.

use super::state::ControlState;
use crate::compat::{FeatureVersion, LAST_LEGACY_SQL};
use crate::keys;
use crate::view::StateView;
use model::codec::encode;
use model::sql::Dialect;

/// The fourth release stops at unknown rows, so this one looks like its row of the feature version (prefix `E`).
pub(super) const ROW_KEY: &[u8] = b"Esql";

impl ControlState {
    /// Returns whether the cluster has come directly from the third or an earlier release, and so keeps the defaults
    /// that the fourth changed.
    pub fn has_legacy_defaults(&self) -> bool {
        self.sql_dialect() == Dialect::Legacy
    }

    /// Returns the dialect of the cluster, unless a request or a setting names another.
    pub fn sql_dialect(&self) -> Dialect {
        let is_set_up = !self.session_keys.is_empty();
        if self.has_legacy_sql || is_set_up && self.feature_version <= LAST_LEGACY_SQL {
            Dialect::Legacy
        } else {
            Dialect::Postgresql
        }
    }
}

/// Stores the dialect of the state `before` an entry, if that entry upgrades the cluster past the legacy dialect.
pub(super) fn preserve_on_upgrade(view: &mut StateView, before: &ControlState, feature_version: FeatureVersion) {
    if before.feature_version <= LAST_LEGACY_SQL && feature_version > LAST_LEGACY_SQL {
        carry_over(view, before);
    }
}

/// Gives a restored state the dialect of another.
pub(super) fn carry_over(view: &mut StateView, from: &ControlState) {
    if from.sql_dialect() == Dialect::Legacy {
        view.put(keys::DATA, ROW_KEY, encode(&LAST_LEGACY_SQL));
    }
}

#[cfg(test)]
mod tests {
    use super::super::ControlCommand;
    use super::super::user_tests::{ControlFixture, FixedEntropy};
    use super::*;
    use crate::draft::AuditDraft;
    use consensus::StateMachine as _;
    use identity::{KeyId, SessionKey};

    /// Returns the dialect after each entry, of which the first sets the cluster up.
    fn dialects_after(feature_versions: [FeatureVersion; 3]) -> [Dialect; 3] {
        let mut fixture = ControlFixture::new();
        feature_versions.map(|feature_version| {
            let key = SessionKey::generate(KeyId::FIRST, &FixedEntropy);
            let account = crate::tests::account(&[]);
            let draft = AuditDraft::new(audit::Action::ClusterBootstrap);
            fixture.run(feature_version, 1_000, &ControlCommand::Bootstrap { key, account, draft });
            let dialect = fixture.machine.control().sql_dialect();
            fixture.machine.reload().unwrap();
            assert_eq!(fixture.machine.control().sql_dialect(), dialect);
            dialect
        })
    }

    #[test]
    fn sql_dialect_survives_upgrades() {
        use FeatureVersion::{Fifth, First, Fourth, Third};
        assert_eq!(dialects_after([Third, Fourth, Fifth]), [Dialect::Legacy; 3]);
        assert_eq!(dialects_after([First, Fifth, Fifth]), [Dialect::Legacy; 3]);
        assert_eq!(dialects_after([Fourth, Fourth, Fifth]), [Dialect::Postgresql; 3]);
    }
}
