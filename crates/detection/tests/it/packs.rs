//! Packs and tenants: which tenant's events each rule sees, and the state, quotas and texts of each tenant.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::support;

use detection::engine::{Detector, DetectorOptions, Effect};
use detection::report::{list_rules, list_tenants};
use detection::rules::RuleSet;
use detection::{Alert, AlertId, packs};
use events::Event;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use support::{NOW_MS, audit_event, run_detector};

const SHARED_RULES: &str = "title: Denied\nname: denied\nlogsource: {product: holdfast}\ndetection: {s: {api.operation: denied}, condition: s}\nalerts: true\n---\n\
    title: Denied often\nname: often\ncorrelation: {type: event_count, rules: [denied], group-by: [actor.user.name], timespan: 5m, condition: {gte: 3}}\n---\n\
    title: Viewed\nname: viewed\nlogsource: {product: holdfast}\ndetection: {s: {api.operation: record.view}, condition: s}\n";
/// A platform rule: many denials from one address, over all tenants.
const PLATFORM_RULES: &str = "title: Denied\nname: denied\nlogsource: {product: holdfast}\ndetection: {s: {api.operation: denied}, condition: s}\n---\n\
    title: Probe\nname: probe\ncorrelation: {type: event_count, rules: [denied], group-by: [src_endpoint.ip], timespan: 5m, condition: {gte: 4}}\n";

