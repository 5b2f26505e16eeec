//! Configuration errors: each is reported with file, line and reason, before anything is changed.

use crate::bed::{Bed, holdfast, program, said};
use crate::settings::append;
use crate::site::edit;
use std::path::Path;
use std::process::{Command, Stdio};

/// Changes a file, checks that the configuration is refused, and restores the file.
#[track_caller]
fn refused(bed: &Bed, file: &str, change: impl Fn(String) -> String, words: &[&str]) {
    let path = bed.path(file);
    let before = std::fs::read_to_string(&path).unwrap();
    std::fs::write(&path, change(before.clone())).unwrap();
    let output = holdfast(&["check-config", &bed.config("eu-1")]);
    std::fs::write(&path, before).unwrap();
    let said = said(&output);
    assert!(!output.status.success(), "accepted: {said}");
    assert!(!said.contains("panicked"), "{said}");
    for word in words {
        assert!(said.contains(word), "{word:?} is missing from the output:\n{said}");
    }
}

#[test]
fn timings_that_fitted_the_defaults_of_the_first_release_are_accepted() {
    let bed = Bed::init(&["--regions", "eu", "--nodes", "1"]);
    let path = bed.config("eu-1");
    let text = std::fs::read_to_string(bed.config("eu-1")).unwrap();
    for key in ["election_min_ms = 251", "election_min_ms = 549", "election_max_ms = 351", "heartbeat_ms = 209"] {
        std::fs::write(&path, format!("{text}\n[raft]\n{key}\n")).unwrap();
        let checked = holdfast(&["check-config", &path]);
        assert!(checked.status.success(), "{key}: {}", said(&checked));
    }
}

// Invariant (input): Wrong configuration is refused with file, line and reason.
#[test]
fn wrong_configuration_names_file_line_and_reason() {
    let bed = Bed::init(&["--regions", "eu", "--nodes", "1"]);
    let checked = holdfast(&["check-config", &bed.config("eu-1")]);
    assert!(checked.status.success(), "{}", said(&checked));

    let node = "nodes/eu-1/node.toml";
    refused(&bed, node, |text| format!("speed = 3\n{text}"), &["node.toml", "line 1", "speed"]);
    refused(&bed, node, |text| text.replace("data = \"data\"", "data = 5"), &["node.toml", "line", "data"]);
    refused(&bed, node, |text| text.replace("[keys]", "[keys"), &["node.toml", "line"]);
    refused(&bed, node, |text| format!("{text}\n[raft]\nheartbeat_ms = 5\n"), &["node.toml", "heartbeat_ms = 5"]);
    refused(&bed, node, |text| text.replace("eu-1", "eu-9"), &["node.toml", "eu-9", "eu-1"]);
    refused(&bed, node, |text| text.replace("node.pem", "none.pem"), &["none.pem"]);
    refused(
        &bed,
        node,
        |text| format!("{text}\n[detection]\nwebhook = {{ url = \"http://example.org\", secret = \"s\" }}\n"),
        &["webhook"],
    );
    refused(&bed, "cluster.toml", |text| text.replace("groups = 2", "groups = 0"), &["cluster.toml", "groups = 0"]);
    refused(&bed, "cluster.toml", |text| text.replace("groups = 2", "groups = two"), &["cluster.toml", "line"]);
    refused(&bed, "cluster.toml", |text| text.replace("name = \"eu\"", "name = \"E U\""), &["cluster.toml", "E U"]);
    refused(&bed, "nodes/eu-1/audit.key", |_| "nonsense".into(), &["audit.key"]);
    refused(&bed, "nodes/eu-1/api.pem", |_| "nonsense".into(), &["api.pem"]);
    refused(&bed, "nodes/eu-1/api.key", |_| String::new(), &["api.key"]);
}

#[test]
fn a_folder_without_rules_is_told() {
    let bed = Bed::init(&["--regions", "eu", "--nodes", "1"]);
    let rules = bed.path("rules");
    std::fs::create_dir_all(Path::new(&rules).join("linux")).unwrap();
    let path = bed.path("nodes/eu-1/node.toml");
    let node = std::fs::read_to_string(&path).unwrap();
    let node = node.replace("rule_pack = true\n", "");
    std::fs::write(&path, format!("{node}\n[detection]\nrules = \"{rules}\"\n")).unwrap();
    let output = holdfast(&["check-config", &bed.config("eu-1")]);
    assert!(said(&output).contains("there are no rules") && output.status.success(), "{}", said(&output));
}

#[test]
fn defaults_and_values_that_few_intend_are_accepted_with_a_warning() {
    let bed = Bed::init(&["--regions", "eu", "--nodes", "1"]);
    let path = bed.config("eu-1");
    let warnings = ["nothing is detected", "ends after 720", "partitions is not given"];
    let found = || {
        let output = holdfast(&["check-config", &path]);
        assert!(output.status.success(), "{}", said(&output));
        warnings.map(|warning| said(&output).contains(warning))
    };
    assert_eq!(found(), [false; 3]);
    edit(&bed.path("cluster.toml"), "partitions = 64\n", "");
    edit(&path, "rule_pack = true\n", "");
    append(&path, "\n[sessions]\nlifetime_minutes = 1440\n");
    assert_eq!(found(), [true; 3]);
}

