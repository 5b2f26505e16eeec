//! Cases of categories that the randomised tests do not cover: earlier feature versions, corrections, and the restore
//! of a cluster.

use super::*;
use crate::control::relabel;
use model::FieldId;

const CARD: FieldId = FieldId::new(2);

impl Acme {
    fn classified(edition: Edition) -> Self {
        let mut acme = Self::new(edition);
        acme.classify(&[("*", "traffic"), ("card", "payment")]);
        acme
    }

    fn classify(&mut self, fields: &[(&str, &str)]) {
        self.store(vec![put(kind::CATEGORIES, "calls", fields)]);
    }

    fn alter(&mut self, change: TableChange) {
        let table = self.calls();
        let version = self.control().tenants[&ACME].tables[0].version;
        self.run(ControlCommand::ChangeTable { tenant: ACME, table, version, changes: vec![change], draft: system() });
    }

    /// Drops `calls`, and creates another table of that name.
    fn replace(&mut self, fields: &[&str]) {
        self.run(ControlCommand::DropTable { tenant: ACME, table: self.calls(), draft: system() });
        let fields = fields.iter().map(|name| ((*name).to_owned(), FieldKind::Text, MergeRule::Lww)).collect();
        self.run(ControlCommand::CreateTable { tenant: ACME, name: "calls".into(), fields, draft: system() });
    }
}

fn rename_card() -> TableChange {
    TableChange::RenameFields(vec![("card".into(), "pan".into())])
}

#[test]
fn a_retired_field_keeps_its_category_until_it_is_given_another() {
    let mut acme = Acme::classified(Edition::NEWEST);
    acme.alter(TableChange::RetireField("card".into()));
    acme.classify(&[("*", "traffic")]);
    acme.plane.machine.reload().unwrap();
    assert_eq!(acme.control().category(ACME, acme.calls(), CARD), "payment");
    acme.classify(&[("card", "contact")]);
    assert_eq!(acme.control().category(ACME, acme.calls(), CARD), "contact");
}

#[test]
fn an_entry_that_a_rename_has_overtaken_is_refused() {
    let mut acme = Acme::classified(Edition::NEWEST);
    acme.alter(rename_card());
    let late = put(kind::CATEGORIES, "calls", &[("*", "traffic"), ("card", "payment")]);
    assert_invalid(acme.change(vec![late]), "'card' is not a field");
}

#[test]
fn a_new_table_has_categories_only_for_the_fields_of_the_dropped_one_of_its_name() {
    let mut acme = Acme::classified(Edition::NEWEST);
    let fields = ["number", "card", "pan"];
    acme.replace(&fields);
    assert_eq!(fields.map(|field| category(&acme.control(), "calls", field)), ["traffic", "payment", "unclassified"]);
}

#[test]
fn the_names_that_the_third_release_has_lost_fail_closed() {
    let mut acme = Acme::classified(Edition::NEWEST);
    let calls = acme.calls();
    acme.alter(TableChange::RetireField("card".into()));
    // The third release stored no category history.
    let mut control = Control::clone(&acme.control());
    control.pasts.clear();
    assert_eq!(control.category(ACME, calls, CARD), "payment");
    acme.classify(&[("*", "traffic")]);
    let mut control = Control::clone(&acme.control());
    control.pasts.clear();
    assert_eq!(control.category(ACME, calls, CARD), "unclassified");
}

#[test]
fn a_restored_cluster_has_the_latest_categories_under_its_own_names() {
    let mut acme = Acme::new(Edition::NEWEST);
    acme.classify(&[("*", "traffic")]);
    let mut restored = Control::clone(&acme.control());
    acme.alter(rename_card());
    acme.classify(&[("*", "traffic"), ("pan", "payment")]);
    acme.replace(&["card"]);
    relabel::carry(&mut restored, &mut View::new(acme.plane.machine.read_space()), &acme.control(), NOW_MS);
    assert_eq!(["number", "card"].map(|field| category(&restored, "calls", field)), ["traffic", "payment"]);
}
