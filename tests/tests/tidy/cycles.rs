//! Checks that the files of a crate do not import each other in a cycle, and neither do the folders of `machine`.
//!
//! A file imports another if its code names a path into it. A re-exported name counts for the file that defines it.
//! Declarations of modules, `pub use`, comments and tests import nothing.

use crate::tree::{FileTree, production_files};
use crate::{assert_finds, assert_no_violations};
use regex::Regex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

/// The longest chain of re-exports that is followed.
const REEXPORT_HOPS_MAX: usize = 8;

/// The segments of a path. A module's path begins with the folder of its crate.
type ModulePath = Vec<String>;

/// The paths in one file.
struct ParsedModule<'a> {
    file: &'a str,
    /// The names that its `use` declarations bind.
    names: BTreeMap<String, ModulePath>,
    imports: Vec<ModulePath>,
}

static PATTERNS: LazyLock<[Regex; 6]> = LazyLock::new(|| {
    [
        r##"//.*|\br#"(?s:.*?)"#|\br"[^"]*"|"(?:[^"\\]|\\(?s:.))*"|'(?:[^'\\]|\\.)'|pub\(in [^)]*\)"##,
        r"(?m)^#\[cfg\((?:test|any\(test.*)\)\]\n(?:#\[.*\n)*(?:.*;\n|(?s:.*?)\n\}.*\n)",
        r"(?ms)^(?:pub\S* )?mod \w+ \{\n.*?^\}",
        r"(pub(?:\([^)]*\))? )?\buse ([^;]*);",
        r"\w+(?:::\w+)+",
        r"\bas \w+|\w+|[*{},]",
    ]
    .map(|pattern| Regex::new(pattern).expect("the pattern is well formed"))
});

fn parse_module<'a>(file: &'a str, text: &str) -> ParsedModule<'a> {
    let [noise, test, inline, declaration, path, token] = &*PATTERNS;
    let text = noise.replace_all(&test.replace_all(text, ""), "").into_owned();
    let text = inline.replace_all(&text, |module: &regex::Captures<'_>| module[0].replace(" super::", " self::"));
    let mut module = ParsedModule { file, names: BTreeMap::new(), imports: Vec::new() };
    for captures in declaration.captures_iter(&text) {
        for (name, path) in expand_use(token.find_iter(&captures[2]).map(|token| token.as_str())) {
            module.imports.extend(captures.get(1).is_none().then(|| path.clone()));
            module.names.entry(name).or_insert(path);
        }
    }
    let code = declaration.replace_all(&text, "");
    module.imports.extend(path.find_iter(&code).map(|path| path.as_str().split("::").map(str::to_owned).collect()));
    module
}

/// Expands `a::{b, c as d}` into the names that it binds, each with its path.
fn expand_use<'a>(tokens: impl Iterator<Item = &'a str>) -> Vec<(String, ModulePath)> {
    let mut bound = Vec::new();
    let mut path = ModulePath::new();
    let mut brace_depths = vec![0];
    let mut alias = None;
    for token in tokens.chain([","]) {
        match token {
            "{" => brace_depths.push(path.len()),
            "," | "}" => {
                if path.len() > brace_depths[brace_depths.len() - 1] {
                    let mut path = path.clone();
                    path.pop_if(|last| last == "self");
                    bound.push((alias.take().unwrap_or_else(|| path[path.len() - 1].clone()), path));
                }
                brace_depths.pop_if(|_| token == "}");
                path.truncate(brace_depths[brace_depths.len() - 1]);
            }
            _ => match token.strip_prefix("as ") {
                Some(name) => alias = Some(name.to_owned()),
                None => path.push(token.to_owned()),
            },
        }
    }
    bound
}

/// Returns the file that a path in the module `from` leads to, or `None` if it leaves the crate.
fn resolve<'a>(
    modules: &BTreeMap<ModulePath, ParsedModule<'a>>,
    from: &[String],
    path: &[String],
    hops: usize,
) -> Option<&'a str> {
    let mut current = from.to_vec();
    for (index, segment) in path.iter().enumerate() {
        let child = [&current[..], std::slice::from_ref(segment)].concat();
        match segment.as_str() {
            "crate" => current.truncate(1),
            "super" => current.truncate(current.len().saturating_sub(1)),
            "self" => {}
            _ if modules.contains_key(&child) => current = child,
            _ if index == 0 => return None,
            name => match modules.get(&current)?.names.get(name).filter(|_| name != "*" && hops < REEXPORT_HOPS_MAX) {
                Some(target) => return resolve(modules, &current, &[target, &path[index + 1..]].concat(), hops + 1),
                None => break,
            },
        }
    }
    Some(modules.get(&current)?.file)
}

