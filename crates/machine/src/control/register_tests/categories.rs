//! Cases of categories that the randomised tests do not cover: earlier feature versions, corrections, and the restore
//! of a cluster.

use super::*;
use crate::control::relabel;
use model::FieldId;

const CARD: FieldId = FieldId::new(2);

impl AcmeFixture {
    fn with_categories(feature_version: FeatureVersion) -> Self {
        let mut acme = Self::new(feature_version);
        acme.classify(&[("*", "traffic"), ("card", "payment")]);
        acme
    }

    fn classify(&mut self, fields: &[(&str, &str)]) {
        self.store(vec![put(kind::CATEGORIES, "calls", fields)]);
    }

    fn alter_table(&mut self, change: TableChange) {
        let table = self.calls_table();
        let version = self.control().tenants[&ACME].tables[0].version;
        self.run(ControlCommand::ChangeTable {
            tenant: ACME,
            table,
            version,
            changes: vec![change],
            draft: system_draft(),
        });
    }

    /// Drops `calls`, and creates another table of that name.
    fn recreate_table(&mut self, fields: &[&str]) {
        self.run(ControlCommand::DropTable { tenant: ACME, table: self.calls_table(), draft: system_draft() });
        let fields = fields.iter().map(|name| ((*name).to_owned(), FieldKind::Text, MergeRule::Lww)).collect();
        self.run(ControlCommand::CreateTable { tenant: ACME, name: "calls".into(), fields, draft: system_draft() });
    }
}

fn rename_card() -> TableChange {
    TableChange::RenameFields(vec![("card".into(), "pan".into())])
}

#[test]
fn retired_field_keeps_its_classification_until_reclassified() {
    let mut acme = AcmeFixture::with_categories(FeatureVersion::NEWEST);
    acme.alter_table(TableChange::RetireField("card".into()));
    acme.classify(&[("*", "traffic")]);
    acme.control_fixture.machine.reload().unwrap();
    assert_eq!(acme.control().category(ACME, acme.calls_table(), CARD), "payment");
    acme.classify(&[("card", "contact")]);
    assert_eq!(acme.control().category(ACME, acme.calls_table(), CARD), "contact");
}

#[test]
fn classifying_renamed_field_by_its_old_name_is_rejected() {
    let mut acme = AcmeFixture::with_categories(FeatureVersion::NEWEST);
    acme.alter_table(rename_card());
    let stale = put(kind::CATEGORIES, "calls", &[("*", "traffic"), ("card", "payment")]);
    assert_invalid(acme.try_change(vec![stale]), "'card' is not a field");
}

#[test]
fn recreated_table_keeps_data_categories_only_for_same_field_names() {
    let mut acme = AcmeFixture::with_categories(FeatureVersion::NEWEST);
    let fields = ["number", "card", "pan"];
    acme.recreate_table(&fields);
    assert_eq!(fields.map(|field| category(&acme.control(), "calls", field)), ["traffic", "payment", "unclassified"]);
}

#[test]
fn default_data_category_skips_field_dropped_in_older_release() {
    let mut acme = AcmeFixture::with_categories(FeatureVersion::NEWEST);
    let calls = acme.calls_table();
    acme.alter_table(TableChange::RetireField("card".into()));
    // The third release stored no category history.
    let mut control = ControlState::clone(&acme.control());
    control.category_histories.clear();
    assert_eq!(control.category(ACME, calls, CARD), "payment");
    acme.classify(&[("*", "traffic")]);
    let mut control = ControlState::clone(&acme.control());
    control.category_histories.clear();
    assert_eq!(control.category(ACME, calls, CARD), "unclassified");
}

#[test]
fn cluster_restore_keeps_latest_classification_of_renamed_field() {
    let mut acme = AcmeFixture::new(FeatureVersion::NEWEST);
    acme.classify(&[("*", "traffic")]);
    let mut restored = ControlState::clone(&acme.control());
    acme.alter_table(rename_card());
    acme.classify(&[("*", "traffic"), ("pan", "payment")]);
    acme.recreate_table(&["card"]);
    relabel::carry_over(
        &mut restored,
        &mut StateView::new(acme.control_fixture.machine.read_store()),
        &acme.control(),
        NOW_MS,
    );
    assert_eq!(["number", "card"].map(|field| category(&restored, "calls", field)), ["traffic", "payment"]);
}
