use proptest::prelude::*;

use super::*;
use model::cluster::Cluster;

const CLUSTER_BIA: &str = include_str!("../../../cluster/bia.toml");

fn target(rto_ms: u64, rpo_ms: u64, rpo_remote_ms: u64) -> RecoveryTarget {
    RecoveryTarget { rto_ms, rpo_ms, rpo_remote_ms }
}

#[test]
fn shipped_impact_analysis_has_expected_recovery_targets() {
    let bia = Bia::parse(CLUSTER_BIA).unwrap_or_else(|error| panic!("cluster/bia.toml: {error}"));
    assert!(bia.assets().len() >= 10);
    let class = |number| ContinuityClass::new(number).unwrap();
    assert_eq!(bia.target(class(0), Disruption::ProcessKill), target(1_000, 0, 0));
    assert_eq!(bia.target(class(0), Disruption::RegionDestroyed), target(5_000, 1_000, 0));
    assert_eq!(bia.target(class(1), Disruption::RegionDestroyed), target(15_000, 5_000, 5_000));
    assert_eq!(bia.target(class(3), Disruption::LogicalCorruption), target(86_400_000, 3_600_000, 3_600_000));
    let audit = bia.asset("audit").expect("the audit log is an asset");
    assert_eq!(bia.asset_target(audit, Disruption::RegionDestroyed), target(15_000, 0, 0));
    assert_eq!(bia.asset_target(audit, Disruption::ProcessKill), target(2_000, 0, 0));
}

/// Replaces the first `from` in the shipped analysis with `to`, and expects an error at that line.
fn assert_rejected(from: &str, to: &str, is_expected: impl Fn(&BiaViolation) -> bool) {
    assert!(CLUSTER_BIA.contains(from), "{from}");
    let text = CLUSTER_BIA.replacen(from, to, 1);
    let error = Bia::parse(&text).expect_err(to);
    assert!(is_expected(&error.violation), "{to}: {error}");
    let head = &CLUSTER_BIA[..CLUSTER_BIA.find(from).expect("checked above")];
    let line = 1 + head.matches('\n').count();
    assert!((line..=line + to.matches('\n').count()).contains(&error.line), "{to}: expected line {line}: {error}");
}

#[test]
fn impact_analysis_parser_reports_violation_with_line_number() {
    assert_rejected("number = 3", "number = 4", |violation| matches!(violation, BiaViolation::Syntax(_)));
    assert_rejected("number = 3", "number = 2", |violation| *violation == BiaViolation::InvalidClassSet);
    assert_rejected("\"60 s\"", "\"60 weeks\"", |violation| matches!(violation, BiaViolation::InvalidDuration(_)));
    assert_rejected("name = \"routing-state\"", "name = \"Routing\"", |violation| {
        *violation == BiaViolation::InvalidAssetName
    });
    assert_rejected("name = \"orders\"", "name = \"sessions\"", |violation| {
        matches!(violation, BiaViolation::DuplicateAsset(_))
    });
    assert_rejected("percent = 95", "percent = 0", |violation| {
        matches!(violation, BiaViolation::InvalidMbcoPercent(_))
    });
    assert_rejected("mtpd = \"1 h\"", "mtpd = \"1 min\"", |violation| {
        matches!(violation, BiaViolation::RtoExceedsMtpd(_, Disruption::LogicalCorruption))
    });
    assert_rejected("availability = \"critical\"", "availability = 5", |violation| {
        matches!(violation, BiaViolation::Syntax(_))
    });
    assert_rejected("availability = \"critical\"", "availabilty = 4", |violation| {
        matches!(violation, BiaViolation::Syntax(_))
    });
    assert_rejected("depends_on = [\"sessions\"", "depends_on = [\"seasons\"", |violation| {
        matches!(violation, BiaViolation::UnknownDependency(_, _))
    });
    assert_rejected("depends_on = [\"sessions\"", "depends_on = [\"reports\"", |violation| {
        matches!(violation, BiaViolation::LessUrgentDependency(_, _))
    });
    assert_rejected("rpo = \"1 s\", rpo_remote = \"0 s\"", "rpo = \"1 s\", rpo_remote = \"2 s\"", |violation| {
        matches!(violation, BiaViolation::RemoteRpoTooLarge(_))
    });
}

