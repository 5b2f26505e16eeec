//! Compares the tables with Amazon's model, from which the sources of `s3s` are generated.

use super::*;
use std::path::PathBuf;

const OF_HTTP: [&str; 7] =
    ["if-match", "if-none-match", "if-modified-since", "if-unmodified-since", "if-range", "range", "content-range"];

/// Returns a source file of `s3s`. Its model is not visible in its types: they have the names of fields only.
fn source(file: &str) -> String {
    let version = between(include_str!("../../../../../Cargo.lock"), "name = \"s3s\"\nversion = \"", "\"").unwrap();
    let registries = PathBuf::from(env!("CARGO_HOME")).join("registry/src").read_dir().unwrap();
    let mut paths = registries.map(|registry| registry.unwrap().path().join(format!("s3s-{version}/src/{file}")));
    paths.find_map(|path| std::fs::read_to_string(path).ok()).expect("cargo has the sources of s3s in its registry")
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    Some(text.split_once(start)?.1.split_once(end)?.0)
}

/// Returns the word after each occurrence of `start`.
fn words<'a>(text: &'a str, start: &str) -> Vec<&'a str> {
    let ends = |letter: char| !letter.is_ascii_alphanumeric() && !"-_".contains(letter);
    text.split(start).skip(1).filter_map(|rest| rest.split(ends).next()).collect()
}

struct Model {
    operations: String,
    documents: String,
    types: String,
}

impl Model {
    /// Returns the members of an operation, each with whether a rule covers it.
    fn members(&self, operation: &Operation) -> Vec<(String, bool)> {
        let parser = between(&self.operations, &format!("\nimpl {} {{", operation.name), "\n    }\n").unwrap();
        let mut headers: Vec<_> =
            words(parser, "req, &").iter().map(|name| name.to_lowercase().replace('_', "-")).collect();
        headers.extend(OF_HTTP.map(String::from));
        headers.extend(parser.contains("parse_checksum_algorithm").then(|| "x-amz-checksum-algorithm".into()));
        headers.extend(parser.contains("parse_opt_metadata").then(|| "x-amz-meta-subject".into()));
        let mut all: Vec<_> =
            headers.into_iter().map(|name| (name.clone(), operation.headers.class(&name).is_some())).collect();
        let route =
            self.operations.split_once("fn resolve_route").unwrap().1.split_once(&format!("&{} as", operation.name));
        let test = route.unwrap().0.rsplit(['}', ';']).next().unwrap();
        for name in [words(parser, "req, \""), words(test, "qs.has(\""), words(test, "(qs, \"")].concat() {
            all.push((format!("?{name}"), operation.parameters.class(name).is_some()));
        }
        if let Some((before, _)) = parser.split_once("xml_body") {
            self.add_elements(
                operation,
                "",
                between(before.rsplit("let ").next().unwrap(), ": ", " =").unwrap(),
                &mut all,
            );
        }
        all
    }

    fn add_elements(&self, operation: &Operation, path: &str, kind: &str, all: &mut Vec<(String, bool)>) {
        let kind = kind.trim_start_matches("Option<").trim_end_matches('>');
        let class = operation.elements.class(path.trim_matches('/'));
        let parser = between(&self.documents, &format!("DeserializeContent<'xml> for {kind} {{"), "\n}\n");
        let Some(parser) = parser.filter(|parser| parser.contains("for_each_element") && class.is_none()) else {
            return all.push((path.into(), class.is_some()));
        };
        for arm in parser.split("\n            b\"").skip(1) {
            let path = format!("{path}/{}", arm.split('"').next().unwrap());
            let declared = || between(parser, &format!("let mut {}: Option<", between(arm, "if ", ".is_some")?), ">");
            let kind = between(arm, "let ans: ", " =").or_else(declared).unwrap();
            match between(arm, "list_content(\"", "\"") {
                Some(item) => {
                    let kind = between(&self.types, &format!("pub type {kind} = List<"), ">").unwrap();
                    self.add_elements(operation, &format!("{path}/{item}"), kind, all);
                }
                // An element with an attribute is parsed in place.
                None if arm.contains("for_each_element") => {
                    for name in words(arm, "    b\"") {
                        self.add_elements(operation, &format!("{path}/{name}"), "String", all);
                    }
                }
                None => self.add_elements(operation, &path, kind, all),
            }
        }
    }
}

#[test]
fn every_member_of_every_operation_has_a_class() {
    let [operations, documents, types] = ["ops", "xml", "dto"].map(|part| source(&format!("{part}/generated.rs")));
    let model = Model { operations, documents, types };
    let mut all = Vec::new();
    for operation in crate::operations::names().into_iter().map(Operation::new) {
        let members = model.members(&operation).into_iter();
        all.extend(members.map(|(member, has_class)| (format!("{} {member}", operation.name), has_class)));
    }
    let unclassed: Vec<_> = all.iter().filter(|(_, has_class)| !has_class).map(|(name, _)| name).collect();
    assert!(unclassed.is_empty(), "add these to the tables of guard/members.rs: {unclassed:#?}");
    // One member of each kind shows that the sources are still parsed correctly.
    for known in [
        "PutObject x-amz-write-offset-bytes",
        "ListObjectsV2 ?start-after",
        "GetBucketCors ?cors",
        "PutObjectAcl /AccessControlList/Grant/Grantee/URI",
        "PutBucketLifecycleConfiguration /Rule/Expiration/Date",
    ] {
        assert!(all.iter().any(|(name, _)| name == known), "{known}");
    }
}

#[test]
fn every_row_is_for_operations_that_exist() {
    let names = [crate::operations::names(), vec!["PostObject"]].concat();
    for pattern in [HEADERS, PARAMETERS, ELEMENTS].concat().iter().flat_map(|(operations, ..)| operations.split(' ')) {
        assert!(names.iter().any(|name| covers(pattern, name)), "{pattern}");
    }
}