/// Returns the files that each file imports.
fn import_graph(tree: &FileTree) -> BTreeMap<&str, BTreeSet<&str>> {
    let mut modules = BTreeMap::new();
    for (file, text) in production_files(tree) {
        let Some((package, relative)) = file.split_once("/src/") else { continue };
        // A program beside a library is a crate of its own, which the library cannot import.
        if relative.starts_with("bin/") || relative == "main.rs" && tree.get(&format!("{package}/src/lib.rs")).is_some()
        {
            continue;
        }
        let segments =
            relative.trim_end_matches(".rs").split('/').filter(|name| !["mod", "lib", "main"].contains(name));
        modules.insert(
            [package].into_iter().chain(segments).map(str::to_owned).collect::<ModulePath>(),
            parse_module(file, text),
        );
    }
    let imports = modules.iter().map(|(name, module)| {
        let files = module.imports.iter().filter_map(|path| resolve(&modules, name, path, 0));
        (module.file, files.filter(|file| *file != module.file).collect())
    });
    imports.collect()
}

fn check_file_cycles(tree: &FileTree) -> Vec<String> {
    find_cycles(&import_graph(tree))
}

/// Finds cycles among the top modules of `machine`, each with the files of its folder.
fn check_folder_cycles(tree: &FileTree) -> Vec<String> {
    fn top_module(file: &str) -> Option<&str> {
        file.strip_prefix("crates/machine/src/")?.split(['/', '.']).next()
    }
    let mut folders: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (file, imported) in import_graph(tree) {
        let Some(folder) = top_module(file) else { continue };
        folders
            .entry(folder)
            .or_default()
            .extend(imported.into_iter().filter_map(top_module).filter(|to| *to != folder));
    }
    find_cycles(&folders)
}

fn find_cycles(imports: &BTreeMap<&str, BTreeSet<&str>>) -> Vec<String> {
    let reached = imports.iter().map(|(file, direct)| {
        let mut reached = BTreeSet::new();
        let mut next = Vec::from_iter(direct.iter().copied());
        while let Some(file) = next.pop() {
            if reached.insert(file) {
                next.extend(&imports[file]);
            }
        }
        (*file, reached)
    });
    let reached: BTreeMap<&str, BTreeSet<&str>> = reached.collect();
    let groups = reached.iter().filter(|(file, reachable)| reachable.contains(*file)).map(|(file, reachable)| {
        let group: Vec<&str> = reachable.iter().copied().filter(|other| reached[other].contains(file)).collect();
        format!("{} import each other: move what they share into a file of its own", group.join(", "))
    });
    groups.collect::<BTreeSet<_>>().into_iter().collect()
}

#[test]
fn crates_have_no_import_cycles() {
    assert_no_violations(&check_file_cycles(&FileTree::read_repository()));
}

#[test]
fn top_level_modules_of_machine_crate_have_no_cycles() {
    assert_no_violations(&check_folder_cycles(&FileTree::read_repository()));
    let files = [
        ("crates/machine/src/a.rs", "mod c;"),
        ("crates/machine/src/a/c.rs", "use crate::b::B;"),
        ("crates/machine/src/b.rs", "use crate::a::A;"),
    ];
    assert_finds(check_file_cycles, &files, &[]);
    assert_finds(check_folder_cycles, &files, &["a, b import each other"]);
}

#[test]
fn import_cycle_lint_detects_planted_cycles() {
    let tree = |b| {
        let lib = "mod a;\nmod b;\nmod c;\npub use a::A;\npub use c::C;\n";
        [("x/src/lib.rs", lib), ("x/src/a.rs", "use crate::{C, b::B};\n"), ("x/src/b.rs", b), ("x/src/c.rs", "")]
    };
    for b in ["use crate::a::A;", "use super::{C, a::{self, A as D}};", "fn f(_: crate::A) {}"] {
        assert_finds(check_file_cycles, &tree(b), &["x/src/a.rs, x/src/b.rs import each other"]);
    }
    let tests = ["#[cfg(test)]\nuse crate::A;\n", "#[cfg(test)]\nmod tests {\n    use crate::A;\n}\n"];
    for b in ["use crate::C;", "/// [`crate::A`]", "pub use crate::A;", "use other::a::A;"].into_iter().chain(tests) {
        assert_finds(check_file_cycles, &tree(b), &[]);
    }
    let nested = [("x/src/a/mod.rs", "mod b;\nfn f() { b::g() }"), ("x/src/a/b.rs", "use super::f;")];
    assert_finds(check_file_cycles, &nested, &["x/src/a/b.rs, x/src/a/mod.rs"]);
}