#[test]
fn wrong_rules_name_file_line_and_reason() {
    let bed = Bed::init(&["--regions", "eu", "--nodes", "1"]);
    let rules = bed.path("rules");
    std::fs::create_dir(&rules).unwrap();
    std::fs::write(
        Path::new(&rules).join("bad.yml"),
        "title: A\nname: a\ndetection:\n  one: {a: 1}\n  condition: two\n",
    )
    .unwrap();
    let output = holdfast(&["rules", "check", &rules]);
    let said = said(&output);
    assert!(!output.status.success(), "{said}");
    assert!(said.contains("bad.yml:"), "{said}");
    assert!(said.contains("two") || said.contains("logsource"), "{said}");
}

#[test]
fn rules_that_are_refused_or_not_tested_fail_their_tests_and_correlations_are_explained() {
    let bed = Bed::init(&["--regions", "eu", "--nodes", "1"]);
    let rules = bed.path("rules");
    std::fs::create_dir_all(Path::new(&rules).join("tests")).unwrap();
    let write = |name: &str, text: &str| std::fs::write(Path::new(&rules).join(name), text).unwrap();
    write(
        "good.yml",
        "title: X\nname: x\nlogsource: {}\ndetection: {s: {x: 1}, condition: s}\n---\n\
        title: Often\nname: often\ncorrelation: {type: event_count, rules: x, group-by: [user], timespan: 5m, condition: {gte: 2}}\n",
    );
    let output = holdfast(&["rules", "test", &rules]);
    assert!(!output.status.success() && said(&output).contains("there are no cases"), "{}", said(&output));
    let one = r#"{"json": {"x": 1, "user": "ann", "time": 1795428000000}}"#;
    write("tests/t.yml", &format!("- {{name: twice, expect: [often], events: [{one}, {one}]}}\n"));
    let output = holdfast(&["rules", "test", &rules]);
    assert!(output.status.success(), "{}", said(&output));
    write("events.ndjson", "{\"x\":1,\"user\":\"ann\"}\nno event\n{\"x\":1}\n");
    let explain = ["rules", "explain", &rules, "--rule", "often", "--events", &format!("{rules}/events.ndjson")];
    let told = said(&holdfast(&explain));
    for expect in [
        "event 2: rejected",
        "Often (often) did not fire",
        "1 of them count for nothing: they have no user",
        "user=ann: 1 events, fired 0 times; at most 1 of 2 events",
    ] {
        assert!(told.contains(expect), "{expect}: {told}");
    }
    write("bad.yml", "title: A\nlogsource: {}\ndetection:\n  one: {a|expand: '%home%'}\n  condition: not one\n");
    let output = holdfast(&["rules", "test", &rules]);
    assert!(
        !output.status.success() && said(&output).contains("bad.yml:4: placeholder %home% has no values"),
        "{}",
        said(&output)
    );
}

#[test]
fn a_node_does_not_start_on_an_empty_disk_unasked_nor_a_cluster_in_a_used_folder() {
    let bed = Bed::init(&["--regions", "eu", "--nodes", "1"]);
    let started = holdfast(&["start", "--config", &bed.config("eu-1")]);
    assert!(!started.status.success());
    assert!(said(&started).contains("--first"), "{}", said(&started));
    let again = holdfast(&["init", &bed.path(""), "--base-port", "0"]);
    assert!(!again.status.success());
    assert!(said(&again).contains("not empty"), "{}", said(&again));
}

#[test]
fn secrets_are_for_their_owner_only() {
    use std::os::unix::fs::PermissionsExt as _;
    let bed = Bed::init(&["--regions", "eu", "--nodes", "1"]);
    for file in ["ca.key", "bootstrap.toml", "nodes/eu-1/node.key", "nodes/eu-1/api.key", "nodes/eu-1/audit.key"] {
        let mode = std::fs::metadata(bed.path(file)).unwrap().permissions().mode();
        assert_eq!(mode & 0o077, 0, "{file} has mode {mode:o}");
    }
}

#[test]
fn a_command_ends_without_a_word_when_its_reader_does() {
    let rules = "../cluster/rules";
    for arguments in [
        &["completions", "bash"][..],
        &["rules", "check", rules],
        &["rules", "check", rules, "--json"],
        &["rules", "coverage", rules],
        &["rules", "explain", rules, "--rule", "ssh_login_failed"],
    ] {
        let mut command = Command::new(program());
        let command = command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        drop(child.stdout.take());
        let output = child.wait_with_output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stderr), "", "{arguments:?}");
    }
}