fn write_files(folder: &Path, files: &[(&str, &str)]) {
    for (name, text) in files {
        let path = folder.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
}

fn load(toml: &str, files: &[(&str, &str)]) -> Result<(RuleSet, Vec<String>), String> {
    let folder = tempfile::tempdir().unwrap();
    write_files(
        folder.path(),
        &[("shared/a.yml", SHARED_RULES), ("platform/p.yml", PLATFORM_RULES), ("packs.toml", toml)],
    );
    write_files(folder.path(), files);
    let prefix = format!("{}/", folder.path().display());
    let (rules, errors) = packs::load(folder.path()).map_err(|error| error.to_string().replace(&prefix, ""))?;
    Ok((rules, errors.iter().map(|error| error.to_string().replace(&prefix, "")).collect()))
}

#[track_caller]
fn load_clean(toml: &str, files: &[(&str, &str)]) -> RuleSet {
    let (rules, errors) = load(toml, files).unwrap();
    assert!(errors.is_empty(), "{errors:?}");
    rules
}

const TWO_PACKS: &str = "[[pack]]\nname = \"ours\"\nfolders = [\"platform\"]\n\n[[pack]]\nname = \"shared\"\nfolders = [\"shared\"]\ntenants = [\"*\"]\n";

fn denials(tenant: &str, first_sequence: u64, count: u64) -> Vec<Event> {
    let body = json!({"action": "denied", "outcome": "denied", "user": "ann", "tenant": tenant, "address": "203.0.113.9", "resource": "secret"});
    (first_sequence..first_sequence + count).map(|n| audit_event(n, n * 1_000, body.clone())).collect()
}

fn counts_by_tenant(alerts: &BTreeMap<AlertId, Arc<Alert>>) -> BTreeMap<(String, String), usize> {
    let mut counts = BTreeMap::new();
    for alert in alerts.values() {
        *counts.entry((alert.tenant.to_string(), alert.rule.id.to_string())).or_default() += 1;
    }
    counts
}

fn detect(rules: &RuleSet, events: Vec<Event>) -> BTreeMap<AlertId, Arc<Alert>> {
    run_detector(&mut Detector::new(rules.clone(), DetectorOptions::default()), events).alerts
}

fn alert_count(alerts: &BTreeMap<AlertId, Arc<Alert>>, tenant: &str, rule: &str) -> usize {
    counts_by_tenant(alerts).get(&(tenant.to_owned(), rule.to_owned())).copied().unwrap_or(0)
}

#[test]
fn tenant_rules_correlate_per_tenant_and_platform_rules_across_tenants() {
    let rules = load_clean(TWO_PACKS, &[]);
    let alerts = detect(&rules, [denials("acme", 0, 2), denials("globex", 2, 2)].concat());
    assert_eq!((alert_count(&alerts, "acme", "denied"), alert_count(&alerts, "globex", "denied")), (2, 2));
    assert_eq!(
        alert_count(&alerts, "acme", "often") + alert_count(&alerts, "globex", "often"),
        0,
        "counted for each tenant"
    );
    assert_eq!(alert_count(&alerts, "platform", "probe"), 1);
    let alerts = detect(&rules, [denials("acme", 0, 3), denials("globex", 3, 2)].concat());
    assert_eq!((alert_count(&alerts, "acme", "often"), alert_count(&alerts, "globex", "often")), (1, 0));
    let without_tenant = detect(&rules, denials("", 0, 3));
    assert_eq!(without_tenant.values().filter(|alert| &*alert.tenant != "platform").count(), 0);
}

#[test]
fn alert_id_depends_on_tenant() {
    let rules = load_clean(TWO_PACKS, &[]);
    let mut event = denials("acme", 0, 1).remove(0);
    let acme_ids: BTreeSet<AlertId> = detect(&rules, vec![event.clone()]).into_keys().collect();
    event.fields.insert("metadata.tenant_uid".to_owned(), json!("globex"));
    let globex_ids: BTreeSet<AlertId> = detect(&rules, vec![event]).into_keys().collect();
    assert!(!acme_ids.is_empty() && acme_ids.is_disjoint(&globex_ids));
}

#[test]
fn tenant_gets_only_rule_packs_assigned_to_it() {
    let toml = TWO_PACKS.replace("[\"*\"]", "[\"acme\"]");
    let rules = load_clean(&toml, &[]);
    let alerts = detect(&rules, [denials("acme", 0, 1), denials("globex", 1, 1)].concat());
    assert_eq!((alert_count(&alerts, "acme", "denied"), alert_count(&alerts, "globex", "denied")), (1, 0));
    assert_eq!((rules.tenant_rule_count("acme"), rules.tenant_rule_count("globex")), (2, 0));
}

#[test]
fn tenant_rule_filter_affects_no_other_tenant() {
    let filter = "title: not the scanner\nlogsource: {product: holdfast}\nfilter:\n  rules: [denied]\n  s: {src_endpoint.ip: 203.0.113.9}\n  condition: not s\n";
    let toml = format!("{TWO_PACKS}\n[[tenant]]\nname = \"acme\"\n");
    let rules = load_clean(&toml, &[("tenants/acme/f.yml", filter)]);
    let alerts = detect(&rules, [denials("acme", 0, 3), denials("globex", 3, 3)].concat());
    assert_eq!((alert_count(&alerts, "acme", "denied"), alert_count(&alerts, "globex", "denied")), (0, 3));
    assert_eq!((alert_count(&alerts, "acme", "often"), alert_count(&alerts, "globex", "often")), (0, 1));
    let mut other_address = denials("acme", 0, 3);
    other_address
        .iter_mut()
        .for_each(|event| drop(event.fields.insert("src_endpoint.ip".to_owned(), json!("198.51.100.7"))));
    let alerts = detect(&rules, other_address);
    assert_eq!((alert_count(&alerts, "acme", "denied"), alert_count(&alerts, "acme", "often")), (3, 1));
}

#[test]
fn tenant_filters_use_field_mapping_of_rule_pack() {
    let renames =
        "transformations: [{type: field_name_mapping, mapping: {User: actor.user.name, Operation: api.operation}}]\n";
    let pack = "title: Denied\nname: denied\nlogsource: {product: holdfast}\ndetection: {s: {Operation: denied}, condition: s}\nalerts: true\n";
    let filter = "title: f\nlogsource: {product: holdfast}\nfilter:\n  rules: [denied]\n  s: {User: ann}\n  condition: not s\n---\n\
        title: Twice\nname: twice\ncorrelation: {type: event_count, rules: [denied], group-by: [User], timespan: 5m, condition: {gte: 2}}\n";
    let tenant_rules =
        "title: Mine\nname: mine\nlogsource: {product: holdfast}\ndetection: {s: {Operation: denied}, condition: s}\n";
    let toml = "[[pack]]\nname = \"p\"\nfolders = [\"p\"]\npipelines = [\"p.yml\"]\ntenants = [\"*\"]\n\
        [[tenant]]\nname = \"acme\"\n[[tenant]]\nname = \"globex\"\nrules = \"own\"\npipelines = [\"p.yml\"]\n";
    let files = [
        ("p.yml", renames),
        ("p/r.yml", pack),
        ("tenants/acme/f.yml", filter),
        ("own/r.yml", tenant_rules),
        ("own/c.yml", &filter[filter.find("---").unwrap()..]),
    ];
    let rules = load_clean(toml, &files);
    let alerts = detect(&rules, [denials("acme", 0, 2), denials("globex", 2, 2), denials("initech", 4, 2)].concat());
    assert_eq!((alert_count(&alerts, "acme", "denied"), alert_count(&alerts, "acme", "twice")), (0, 0));
    assert_eq!((alert_count(&alerts, "globex", "mine"), alert_count(&alerts, "globex", "twice")), (2, 1));
    assert_eq!((alert_count(&alerts, "globex", "denied"), alert_count(&alerts, "initech", "denied")), (2, 2));
}

#[test]
fn tenant_rules_match_only_events_of_that_tenant() {
    let tenant_rules = "title: Twice\nname: twice\ncorrelation: {type: event_count, rules: [denied], group-by: [actor.user.name], timespan: 5m, condition: {gte: 2}}\n---\n\
        title: Mine\nname: mine\nlogsource: {product: holdfast}\ndetection: {s: {api.operation: denied}, condition: s}\n";
    let toml =
        format!("{TWO_PACKS}\n[[tenant]]\nname = \"acme\"\n[[tenant]]\nname = \"globex\"\nrules = \"own.yml\"\n");
    let rules = load_clean(&toml, &[("tenants/acme/f.yml", tenant_rules), ("own.yml", tenant_rules)]);
    let alerts = detect(&rules, [denials("acme", 0, 2), denials("globex", 2, 2), denials("initech", 4, 2)].concat());
    for tenant in ["acme", "globex"] {
        assert_eq!((alert_count(&alerts, tenant, "twice"), alert_count(&alerts, tenant, "mine")), (1, 2), "{tenant}");
    }
    assert_eq!((alert_count(&alerts, "initech", "twice"), alert_count(&alerts, "initech", "mine")), (0, 0));
    // A tenant's own correlation does not silence the shared rule that it refers to, for any tenant.
    assert_eq!((alert_count(&alerts, "acme", "denied"), alert_count(&alerts, "initech", "denied")), (2, 2));
}

#[test]
fn rule_disabled_by_tenant_raises_no_alerts_for_it() {
    let toml = format!(
        "{TWO_PACKS}\n[[tenant]]\nname = \"acme\"\ndisable = [\"often\"]\n[[tenant]]\nname = \"globex\"\ndisable = [\"denied\"]\n"
    );
    // A filter for a disabled rule does not enable it.
    let filter = "title: f\nlogsource: {product: holdfast}\nfilter:\n  rules: [denied]\n  s: {api.operation: denied}\n  condition: s\n";
    let rules = load_clean(&toml, &[("tenants/globex/f.yml", filter)]);
    let alerts = detect(&rules, [denials("acme", 0, 3), denials("globex", 3, 3), denials("initech", 6, 3)].concat());
    assert_eq!((alert_count(&alerts, "acme", "denied"), alert_count(&alerts, "acme", "often")), (3, 0));
    assert_eq!((alert_count(&alerts, "globex", "denied"), alert_count(&alerts, "globex", "often")), (0, 0));
    assert_eq!((alert_count(&alerts, "initech", "denied"), alert_count(&alerts, "initech", "often")), (3, 1));
}

#[test]
fn correlation_that_has_id_can_be_disabled_by_name() {
    const ID: &str = "0e95725d-7320-415d-80f7-004da920fc11";
    let toml = format!("{TWO_PACKS}\n[[tenant]]\nname = \"acme\"\ndisable = [\"often\"]\n");
    let shared = SHARED_RULES.replace("name: often", &format!("id: {ID}\nname: often"));
    let alerts = detect(
        &load_clean(&toml, &[("shared/a.yml", &shared)]),
        [denials("acme", 0, 3), denials("globex", 3, 3)].concat(),
    );
    assert_eq!((alert_count(&alerts, "acme", ID), alert_count(&alerts, "globex", ID)), (0, 1));
}

#[test]
fn exceeded_alert_quota_is_reported_once() {
    let toml = format!("{TWO_PACKS}\n[[tenant]]\nname = \"acme\"\nalerts_per_rule_hour = 5\n");
    let rules = load_clean(&toml, &[]);
    let mut detector = Detector::new(rules.clone(), DetectorOptions::default());
    let alerts = run_detector(&mut detector, denials("acme", 0, 9)).alerts;
    assert_eq!(
        (alert_count(&alerts, "acme", "denied"), alert_count(&alerts, "acme", "holdfast-tenant-quota-exceeded")),
        (5, 1)
    );
    assert_eq!(detector.counts().over_quota, 4);
    // After a restart the detector continues where it was and repeats no alert.
    let rows = detector.take_changed_rows().into_iter().filter_map(|(key, bytes)| Some((key, bytes?)));
    let (mut restored, _) = Detector::restore(rules, DetectorOptions::default(), rows).unwrap();
    let after_restart = run_detector(&mut restored, denials("acme", 9, 3)).alerts;
    assert_eq!(
        (
            alert_count(&after_restart, "acme", "denied"),
            alert_count(&after_restart, "acme", "holdfast-tenant-quota-exceeded")
        ),
        (0, 0)
    );
    assert_eq!(restored.counts().over_quota, 3);
    let globex_alerts = run_detector(&mut restored, denials("globex", 20, 9)).alerts;
    assert_eq!(alert_count(&globex_alerts, "globex", "denied"), 9, "one tenant's quota is not another's");
}

#[test]
fn rules_over_tenant_quota_are_refused() {
    let toml = format!("{TWO_PACKS}\n[[tenant]]\nname = \"acme\"\nrules_max = 1\n");
    let tenant_rules = |name: &str| {
        format!(
            "title: {name}\nname: {name}\nlogsource: {{product: holdfast}}\ndetection: {{s: {{api.operation: denied}}, condition: s}}\n---\n"
        )
    };
    let tenant_rules = tenant_rules("one") + &tenant_rules("two");
    let (rules, errors) = load(&toml, &[("tenants/acme/f.yml", &tenant_rules)]).unwrap();
    assert_eq!(errors, ["tenants/acme/f.yml:6: tenant exceeds its quota of 1 rules"]);
    assert_eq!(rules.tenant_rule_count("acme"), 3);
}

#[test]
fn tenant_alerts_omit_event_text_by_default() {
    let toml = format!("{TWO_PACKS}\n[[tenant]]\nname = \"open\"\nalerts_show_text = true\n");
    let rules = load_clean(&toml, &[]);
    let alerts = detect(&rules, [denials("acme", 0, 1), denials("open", 1, 1)].concat());
    let texts: BTreeMap<&str, &str> = alerts.values().map(|alert| (&*alert.tenant, &*alert.events[0].text)).collect();
    assert!(texts["acme"].is_empty() && texts["open"].contains("secret"), "{texts:?}");
    let json = serde_json::to_string(&alerts.values().find(|a| &*a.tenant == "acme").unwrap()).unwrap();
    assert!(!json.contains("secret"), "{json}");
}

#[test]
fn platform_alerts_omit_text_of_tenant_events() {
    let (rules, errors) = detection::rules::load_texts(vec![("a.yml".into(), SHARED_RULES.into())]);
    assert!(errors.is_empty(), "{errors:?}");
    let alerts = detect(&rules, [denials("acme", 0, 3), denials("platform", 3, 1)].concat());
    let texts: BTreeSet<&str> = alerts.values().flat_map(|alert| &alert.events).map(|event| &*event.text).collect();
    assert_eq!(alert_count(&alerts, "platform", "denied"), 4, "the rules are the platform's");
    // The platform's own events keep their text; those of tenants do not.
    assert_eq!(texts, BTreeSet::from(["", "denied secret by ann from 203.0.113.9 failed"]));
    assert!(alerts.values().any(|alert| !alert.events[0].entities.is_empty()));
}

#[test]
fn identical_tenant_rules_share_compiled_predicates() {
    let mut toml = TWO_PACKS.to_owned();
    let before = load_clean(&toml, &[]).matcher().size();
    for number in 0..200 {
        toml += &format!("\n[[tenant]]\nname = \"t{number}\"\nrules = \"own.yml\"\n");
    }
    let tenant_rules = "title: Mine\nname: mine\nlogsource: {product: holdfast}\ndetection: {s: {api.operation: denied}, condition: s}\n";
    let after = load_clean(&toml, &[("own.yml", tenant_rules)]).matcher().size();
    assert_eq!((after.predicates, after.rules), (before.predicates, before.rules + 200));
}

#[test]
fn packs_toml_errors_include_line_number() {
    for (toml, expected) in [
        ("[[pack]]\nname = \"a\"\nfolders = [\"shared\"]\ncolour = 1\n", "packs.toml:4: unknown field `colour`"),
        ("[[pack]]\nname = \"a\"\nfolders = [\"nowhere\"]\n", "packs.toml:1: nowhere: no such folder"),
        ("[[pack]]\nname = 7\n", "packs.toml:2: invalid type"),
        (
            "\n[[pack]]\nname = \"a\"\nfolders = []\n[[pack]]\nname = \"a\"\nfolders = []\n",
            "packs.toml:5: duplicate pack name 'a'",
        ),
        ("[[tenant]]\nname = \"a\"\n\n[[tenant]]\nname = \"a\"\n", "packs.toml:4: tenant a is listed twice"),
        ("[[tenant]]\nname = \"a\"\ndisable = [\"x\"]\n", "packs.toml:1: tenant a: unknown rule 'x'"),
        ("[[tenant]]\nname = \"a\"\nrules = \"x.yml\"\n", "packs.toml:1: x.yml: no such file or folder"),
        ("[[pack]]\nname = \"a\"\nfolders = [\"shared\"]\npipelines = [\"p.yml\"]\n", "packs.toml:1: p.yml: "),
        ("[tenants]\nrules = 4\n", "packs.toml:2: unknown field `rules`"),
    ] {
        let error = load(toml, &[]).unwrap_err();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn rules_in_shadow_mode_count_alerts_without_raising_them() {
    let toml = TWO_PACKS.replace("tenants = [\"*\"]\n", "tenants = [\"*\"]\nshadow = true\n");
    let mut detector = Detector::new(load_clean(&toml, &[]), DetectorOptions::default());
    let mut effects = Vec::new();
    for event in denials("acme", 0, 3) {
        detector.step(NOW_MS, detection::engine::Input::Event(event), &mut effects);
    }
    let raised: Vec<&Effect> = effects.iter().filter(|effect| matches!(effect, Effect::Alert(_))).collect();
    assert!(raised.is_empty(), "{raised:?}");
    let shadows = detector.shadows();
    assert_eq!((shadows["denied"].count, shadows["often"].count), (3, 1));
    assert_eq!(shadows["often"].samples[0].events.len(), 3);
    assert_eq!(detector.counts().shadowed, 4);
}

#[test]
fn sharding_does_not_change_alerts_of_tenant_rules() {
    let toml = format!("{TWO_PACKS}\n[[tenant]]\nname = \"acme\"\n");
    let filter = "title: f\nlogsource: {product: holdfast}\nfilter:\n  rules: [viewed]\n  s: {actor.user.name: bob}\n  condition: s\n";
    let rules = load_clean(&toml, &[("tenants/acme/f.yml", filter)]);
    let events = [denials("acme", 0, 3), denials("globex", 3, 3)].concat();
    let unsplit: BTreeSet<AlertId> = detect(&rules, events.clone()).into_keys().collect();
    let sharded: BTreeSet<AlertId> =
        (0..5).flat_map(|number| detect(&rules.shard(number, 5), events.clone()).into_keys()).collect();
    assert_eq!(sharded, unsplit);
    assert!(unsplit.len() > 8);
}

#[test]
fn running_only_one_tenants_rules_gives_same_alerts_for_that_tenant() {
    let tenant_rules = "title: Twice\nname: twice\ncorrelation: {type: event_count, rules: [denied], group-by: [actor.user.name], timespan: 5m, condition: {gte: 2}}\n---\n\
        title: f\nlogsource: {product: holdfast}\nfilter:\n  rules: [viewed]\n  s: {actor.user.name: bob}\n  condition: s\n";
    let toml =
        format!("{TWO_PACKS}\n[[tenant]]\nname = \"acme\"\n[[tenant]]\nname = \"globex\"\nrules = \"own.yml\"\n");
    let rules = load_clean(&toml, &[("tenants/acme/f.yml", tenant_rules), ("own.yml", tenant_rules)]);
    let events = [denials("acme", 0, 3), denials("globex", 3, 3), denials("initech", 6, 3)].concat();
    let unsplit = detect(&rules, events.clone());
    for tenant in ["acme", "globex", "initech"] {
        let tenant_events = events.iter().filter(|event| event.text("metadata.tenant_uid") == Some(tenant)).cloned();
        let actual: BTreeSet<AlertId> =
            detect(&rules.for_tenant(tenant), tenant_events.collect()).into_keys().collect();
        let expected = unsplit.values().filter(|alert| &*alert.tenant == tenant).map(|alert| alert.id).collect();
        assert_eq!(actual, expected, "{tenant}");
        assert!(actual.len() >= 4, "{tenant}");
    }
}

#[test]
fn tenant_listing_shows_rules_and_limits() {
    let tenant_rules = "title: Mine\nname: mine\nlogsource: {product: holdfast}\ndetection: {s: {api.operation: denied}, condition: s}\n";
    let toml = format!("{TWO_PACKS}\n[[tenant]]\nname = \"acme\"\nrules_max = 7\ndisable = [\"often\", \"viewed\"]\n");
    let rules = load_clean(&toml, &[("tenants/acme/own.yml", tenant_rules)]);
    let ids = |rules: &RuleSet, tenant| {
        list_rules(rules, tenant).iter().map(|listed| listed.header.reference.id.to_string()).collect::<Vec<_>>()
    };
    assert_eq!(ids(&rules, None), ["denied", "denied", "mine", "often", "probe", "viewed"]);
    assert_eq!(ids(&rules.for_tenant("acme"), Some("acme")), ["denied", "mine"]);
    assert_eq!(ids(&rules.for_tenant("globex"), Some("globex")), ["denied", "often", "viewed"]);
    let limits = list_tenants(&rules);
    let summary = |index: usize| {
        let summary = &limits[index];
        (
            summary.tenant.as_deref(),
            summary.rules,
            summary.own_rules,
            summary.rules_max,
            summary.alerts_per_rule_hour,
            summary.disabled.len(),
        )
    };
    assert_eq!((limits.len(), summary(0), summary(1)), (2, (Some("acme"), 2, 1, 7, 100, 2), (None, 2, 0, 500, 100, 0)));
}

#[test]
fn reassigning_pack_withdraws_rules_only_from_affected_tenant() {
    let pack =
        |name: &str, tenant: &str| format!("[[pack]]\nname = '{name}'\nfolders = ['shared']\ntenants = ['{tenant}']\n");
    let rules_for =
        |tenant: &str| load_clean(&[pack("a", "acme"), pack("b", tenant)].concat(), &[("shared/a.yml", SHARED_RULES)]);
    let before = rules_for("globex").assignments();
    assert!(before.withdrawn(&rules_for("globex")).is_empty());
    let lost = before.withdrawn(&rules_for("initech"));
    assert!(!lost.is_empty() && lost.iter().all(|(tenant, _)| &**tenant == "globex"), "{lost:?}");
}
