//! Configuration errors: each is reported with file, line and reason, before anything is changed.

use crate::fixture::replace_in_file;
use crate::harness::{TestCluster, binary_path, holdfast, output_text};
use crate::settings::append_to_file;
use std::path::Path;
use std::process::{Command, Stdio};

/// Changes a file, checks that the configuration is refused, and restores the file.
#[track_caller]
fn assert_rejected(cluster: &TestCluster, file: &str, change: impl Fn(String) -> String, fragments: &[&str]) {
    let path = cluster.path(file);
    let before = std::fs::read_to_string(&path).unwrap();
    std::fs::write(&path, change(before.clone())).unwrap();
    let output = holdfast(&["check-config", &cluster.config_path("eu-1")]);
    std::fs::write(&path, before).unwrap();
    let message = output_text(&output);
    assert!(!output.status.success(), "accepted: {message}");
    assert!(!message.contains("panicked"), "{message}");
    for fragment in fragments {
        assert!(message.contains(fragment), "{fragment:?} is missing from the output:\n{message}");
    }
}

#[test]
fn config_check_accepts_raft_timings_of_first_release() {
    let cluster = TestCluster::init(&["--regions", "eu", "--nodes", "1"]);
    let path = cluster.config_path("eu-1");
    let text = std::fs::read_to_string(cluster.config_path("eu-1")).unwrap();
    for key in ["election_min_ms = 251", "election_min_ms = 549", "election_max_ms = 351", "heartbeat_ms = 209"] {
        std::fs::write(&path, format!("{text}\n[raft]\n{key}\n")).unwrap();
        let checked = holdfast(&["check-config", &path]);
        assert!(checked.status.success(), "{key}: {}", output_text(&checked));
    }
}

// Invariant (input): Wrong configuration is refused with file, line and reason.
#[test]
fn config_error_includes_file_line_and_reason() {
    let cluster = TestCluster::init(&["--regions", "eu", "--nodes", "1"]);
    let checked = holdfast(&["check-config", &cluster.config_path("eu-1")]);
    assert!(checked.status.success(), "{}", output_text(&checked));

    let node = "nodes/eu-1/node.toml";
    assert_rejected(&cluster, node, |text| format!("speed = 3\n{text}"), &["node.toml", "line 1", "speed"]);
    assert_rejected(&cluster, node, |text| text.replace("data = \"data\"", "data = 5"), &["node.toml", "line", "data"]);
    assert_rejected(&cluster, node, |text| text.replace("[keys]", "[keys"), &["node.toml", "line"]);
    assert_rejected(
        &cluster,
        node,
        |text| format!("{text}\n[raft]\nheartbeat_ms = 5\n"),
        &["node.toml", "heartbeat_ms = 5"],
    );
    assert_rejected(&cluster, node, |text| text.replace("eu-1", "eu-9"), &["node.toml", "eu-9", "eu-1"]);
    assert_rejected(&cluster, node, |text| text.replace("node.pem", "none.pem"), &["none.pem"]);
    assert_rejected(
        &cluster,
        node,
        |text| format!("{text}\n[detection]\nwebhook = {{ url = \"http://example.org\", secret = \"s\" }}\n"),
        &["webhook"],
    );
    assert_rejected(
        &cluster,
        "cluster.toml",
        |text| text.replace("groups = 2", "groups = 0"),
        &["cluster.toml", "groups = 0"],
    );
    assert_rejected(
        &cluster,
        "cluster.toml",
        |text| text.replace("groups = 2", "groups = two"),
        &["cluster.toml", "line"],
    );
    assert_rejected(
        &cluster,
        "cluster.toml",
        |text| text.replace("name = \"eu\"", "name = \"E U\""),
        &["cluster.toml", "E U"],
    );
    assert_rejected(&cluster, "nodes/eu-1/audit.key", |_| "nonsense".into(), &["audit.key"]);
    assert_rejected(&cluster, "nodes/eu-1/api.pem", |_| "nonsense".into(), &["api.pem"]);
    assert_rejected(&cluster, "nodes/eu-1/api.key", |_| String::new(), &["api.key"]);
}

#[test]
fn config_check_warns_about_empty_rules_folder() {
    let cluster = TestCluster::init(&["--regions", "eu", "--nodes", "1"]);
    let rules = cluster.path("rules");
    std::fs::create_dir_all(Path::new(&rules).join("linux")).unwrap();
    let path = cluster.path("nodes/eu-1/node.toml");
    let node = std::fs::read_to_string(&path).unwrap();
    let node = node.replace("rule_pack = true\n", "");
    std::fs::write(&path, format!("{node}\n[detection]\nrules = \"{rules}\"\n")).unwrap();
    let output = holdfast(&["check-config", &cluster.config_path("eu-1")]);
    assert!(output_text(&output).contains("there are no rules") && output.status.success(), "{}", output_text(&output));
}

