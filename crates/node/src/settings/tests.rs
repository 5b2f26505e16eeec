use super::references::{ReferenceKind, replace_in_text};
use super::*;
use std::fs;

#[test]
fn replacing_paths_in_settings_preserves_other_text() {
    let text =
        "[sinks.a] # pages\nheaders = { File = 'x', b = { file = 'y' } }\n[transforms.t]\nkey = 'x'\nlist = \"z\"\n";
    let replaced =
        replace_in_text(text, &mut |kind, path| Ok((kind != ReferenceKind::Other).then(|| format!("/{path}").into())));
    assert_eq!(replaced.unwrap(), text.replace("'y'", "\"/y\"").replace('z', "/z"));
}

#[test]
fn reading_settings_folder_collects_only_referenced_files() {
    let folder = tempfile::tempdir().unwrap();
    let pipeline = "[transforms.t]\nlist = '../people.csv'\n[sinks.s]\nsecret = 'pager.secret'\n";
    let settings = "\u{feff}[detection]\r\nrules = './rules/'\r\n[regions.us.detection]\r\npipeline = 'us/p.toml'\r\n";
    let empty_files =
        ["rules/a/b.yml", "rules/.git/c.yml", "rules/b.yml~", "people.csv", "pager.secret", "exceptions/e.yml"];
    for (name, text) in
        empty_files.map(|name| (name, "")).into_iter().chain([("us/p.toml", pipeline), ("settings.toml", settings)])
    {
        fs::create_dir_all(folder.path().join(name).parent().unwrap()).unwrap();
        fs::write(folder.path().join(name), text).unwrap();
    }
    let actual = Vec::from_iter(collect::read_folder(folder.path()).unwrap().into_keys());
    assert_eq!(actual, ["exceptions/e.yml", "people.csv", "rules/a/b.yml", "settings.toml", "us/p.toml"]);
}

#[test]
fn webhook_urls_with_tokens_are_detected() {
    for (url, is_secret) in [
        ("https://hooks.example/services/T01/B01/aBcDeFgHiJkLmNoPqRsTuVwX", true),
        ("https://soc.example?sig=0123456789abcdef0123456789abcdef", true),
        ("https://events.pagerduty.com/v2/enqueue", false),
        ("https://a-long-host-name-0123456789.example/hooks/security-notifications-intake", false),
    ] {
        let actual = references::secret_urls(&format!("[sinks.chat]\ntype = 'webhook'\nurl = '{url}'\n"));
        assert_eq!(actual, Vec::from_iter(is_secret.then(|| ("sinks.chat.url".to_owned(), url.to_owned()))));
    }
}

#[test]
fn invalid_settings_give_specific_errors() {
    for (name, text, expected) in [
        ("settings.toml", "\n[regions.eu.backup]\nto = 'x'", "line 2"),
        ("settings.toml", "log = 'verbose'", "not a level"),
        ("settings.toml", "[nodes.eu-1]\nrule_pack = false", "whole region"),
        ("../node.toml", "", "inside the folder"),
        ("secrets/pager", "", "stay on the nodes"),
        ("rules/a.md", "AGE-SECRET-KEY-1", "stay on the nodes"),
    ] {
        let files = [(name.to_owned(), text.to_owned())].into();
        let error = files::pack(&files).and_then(|_| document::SettingsDocument::parse(&files).map(drop)).unwrap_err();
        assert!(format!("{error:#}").contains(expected), "{error:#}");
    }
}
