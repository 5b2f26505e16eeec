//! Tests of topologies: parsing, errors with line and advice, diagrams, and the user's own tests.

use pipeline::plan::Plan;
use pipeline::test_cases;
use pipeline::topology::graph::{DiagramFormat, draw};
use pipeline::topology::{Topology, TopologyFinding};

fn read(text: &str) -> (Topology, Vec<TopologyFinding>) {
    Topology::read("t.toml", text, ".".into())
}

/// Checks the findings, formatted as `line: component: problem`. `expected` has the beginning of each.
#[track_caller]
fn assert_findings(text: &str, expected: &[&str]) {
    let (_, findings) = read(text);
    let actual: Vec<String> =
        findings.iter().map(|finding| finding.to_string().trim_start_matches("t.toml:").to_owned()).collect();
    assert_eq!(actual.len(), expected.len(), "{actual:#?}");
    for (actual, expected) in actual.iter().zip(expected) {
        assert!(actual.starts_with(expected), "{actual}\nexpected {expected}");
    }
}

const SOURCE: &str = "[sources.lines]\ntype = 'syslog'\nmode = 'tcp'\naddress = '127.0.0.1:6514'\n";

const FULL_TOPOLOGY: &str = r#"
[sources.firewall]
type = "syslog"
mode = "tcp"
address = "127.0.0.1:6514"

[transforms.cef]
type = "parse"
inputs = ["firewall"]
format = "cef"

[transforms.ways]
type = "route"
inputs = ["cef"]
ways.blocked = { action = "blocked" }
unmatched = "leave_out"

[transforms.ocsf]
type = "normalise"
inputs = ["ways.blocked"]
class = 4001
activity = 5
product = "acme"
map = { "src_endpoint.ip" = "src" }

[transforms.grave]
type = "filter"
inputs = ["alerts"]
where = { severity = "high" }

[sinks.detector]
inputs = ["ocsf"]

[sinks.copy]
type = "directory"
inputs = ["ocsf", "grave"]
folder = "out"

[[tests]]
name = "a blocked connection is network activity"
input = "firewall"
lines = ["CEF:0|a|b|c|d|e|5|src=10.0.0.1 action=blocked", "CEF:0|a|b|c|d|e|5|src=10.0.0.1 action=allowed", "nothing"]
expect.detector = [{ "src_endpoint.ip" = "10.0.0.1", class_uid = 4001 }]
expect.copy = [{ src_endpoint = { ip = "10.0.0.1" } }]
dead_letters.cef = ["not_cef"]
"#;

#[test]
fn valid_pipeline_config_is_accepted_and_rendered_as_diagram() {
    let (topology, findings) = read(FULL_TOPOLOGY);
    assert!(findings.is_empty(), "{findings:#?}");
    let text = draw(&topology, DiagramFormat::Text);
    assert!(text.contains("source    firewall (syslog) → cef"), "{text}");
    assert!(text.contains("transform ways (route) → ocsf (.blocked)"), "{text}");
    assert!(draw(&topology, DiagramFormat::Mermaid).contains("n_ways -->|blocked| n_ocsf"));
    assert!(draw(&topology, DiagramFormat::Dot).contains("\"ocsf\" -> \"detector\";"));
    let report = test_cases::run(&topology, &topology.tests).unwrap();
    assert_eq!((report.passed, report.failed), (1, 0), "{:#?}", report.failures);
    let plan = Plan::new(&topology).unwrap();
    assert_eq!(plan.reachable_sinks("alerts"), ["copy".into()]);
    assert_eq!(plan.reachable_sinks("firewall"), ["detector".into(), "copy".into()]);
}

#[test]
fn failing_pipeline_test_case_lists_expected_and_actual_results() {
    let failing =
        FULL_TOPOLOGY.replace("class_uid = 4001 }]", "class_uid = 3002 }, {}]").replace("[\"not_cef\"]", "[]");
    let (topology, _) = read(&failing);
    let report = test_cases::run(&topology, &topology.tests).unwrap();
    let expected = [
        "detector: 1 events arrived, 2 were expected",
        "detector, event 1: class_uid is 4001, expected 3002",
        "dead letters are {\"cef\": [\"not_cef\"]}, expected {\"cef\": []}",
    ];
    assert_eq!(report.failures[0].differences, expected);
    assert_eq!(report.failures[0].line, 39);
}

#[test]
fn source_without_consumer_feeds_detection_by_default() {
    let (topology, findings) = read(SOURCE);
    assert!(findings.is_empty(), "{findings:#?}");
    assert_eq!(Plan::new(&topology).unwrap().reachable_sinks("lines"), ["detector".into()]);
}