#[test]
fn impact_analysis_with_inconsistent_recovery_targets_is_rejected() {
    let violation_after_edit =
        |from: &str, to: &str| Bia::parse(&CLUSTER_BIA.replacen(from, to, 1)).unwrap_err().violation;
    let class = |number| ContinuityClass::new(number).unwrap();
    assert_eq!(
        violation_after_edit("process_kill = { rto = \"60 s\"", "process_kill = { rto = \"9 s\""),
        BiaViolation::StricterThanPreviousClass(class(3), Disruption::ProcessKill)
    );
    let line = CLUSTER_BIA.lines().find(|line| line.starts_with("gray")).unwrap();
    assert_eq!(violation_after_edit(line, ""), BiaViolation::MissingTarget(class(0), Disruption::Gray));
    assert_eq!(
        violation_after_edit("rto = \"15 s\", rpo = \"0 s\"", "rto = \"16 s\", rpo = \"0 s\""),
        BiaViolation::WeakerTarget("audit".into(), Disruption::RegionDestroyed)
    );
    let reports_offset = CLUSTER_BIA.find("name = \"reports\"").unwrap();
    let (before, after) = CLUSTER_BIA.split_at(reports_offset);
    let text = format!("{before}{}", after.replacen("availability = \"low\"", "availability = 4", 1));
    assert_eq!(Bia::parse(&text).unwrap_err().violation, BiaViolation::CriticalAssetInLowClass("reports".into()));
}

#[test]
fn oversized_impact_analysis_file_is_rejected() {
    assert_eq!(Bia::parse(&"#".repeat(TEXT_SIZE_BYTES_MAX + 1)).unwrap_err().violation, BiaViolation::TooLarge);
}

/// Lints the shipped analysis after replacements. Returns each violation with the start of its line.
fn lint_errors(edits: &[(&str, &str)]) -> Vec<(String, BiaViolation)> {
    let text = edits.iter().fold(CLUSTER_BIA.to_owned(), |text, (from, to)| text.replacen(from, to, 1));
    let errors = lint(&text, |id| id.starts_with("tom-")).err().unwrap_or_default();
    let start = |line: usize| text.lines().nth(line - 1).unwrap().chars().take(16).collect::<String>();
    errors.into_iter().map(|error| (start(error.line), error.violation)).collect()
}

#[test]
fn old_impact_analysis_format_parses_but_fails_lint() {
    let classes_and_assets =
        &CLUSTER_BIA[CLUSTER_BIA.find("[[class]]").unwrap()..CLUSTER_BIA.find("[[zone]]").unwrap()];
    let lines: Vec<&str> = classes_and_assets.lines().filter(|line| !line.starts_with("covers")).collect();
    let old_format = lines.join("\n");
    assert_eq!(Bia::parse(&old_format).unwrap().recovery_points()[1], [5_000, 5_000]);
    let violations: Vec<BiaViolation> =
        lint(&old_format, |_| true).unwrap_err().into_iter().map(|error| error.violation).collect();
    assert_eq!(
        violations[..2],
        [BiaViolation::MissingSection("a [scope] with a description"), BiaViolation::MissingSection("a [[flow]]")]
    );
    assert!(violations.contains(&BiaViolation::NoThreat("orders".into())));
    assert!(violations.contains(&BiaViolation::NoMeasure("presence".into(), SecurityProperty::Availability)));
    assert!(!violations.contains(&BiaViolation::NoMeasure("presence".into(), SecurityProperty::Integrity)));
}

