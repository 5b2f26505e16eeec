//! Compares the tables with Amazon's model, from which the sources of `s3s` are generated.

use super::*;
use std::path::PathBuf;

const HTTP_HEADERS: [&str; 7] =
    ["if-match", "if-none-match", "if-modified-since", "if-unmodified-since", "if-range", "range", "content-range"];

/// Returns a source file of `s3s`. Its model is not visible in its types: they have the names of fields only.
fn read_s3s_source(file: &str) -> String {
    let version = between(include_str!("../../../../../Cargo.lock"), "name = \"s3s\"\nversion = \"", "\"").unwrap();
    let registries = PathBuf::from(env!("CARGO_HOME")).join("registry/src").read_dir().unwrap();
    let mut paths = registries.map(|registry| registry.unwrap().path().join(format!("s3s-{version}/src/{file}")));
    paths.find_map(|path| std::fs::read_to_string(path).ok()).expect("cargo has the sources of s3s in its registry")
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    Some(text.split_once(start)?.1.split_once(end)?.0)
}

/// Returns the word after each occurrence of `start`.
fn words_after<'a>(text: &'a str, start: &str) -> Vec<&'a str> {
    let is_boundary = |character: char| !character.is_ascii_alphanumeric() && !"-_".contains(character);
    text.split(start).skip(1).filter_map(|rest| rest.split(is_boundary).next()).collect()
}

struct S3Model {
    operations: String,
    documents: String,
    types: String,
}

impl S3Model {
    /// Returns the members of an operation, each with whether a rule covers it.
    fn members(&self, operation: &OperationRules) -> Vec<(String, bool)> {
        let parser = between(&self.operations, &format!("\nimpl {} {{", operation.name), "\n    }\n").unwrap();
        let mut headers: Vec<_> =
            words_after(parser, "req, &").iter().map(|name| name.to_lowercase().replace('_', "-")).collect();
        headers.extend(HTTP_HEADERS.map(String::from));
        headers.extend(parser.contains("parse_checksum_algorithm").then(|| "x-amz-checksum-algorithm".into()));
        headers.extend(parser.contains("parse_opt_metadata").then(|| "x-amz-meta-subject".into()));
        let mut results: Vec<_> =
            headers.into_iter().map(|name| (name.clone(), operation.headers.handling(&name).is_some())).collect();
        let route =
            self.operations.split_once("fn resolve_route").unwrap().1.split_once(&format!("&{} as", operation.name));
        let route_condition = route.unwrap().0.rsplit(['}', ';']).next().unwrap();
        for name in [
            words_after(parser, "req, \""),
            words_after(route_condition, "qs.has(\""),
            words_after(route_condition, "(qs, \""),
        ]
        .concat()
        {
            results.push((format!("?{name}"), operation.parameters.handling(name).is_some()));
        }
        if let Some((before, _)) = parser.split_once("xml_body") {
            self.add_elements(
                operation,
                "",
                between(before.rsplit("let ").next().unwrap(), ": ", " =").unwrap(),
                &mut results,
            );
        }
        results
    }

    fn add_elements(&self, operation: &OperationRules, path: &str, type_name: &str, results: &mut Vec<(String, bool)>) {
        let type_name = type_name.trim_start_matches("Option<").trim_end_matches('>');
        let handling = operation.elements.handling(path.trim_matches('/'));
        let parser = between(&self.documents, &format!("DeserializeContent<'xml> for {type_name} {{"), "\n}\n");
        let Some(parser) = parser.filter(|parser| parser.contains("for_each_element") && handling.is_none()) else {
            return results.push((path.into(), handling.is_some()));
        };
        for arm in parser.split("\n            b\"").skip(1) {
            let path = format!("{path}/{}", arm.split('"').next().unwrap());
            let declared = || between(parser, &format!("let mut {}: Option<", between(arm, "if ", ".is_some")?), ">");
            let type_name = between(arm, "let ans: ", " =").or_else(declared).unwrap();
            match between(arm, "list_content(\"", "\"") {
                Some(item) => {
                    let type_name = between(&self.types, &format!("pub type {type_name} = List<"), ">").unwrap();
                    self.add_elements(operation, &format!("{path}/{item}"), type_name, results);
                }
                // An element with an attribute is parsed in place.
                None if arm.contains("for_each_element") => {
                    for name in words_after(arm, "    b\"") {
                        self.add_elements(operation, &format!("{path}/{name}"), "String", results);
                    }
                }
                None => self.add_elements(operation, &path, type_name, results),
            }
        }
    }
}

#[test]
fn s3_request_validation_covers_every_field_of_aws_api_model() {
    let [operations, documents, types] =
        ["ops", "xml", "dto"].map(|part| read_s3s_source(&format!("{part}/generated.rs")));
    let model = S3Model { operations, documents, types };
    let mut results = Vec::new();
    for operation in crate::operations::names().into_iter().map(OperationRules::new) {
        let members = model.members(&operation).into_iter();
        results.extend(members.map(|(member, is_classified)| (format!("{} {member}", operation.name), is_classified)));
    }
    let unclassified: Vec<_> =
        results.iter().filter(|(_, is_classified)| !is_classified).map(|(name, _)| name).collect();
    assert!(unclassified.is_empty(), "add these to the tables of guard/members.rs: {unclassified:#?}");
    // One member of each kind shows that the sources are still parsed correctly.
    for known in [
        "PutObject x-amz-write-offset-bytes",
        "ListObjectsV2 ?start-after",
        "GetBucketCors ?cors",
        "PutObjectAcl /AccessControlList/Grant/Grantee/URI",
        "PutBucketLifecycleConfiguration /Rule/Expiration/Date",
    ] {
        assert!(results.iter().any(|(name, _)| name == known), "{known}");
    }
}

#[test]
fn s3_request_allowlists_refer_only_to_implemented_operations() {
    let names = [crate::operations::names(), vec!["PostObject"]].concat();
    for pattern in [HEADERS, PARAMETERS, ELEMENTS].concat().iter().flat_map(|(operations, ..)| operations.split(' ')) {
        assert!(names.iter().any(|name| matches_pattern(pattern, name)), "{pattern}");
    }
}