#[test]
fn pipeline_topology_errors_give_line_and_advice() {
    let filter = |name: &str, inputs: &str| {
        format!("[transforms.{name}]\ntype = 'filter'\ninputs = [{inputs}]\nwhere = {{ a = 1 }}\n")
    };
    let copy = "[sinks.copy]\ntype = 'directory'\nfolder = 'out'\ninputs = ['lines']\n";
    assert_findings(
        &format!("{SOURCE}{}", copy.replace("'lines'", "'lnes'")),
        &["8: copy: unknown input 'lnes': did you mean 'lines'?"],
    );
    assert_findings(&format!("{SOURCE}{}", filter("a", "'lines'")), &["5: a: unused output 'a'"]);
    assert_findings(&format!("{}{}", filter("a", "'b'"), filter("b", "'a'")), &["1: a: transforms form a cycle: "]);
    assert_findings(
        &format!("{SOURCE}{copy}{}", copy.replace("copy", "more")),
        &["9: more: folder ./out is already used by 'copy'"],
    );
    assert_findings(
        &format!("{SOURCE}{}", SOURCE.replace("lines", "again")),
        &["5: again: tcp 127.0.0.1:6514 is already used by 'lines'"],
    );
    assert_findings(
        &format!("{SOURCE}{}", copy.replace("copy", "lines")),
        &["5: lines: another component has this name"],
    );
    assert_findings(&format!("{SOURCE}{}", copy.replace("copy", "audit")), &["5: audit: this name is reserved"]);
    assert_findings(
        &format!("{SOURCE}[sinks.detector]\ninputs = ['alerts']\n"),
        &["5: detector: 'alerts' must not reach"],
    );
    assert_findings(
        &format!("{SOURCE}[sinks.detector]\ninputs = ['lines']\nurl = 1\n"),
        &["7: detector: the built-in sink"],
    );
    assert_findings(&SOURCE.replace("mode", "mood"), &["3: lines: unknown field `mood`"]);
    assert_findings(&SOURCE.replace("127.0.0.1:6514", "nowhere"), &["1: lines: invalid socket address"]);
    assert_findings(
        &format!("{SOURCE}{}", copy.replace("'lines'", "'lines', 'lines'")),
        &["8: copy: input 'lines' is listed twice"],
    );
    assert_findings(&copy.replace("'lines'", ""), &["4: copy: missing inputs"]);
    assert_findings(&copy.replace("inputs = ['lines']\n", ""), &["1: copy: missing inputs"]);
    assert_findings("[sauces.a]\n", &["1: there is no section 'sauces'"]);
    assert_findings("[sources.a\n", &["1: not TOML"]);
    assert_findings("[sources.A]\ntype = 'syslog'\n", &["1: A: a name is made of"]);
    let route = "[transforms.r]\ntype = 'route'\ninputs = ['lines']\nways.x = { a = 1 }\n";
    assert_findings(
        &format!("{SOURCE}{route}[sinks.detector]\ninputs = ['r.x']\n"),
        &["5: r: unused output 'r.unmatched'"],
    );
    assert_findings(
        &format!("{SOURCE}{route}[sinks.detector]\ninputs = ['r']\n"),
        &["10: detector: unknown input 'r': did you mean 'r.unmatched'?"],
    );
    let regex = "[transforms.p]\ntype = 'parse'\nformat = 'regex'\npattern = '('\ninputs = ['lines']\n";
    assert_findings(
        &format!("{SOURCE}{regex}[sinks.detector]\ninputs = ['p']\n"),
        &["5: p: pattern: regex parse error"],
    );
    assert_findings(
        &format!("{SOURCE}[[tests]]\nname = 't'\ninput = 'x'\nlines = []\n"),
        &["5: tests: the test 't' names 'x'"],
    );
}

#[test]
fn pipeline_with_too_many_paths_to_one_sink_is_rejected() {
    let mut text = SOURCE.to_owned();
    let mut inputs = "'lines'".to_owned();
    for level in 0..7 {
        for side in ["a", "b"] {
            text += &format!("[transforms.{side}{level}]\ntype = 'filter'\nwhere = {{ x = 1 }}\ninputs = [{inputs}]\n");
        }
        inputs = format!("'a{level}', 'b{level}'");
    }
    text += &format!("[sinks.detector]\ninputs = [{inputs}]\n");
    assert_findings(&text, &["61: detector: one event would reach it by 128 paths"]);
}

proptest::proptest! {
    #[test]
    fn topology_parser_never_panics_on_arbitrary_text(text in "\\PC{0,200}") {
        let _ = read(&text);
    }
    #[test]
    fn topology_parser_never_panics_on_mutated_file(offset in 0..FULL_TOPOLOGY.len(), replacement in "[\\[\\]{}=.'\"a-z0-9\\n]{0,4}") {
        if FULL_TOPOLOGY.is_char_boundary(offset) {
            let _ = read(&format!("{}{replacement}{}", &FULL_TOPOLOGY[..offset], &FULL_TOPOLOGY[(offset + replacement.len()).min(FULL_TOPOLOGY.len())..]));
        }
    }
}

