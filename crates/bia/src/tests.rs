use proptest::prelude::*;

use super::*;
use model::cluster::Cluster;

const REAL: &str = include_str!("../../../cluster/bia.toml");

fn target(rto_ms: u64, rpo_ms: u64, rpo_remote_ms: u64) -> Target {
    Target { rto_ms, rpo_ms, rpo_remote_ms }
}

#[test]
fn the_cluster_s_analysis_keeps_its_rules() {
    let bia = Bia::parse(REAL).unwrap_or_else(|error| panic!("cluster/bia.toml: {error}"));
    assert!(bia.assets().len() >= 10);
    let class = |number| Class::new(number).unwrap();
    assert_eq!(bia.target(class(0), Disruption::ProcessKill), target(1_000, 0, 0));
    assert_eq!(bia.target(class(0), Disruption::RegionDestroyed), target(5_000, 1_000, 0));
    assert_eq!(bia.target(class(1), Disruption::RegionDestroyed), target(15_000, 5_000, 5_000));
    assert_eq!(bia.target(class(3), Disruption::LogicalCorruption), target(86_400_000, 3_600_000, 3_600_000));
    let audit = bia.asset("audit").expect("the audit log is an asset");
    assert_eq!(bia.asset_target(audit, Disruption::RegionDestroyed), target(15_000, 0, 0));
    assert_eq!(bia.asset_target(audit, Disruption::ProcessKill), target(2_000, 0, 0));
}

/// Replaces the first `from` in the shipped analysis with `to`, and expects an error at that line.
fn refused(from: &str, to: &str, rule: impl Fn(&Rule) -> bool) {
    assert!(REAL.contains(from), "{from}");
    let text = REAL.replacen(from, to, 1);
    let error = Bia::parse(&text).expect_err(to);
    assert!(rule(&error.rule), "{to}: {error}");
    let head = &REAL[..REAL.find(from).expect("checked above")];
    let line = 1 + head.matches('\n').count();
    assert!((line..=line + to.matches('\n').count()).contains(&error.line), "{to}: expected line {line}: {error}");
}

#[test]
fn broken_rules_are_named_with_their_line() {
    refused("number = 3", "number = 4", |rule| matches!(rule, Rule::Syntax(_)));
    refused("number = 3", "number = 2", |rule| *rule == Rule::Classes);
    refused("\"60 s\"", "\"60 weeks\"", |rule| matches!(rule, Rule::Duration(_)));
    refused("name = \"routing-state\"", "name = \"Routing\"", |rule| *rule == Rule::AssetName);
    refused("name = \"orders\"", "name = \"sessions\"", |rule| matches!(rule, Rule::AssetTwice(_)));
    refused("percent = 95", "percent = 0", |rule| matches!(rule, Rule::Minimum(_)));
    refused("mtpd = \"1 h\"", "mtpd = \"1 min\"", |rule| matches!(rule, Rule::Mtpd(_, Disruption::LogicalCorruption)));
    refused("availability = \"critical\"", "availability = 5", |rule| matches!(rule, Rule::Syntax(_)));
    refused("availability = \"critical\"", "availabilty = 4", |rule| matches!(rule, Rule::Syntax(_)));
    refused("depends_on = [\"sessions\"", "depends_on = [\"seasons\"", |rule| {
        matches!(rule, Rule::DependencyUnknown(_, _))
    });
    refused("depends_on = [\"sessions\"", "depends_on = [\"reports\"", |rule| {
        matches!(rule, Rule::DependencyClass(_, _))
    });
    refused("rpo = \"1 s\", rpo_remote = \"0 s\"", "rpo = \"1 s\", rpo_remote = \"2 s\"", |rule| {
        matches!(rule, Rule::Remote(_))
    });
}