#[test]
fn impact_analysis_lint_reports_all_violations_with_line_numbers() {
    assert_eq!(lint_errors(&[]), []);
    let actual = lint_errors(&[
        ("percent = 95", "percent = 0"),
        ("\"*/orders\"", "\"orders\""),
        ("from = \"applications\"", "from = \"aplications\""),
        ("port = \"tcp/22\"", ""),
        ("controls = [\"tom-2.1\"", "controls = [\"tim-2.1\""),
    ]);
    let expected = [
        ("mbco = { percent", BiaViolation::InvalidMbcoPercent("routing-state".into())),
        ("covers = { table", BiaViolation::InvalidTablePattern("orders".into())),
        ("from = \"aplicati", BiaViolation::UnknownReference("zone", "aplications".into())),
        ("name = \"ssh\"", BiaViolation::NoPort("ssh".into())),
        ("controls = [\"tim", BiaViolation::UnknownMeasure("tim-2.1".into())),
    ];
    assert_eq!(actual, expected.map(|(start, violation)| (start.to_owned(), violation)));
}

#[test]
fn impact_analysis_lint_rejects_node_traffic_outside_protected_network() {
    let actual = lint_errors(&[("from = \"protected\"", "from = \"management\"")]);
    assert_eq!(
        actual,
        [("name = \"replicat".to_owned(), BiaViolation::LinkOutsideProtectedZone("replication".into()))]
    );
}

#[test]
fn comparing_impact_analysis_with_cluster_reports_mismatched_resources() {
    let listener = |service: &str, port: &str| {
        ("eu-1".to_owned(), Listener { service: service.into(), port: port.to_owned().try_into().unwrap() })
    };
    let platform_tables =
        ["revocations", "failures", "factors", "alerts", "incidents", "mutes", "policies", "escalations"];
    let tables = platform_tables.iter().map(|table| format!("platform/{table}"));
    let inventory = ClusterInventory {
        nodes: ["eu-1".to_owned()].into(),
        tables: tables.chain(["acme/orders", "acme/recordings", "acme/leads"].map(String::from)).collect(),
        listeners: vec![listener("link", "udp/1"), listener("api", "tcp/2"), listener("sources.x", "udp/514")],
    };
    let text = CLUSTER_BIA.replace("name = \"call-recordings\"", "name = \"call-recordings\"\nstatus = \"planned\"");
    let actual = diff(&Bia::parse(&text).unwrap(), &inventory);
    let actual: Vec<String> = actual
        .iter()
        .map(|difference| format!("{:?} {}: {}", difference.subject, difference.name, difference.detail))
        .collect();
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
    assert_eq!(actual, expected);
}

#[test]
fn generated_firewall_rules_allow_only_declared_network_flows() {
    let mut text = "name = 'a'\nenvironment = 'qa'\n[[regions]]\nid = 1\nname = 'eu'\n".to_owned();
    for (id, host) in [(1, "10.1.0.1"), (2, "[2001:db8::2]"), (3, "n3.example")] {
        text += &format!("[[regions.nodes]]\nid = {id}\nname = 'n{id}'\nlink = '{host}:{id}0'\n");
        text += &format!("api = '{host}:{id}1'\nmetrics = '{host}:{id}2'\n");
    }
    let cluster = Cluster::parse(&text).unwrap();
    let rules = firewall_rules(&Bia::parse(CLUSTER_BIA).unwrap(), &cluster, cluster.node_by_name("n1").unwrap().1);
    let accepted = rules.lines().filter_map(|line| Some(line.trim().split_once(" accept comment")?.0));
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
    assert_eq!(accepted.collect::<Vec<_>>(), expected);
    assert_eq!(rules.matches("policy drop;").count(), 3);
}

proptest! {
    #[test]
    fn impact_analysis_lint_never_panics_on_damaged_file(offset in any::<usize>(), replacement in ".{0,3}", length in 0_usize..20) {
        let char_boundary = |mut offset: usize| { while !CLUSTER_BIA.is_char_boundary(offset) { offset -= 1; } offset };
        let start = char_boundary(offset % CLUSTER_BIA.len());
        let end = char_boundary((start + length).min(CLUSTER_BIA.len())).max(start);
        let text = format!("{}{replacement}{}", &CLUSTER_BIA[..start], &CLUSTER_BIA[end..]);
        for error in lint(&text, |_| true).err().unwrap_or_default() {
            prop_assert!(error.line <= 1 + text.matches('\n').count());
        }
    }

    #[test]
    fn impact_analysis_parser_never_panics(text in "(.|\n){0,200}") {
        let _ = Bia::parse(&text);
    }
}