#[test]
fn example_pipeline_configurations_pass_their_embedded_tests() {
    let folder = std::path::Path::new("../../deploy/pipeline");
    let mut tests: Vec<(String, String)> = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|extension| extension == "toml") {
            let text = std::fs::read_to_string(&path).unwrap();
            let (topology, findings) = Topology::read(&path.display().to_string(), &text, folder.to_owned());
            assert!(findings.is_empty(), "{findings:#?}");
            let report = test_cases::run(&topology, &topology.tests).unwrap();
            assert_eq!(report.failed, 0, "{}: {:#?}", path.display(), report.failures);
            assert!(report.passed > 0);
            let file = path.file_name().unwrap().to_str().unwrap().to_owned();
            tests.extend(topology.tests.iter().map(|test| (file.clone(), test.name.clone())));
        }
    }
    // Every sender in the documentation needs a test with a sample.
    let page = std::fs::read_to_string("../../docs/reference/pipeline.md").unwrap().replace("\\|", "/");
    let section = page.split_once("\n## Senders\n").unwrap().1.split("\n#").next().unwrap();
    let rows = section.lines().filter_map(|line| line.strip_prefix("| ")).skip(1);
    let rows: Vec<Vec<&str>> = rows.map(|row| row.split(" | ").collect()).collect();
    assert!(rows.len() > 20, "{rows:?}");
    for row in rows {
        let [sender, _, topology, ..] = row[..] else { panic!("{row:?}") };
        let covers_sender = |(file, name): &(String, String)| {
            topology == format!("`{file}`") && name.strip_prefix(sender).is_some_and(|rest| rest.starts_with(": "))
        };
        assert!(tests.iter().any(covers_sender), "no test of {topology} begins with '{sender}: '");
    }
}

#[test]
fn missing_pipeline_secrets_are_reported_before_start() {
    struct ZeroClock;
    impl model::time::Clock for ZeroClock {
        fn wall_ms(&self) -> u64 {
            0
        }
        fn monotonic(&self) -> std::time::Duration {
            std::time::Duration::ZERO
        }
    }
    let folder = tempfile::tempdir().unwrap();
    let text = "
[sources.posted]
type = 'http'
address = '127.0.0.1:0'
token = 'posted.token'
[sources.lines]
type = 'syslog'
mode = 'tls'
address = '127.0.0.1:0'
tls = { certificate = 'no.pem', key = 'no.key' }
[sinks.soc]
type = 'webhook'
inputs = ['alerts']
url = 'https://soc.example/hook'
secret = 'soc.secret'
[sinks.kept]
type = 'directory'
inputs = ['incidents']
folder = 'kept'
";
    let (topology, findings) = Topology::read("t.toml", text, folder.path().to_owned());
    assert_eq!(findings, []);
    std::fs::write(folder.path().join("soc.secret"), "short").unwrap();
    let clock: std::sync::Arc<dyn model::time::Clock> = std::sync::Arc::new(ZeroClock);
    let actual: Vec<String> = topology.check_secrets("t.toml", &clock).iter().map(ToString::to_string).collect();
    assert_eq!(actual.len(), 3, "{actual:#?}");
    assert!(actual[0].starts_with("t.toml:2: posted: ") && actual[0].contains("posted.token"), "{}", actual[0]);
    assert!(actual[1].starts_with("t.toml:6: lines: ") && actual[1].contains("no.pem"), "{}", actual[1]);
    assert!(actual[2].starts_with("t.toml:11: soc: ") && actual[2].contains("at least 16"), "{}", actual[2]);
    assert!(!folder.path().join("kept").exists(), "the check creates no folder");
    std::fs::write(folder.path().join("soc.secret"), "sixteen bytes or more").unwrap();
    assert_eq!(topology.check_secrets("t.toml", &clock).len(), 2);
}

#[test]
fn pipeline_config_warns_if_phone_call_records_are_not_analysed() {
    let calls = "[sources.calls]\ntype = 'file'\nformat = 'syslog'\npaths = ['/cdr-csv/Master.csv']\n";
    let warnings = |rest: &str| read(&format!("{calls}{rest}")).0.warnings().join("\n");
    assert!(warnings("").contains("no transform `exchange`"));
    assert_eq!(warnings("[sinks.detector]\njoin_calls = true"), "");
    assert_findings(&format!("{calls}[sinks.detector]\njoin_calls = true"), &[]);
    assert!(
        warnings("[sinks.out]\ntype = 'directory'\nfolder = 'o'\ninputs = ['calls']").contains("not reach detection")
    );
}