#[test]
fn rules_between_classes_are_kept() {
    let error = |from: &str, to: &str| Bia::parse(&REAL.replacen(from, to, 1)).unwrap_err().rule;
    let class = |number| Class::new(number).unwrap();
    assert_eq!(
        error("process_kill = { rto = \"60 s\"", "process_kill = { rto = \"9 s\""),
        Rule::ClassOrder(class(3), Disruption::ProcessKill)
    );
    let line = REAL.lines().find(|line| line.starts_with("gray")).unwrap();
    assert_eq!(error(line, ""), Rule::TargetMissing(class(0), Disruption::Gray));
    assert_eq!(
        error("rto = \"15 s\", rpo = \"0 s\"", "rto = \"16 s\", rpo = \"0 s\""),
        Rule::WeakerTarget("audit".into(), Disruption::RegionDestroyed)
    );
    let reports = REAL.find("name = \"reports\"").unwrap();
    let (before, after) = REAL.split_at(reports);
    let text = format!("{before}{}", after.replacen("availability = \"low\"", "availability = 4", 1));
    assert_eq!(Bia::parse(&text).unwrap_err().rule, Rule::CriticalClass("reports".into()));
}

#[test]
fn an_oversized_file_is_refused_unread() {
    assert_eq!(Bia::parse(&"#".repeat(TEXT_SIZE_BYTES_MAX + 1)).unwrap_err().rule, Rule::Size);
}

/// Lints the shipped analysis after replacements. Returns each violation with the start of its line.
fn faults(edits: &[(&str, &str)]) -> Vec<(String, Rule)> {
    let text = edits.iter().fold(REAL.to_owned(), |text, (from, to)| text.replacen(from, to, 1));
    let errors = lint(&text, |id| id.starts_with("tom-")).err().unwrap_or_default();
    let start = |line: usize| text.lines().nth(line - 1).unwrap().chars().take(16).collect::<String>();
    errors.into_iter().map(|error| (start(error.line), error.rule)).collect()
}

#[test]
fn an_analysis_of_an_earlier_release_parses_and_is_incomplete() {
    let classes_and_assets = &REAL[REAL.find("[[class]]").unwrap()..REAL.find("[[zone]]").unwrap()];
    let lines: Vec<&str> = classes_and_assets.lines().filter(|line| !line.starts_with("covers")).collect();
    let released = lines.join("\n");
    assert_eq!(Bia::parse(&released).unwrap().recovery_points()[1], [5_000, 5_000]);
    let rules: Vec<Rule> = lint(&released, |_| true).unwrap_err().into_iter().map(|error| error.rule).collect();
    assert_eq!(rules[..2], [Rule::Lacks("a [scope] with a description"), Rule::Lacks("a [[flow]]")]);
    assert!(rules.contains(&Rule::NoThreat("orders".into())));
    assert!(rules.contains(&Rule::NoMeasure("presence".into(), Property::Availability)));
    assert!(!rules.contains(&Rule::NoMeasure("presence".into(), Property::Integrity)));
}

#[test]
fn lint_names_every_fault_with_its_line() {
    assert_eq!(faults(&[]), []);
    let found = faults(&[
        ("percent = 95", "percent = 0"),
        ("\"*/orders\"", "\"orders\""),
        ("from = \"applications\"", "from = \"aplications\""),
        ("port = \"tcp/22\"", ""),
        ("controls = [\"tom-2.1\"", "controls = [\"tim-2.1\""),
    ]);
    let expected = [
        ("mbco = { percent", Rule::Minimum("routing-state".into())),
        ("covers = { table", Rule::TablePattern("orders".into())),
        ("from = \"aplicati", Rule::Unknown("zone", "aplications".into())),
        ("name = \"ssh\"", Rule::NoPort("ssh".into())),
        ("controls = [\"tim", Rule::MeasureUnknown("tim-2.1".into())),
    ];
    assert_eq!(found, expected.map(|(start, rule)| (start.to_owned(), rule)));
}

#[test]
fn only_nodes_may_be_given_the_link() {
    let found = faults(&[("from = \"protected\"", "from = \"management\"")]);
    assert_eq!(found, [("name = \"replicat".to_owned(), Rule::LinkZone("replication".into()))]);
}