#[test]
fn config_check_accepts_risky_settings_with_warning() {
    let cluster = TestCluster::init(&["--regions", "eu", "--nodes", "1"]);
    let path = cluster.config_path("eu-1");
    let warnings = ["nothing is detected", "ends after 720", "partitions is not given"];
    let printed_warnings = || {
        let output = holdfast(&["check-config", &path]);
        assert!(output.status.success(), "{}", output_text(&output));
        warnings.map(|warning| output_text(&output).contains(warning))
    };
    assert_eq!(printed_warnings(), [false; 3]);
    replace_in_file(&cluster.path("cluster.toml"), "partitions = 64\n", "");
    replace_in_file(&path, "rule_pack = true\n", "");
    append_to_file(&path, "\n[sessions]\nlifetime_minutes = 1440\n");
    assert_eq!(printed_warnings(), [true; 3]);
}

#[test]
fn rule_error_includes_file_line_and_reason() {
    let cluster = TestCluster::init(&["--regions", "eu", "--nodes", "1"]);
    let rules = cluster.path("rules");
    std::fs::create_dir(&rules).unwrap();
    std::fs::write(
        Path::new(&rules).join("bad.yml"),
        "title: A\nname: a\ndetection:\n  one: {a: 1}\n  condition: two\n",
    )
    .unwrap();
    let output = holdfast(&["rules", "check", &rules]);
    let message = output_text(&output);
    assert!(!output.status.success(), "{message}");
    assert!(message.contains("bad.yml:"), "{message}");
    assert!(message.contains("two") || message.contains("logsource"), "{message}");
}

#[test]
fn rule_test_and_explain_commands_describe_failures() {
    let cluster = TestCluster::init(&["--regions", "eu", "--nodes", "1"]);
    let rules = cluster.path("rules");
    std::fs::create_dir_all(Path::new(&rules).join("tests")).unwrap();
    let write = |name: &str, text: &str| std::fs::write(Path::new(&rules).join(name), text).unwrap();
    write(
        "good.yml",
        "title: X\nname: x\nlogsource: {}\ndetection: {s: {x: 1}, condition: s}\n---\n\
        title: Often\nname: often\ncorrelation: {type: event_count, rules: x, group-by: [user], timespan: 5m, condition: {gte: 2}}\n",
    );
    let output = holdfast(&["rules", "test", &rules]);
    assert!(
        !output.status.success() && output_text(&output).contains("there are no cases"),
        "{}",
        output_text(&output)
    );
    let event = r#"{"json": {"x": 1, "user": "ann", "time": 1795428000000}}"#;
    write("tests/t.yml", &format!("- {{name: twice, expect: [often], events: [{event}, {event}]}}\n"));
    let output = holdfast(&["rules", "test", &rules]);
    assert!(output.status.success(), "{}", output_text(&output));
    write("events.ndjson", "{\"x\":1,\"user\":\"ann\"}\nno event\n{\"x\":1}\n");
    let explain = ["rules", "explain", &rules, "--rule", "often", "--events", &format!("{rules}/events.ndjson")];
    let explanation = output_text(&holdfast(&explain));
    for expected in [
        "event 2: rejected",
        "Often (often) did not fire",
        "1 of them count for nothing: they have no user",
        "user=ann: 1 events, fired 0 times; at most 1 of 2 events",
    ] {
        assert!(explanation.contains(expected), "{expected}: {explanation}");
    }
    write("bad.yml", "title: A\nlogsource: {}\ndetection:\n  one: {a|expand: '%home%'}\n  condition: not one\n");
    let output = holdfast(&["rules", "test", &rules]);
    assert!(
        !output.status.success() && output_text(&output).contains("bad.yml:4: placeholder %home% has no values"),
        "{}",
        output_text(&output)
    );
}

#[test]
fn start_and_init_refuse_folders_in_unexpected_state() {
    let cluster = TestCluster::init(&["--regions", "eu", "--nodes", "1"]);
    let started = holdfast(&["start", "--config", &cluster.config_path("eu-1")]);
    assert!(!started.status.success());
    assert!(output_text(&started).contains("--first"), "{}", output_text(&started));
    let again = holdfast(&["init", &cluster.path(""), "--base-port", "0"]);
    assert!(!again.status.success());
    assert!(output_text(&again).contains("not empty"), "{}", output_text(&again));
}

#[test]
fn init_makes_secret_files_readable_only_by_owner() {
    use std::os::unix::fs::PermissionsExt as _;
    let cluster = TestCluster::init(&["--regions", "eu", "--nodes", "1"]);
    for file in ["ca.key", "bootstrap.toml", "nodes/eu-1/node.key", "nodes/eu-1/api.key", "nodes/eu-1/audit.key"] {
        let mode = std::fs::metadata(cluster.path(file)).unwrap().permissions().mode();
        assert_eq!(mode & 0o077, 0, "{file} has mode {mode:o}");
    }
}

#[test]
fn commands_exit_silently_on_closed_stdout() {
    let rules = "../cluster/rules";
    for arguments in [
        &["completions", "bash"][..],
        &["rules", "check", rules],
        &["rules", "check", rules, "--json"],
        &["rules", "coverage", rules],
        &["rules", "explain", rules, "--rule", "ssh_login_failed"],
    ] {
        let mut command = Command::new(binary_path());
        let command = command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        drop(child.stdout.take());
        let output = child.wait_with_output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stderr), "", "{arguments:?}");
    }
}