#[test]
fn differences_are_found_in_both_directions() {
    let listener = |service: &str, port: &str| {
        ("eu-1".to_owned(), Listener { service: service.into(), port: port.to_owned().try_into().unwrap() })
    };
    let own = ["revocations", "failures", "factors", "alerts", "incidents", "mutes", "policies", "escalations"];
    let tables = own.iter().map(|table| format!("platform/{table}"));
    let real = Inventory {
        nodes: ["eu-1".to_owned()].into(),
        tables: tables.chain(["acme/orders", "acme/recordings", "acme/leads"].map(String::from)).collect(),
        listeners: vec![listener("link", "udp/1"), listener("api", "tcp/2"), listener("sources.x", "udp/514")],
    };
    let text = REAL.replace("name = \"call-recordings\"", "name = \"call-recordings\"\nstatus = \"planned\"");
    let found = diff(&Bia::parse(&text).unwrap(), &real);
    let found: Vec<String> =
        found.iter().map(|one| format!("{:?} {}: {}", one.subject, one.name, one.detail)).collect();
    let expected = [
        "Table platform/tickets: does not exist, and asset 'alerts' covers it",
        "Table acme/leads: exists, and no asset covers it",
        "Table acme/recordings: exists, and its asset 'call-recordings' is only planned",
        "Listener metrics: does not exist, and asset 'metrics' covers it",
        "Listener sources.x: exists, and no asset covers it",
        "Flow sources.x: node eu-1 listens on udp/514, and no existing flow leads there",
        "Flow s3: flow 'recordings' leads there, and no node listens",
        "Flow metrics: flow 'monitoring' leads there, and no node listens",
    ];
    assert_eq!(found, expected);
}

#[test]
fn the_firewall_passes_existing_flows_and_drops_the_rest() {
    let mut text = "name = 'a'\nenvironment = 'qa'\n[[regions]]\nid = 1\nname = 'eu'\n".to_owned();
    for (id, host) in [(1, "10.1.0.1"), (2, "[2001:db8::2]"), (3, "n3.example")] {
        text += &format!("[[regions.nodes]]\nid = {id}\nname = 'n{id}'\nlink = '{host}:{id}0'\n");
        text += &format!("api = '{host}:{id}1'\nmetrics = '{host}:{id}2'\n");
    }
    let cluster = Cluster::parse(&text).unwrap();
    let rules = firewall(&Bia::parse(REAL).unwrap(), &cluster, cluster.node_by_name("n1").unwrap().1);
    let passed = rules.lines().filter_map(|line| Some(line.trim().split_once(" accept comment")?.0));
    let expected = [
        "ip6 saddr 2001:db8::2 udp dport 10",
        "ip saddr \"n3.example\" udp dport 10",
        "ip saddr 10.20.0.0/16 tcp dport 11",
        "ip saddr 10.20.0.0/16 tcp dport 13",
        "ip saddr 10.30.0.0/16 tcp dport 11",
        "ip saddr 10.30.0.0/16 tcp dport 12",
        "ip saddr 10.30.0.0/16 tcp dport 22",
        "ip6 daddr 2001:db8::2 udp dport 20",
        "ip daddr \"n3.example\" udp dport 30",
        "ip daddr 10.40.0.0/16 tcp dport 443",
        "ip daddr 10.40.0.0/16 udp dport 53",
        "ip daddr 10.40.0.0/16 udp dport 123",
        "ip6 daddr 2001:db8::2 tcp dport 9",
        "ip6 daddr 2001:db8::2 udp dport 9",
        "ip daddr \"n3.example\" tcp dport 9",
        "ip daddr \"n3.example\" udp dport 9",
    ];
    assert_eq!(passed.collect::<Vec<_>>(), expected);
    assert_eq!(rules.matches("policy drop;").count(), 3);
}

proptest! {
    #[test]
    fn damaged_files_never_panic(at in any::<usize>(), with in ".{0,3}", length in 0_usize..20) {
        let bound = |mut at: usize| { while !REAL.is_char_boundary(at) { at -= 1; } at };
        let start = bound(at % REAL.len());
        let end = bound((start + length).min(REAL.len())).max(start);
        let text = format!("{}{with}{}", &REAL[..start], &REAL[end..]);
        for error in lint(&text, |_| true).err().unwrap_or_default() {
            prop_assert!(error.line <= 1 + text.matches('\n').count());
        }
    }

    #[test]
    fn arbitrary_text_never_panics(text in "(.|\n){0,200}") {
        let _ = Bia::parse(&text);
    }
}
