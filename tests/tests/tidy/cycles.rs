//! Checks that the files of a crate do not import each other in a cycle, and neither do the folders of `machine`.
//!
//! A file imports another if its code names a path into it. A re-exported name counts for the file that defines it.
//! Declarations of modules, `pub use`, comments and tests import nothing.

use crate::tree::{Tree, shipped};
use crate::{clean, finds};
use regex::Regex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

/// The longest chain of re-exports that is followed.
const EXPORTS_MAX: usize = 8;

/// The segments of a path. That of a module begins with the `src` folder of its crate.
type Path = Vec<String>;

/// The paths in one file.
struct Module<'a> {
    file: &'a str,
    /// The names that its `use` declarations bind.
    names: BTreeMap<String, Path>,
    imports: Vec<Path>,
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

fn parse<'a>(file: &'a str, text: &str) -> Module<'a> {
    let [noise, test, inline, declaration, path, token] = &*PATTERNS;
    let text = noise.replace_all(&test.replace_all(text, ""), "").into_owned();
    let text = inline.replace_all(&text, |module: &regex::Captures<'_>| module[0].replace(" super::", " self::"));
    let mut module = Module { file, names: BTreeMap::new(), imports: Vec::new() };
    for found in declaration.captures_iter(&text) {
        for (name, path) in expand(token.find_iter(&found[2]).map(|token| token.as_str())) {
            module.imports.extend(found.get(1).is_none().then(|| path.clone()));
            module.names.entry(name).or_insert(path);
        }
    }
    let code = declaration.replace_all(&text, "");
    module.imports.extend(path.find_iter(&code).map(|path| path.as_str().split("::").map(str::to_owned).collect()));
    module
}

/// Expands `a::{b, c as d}` into the names that it binds, each with its path.
fn expand<'a>(tokens: impl Iterator<Item = &'a str>) -> Vec<(String, Path)> {
    let mut bound = Vec::new();
    let mut path = Path::new();
    let mut opened = vec![0];
    let mut alias = None;
    for token in tokens.chain([","]) {
        match token {
            "{" => opened.push(path.len()),
            "," | "}" => {
                if path.len() > opened[opened.len() - 1] {
                    let mut path = path.clone();
                    path.pop_if(|last| last == "self");
                    bound.push((alias.take().unwrap_or_else(|| path[path.len() - 1].clone()), path));
                }
                opened.pop_if(|_| token == "}");
                path.truncate(opened[opened.len() - 1]);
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
fn resolve<'a>(modules: &BTreeMap<Path, Module<'a>>, from: &[String], path: &[String], hops: usize) -> Option<&'a str> {
    let mut at = from.to_vec();
    for (index, segment) in path.iter().enumerate() {
        let child = [&at[..], std::slice::from_ref(segment)].concat();
        match segment.as_str() {
            "crate" => at.truncate(1),
            "super" => at.truncate(at.len().saturating_sub(1)),
            "self" => {}
            _ if modules.contains_key(&child) => at = child,
            _ if index == 0 => return None,
            name => match modules.get(&at)?.names.get(name).filter(|_| name != "*" && hops < EXPORTS_MAX) {
                Some(target) => return resolve(modules, &at, &[target, &path[index + 1..]].concat(), hops + 1),
                None => break,
            },
        }
    }
    Some(modules.get(&at)?.file)
}

/// Returns the files that each file imports.
fn imports(tree: &Tree) -> BTreeMap<&str, BTreeSet<&str>> {
    let mut modules = BTreeMap::new();
    for (file, text) in shipped(tree) {
        let Some((package, inside)) = file.split_once("/src/") else { continue };
        // A program beside a library is a crate of its own, which the library cannot import.
        if inside.starts_with("bin/") || inside == "main.rs" && tree.get(&format!("{package}/src/lib.rs")).is_some() {
            continue;
        }
        let segments = inside.trim_end_matches(".rs").split('/').filter(|name| !["mod", "lib", "main"].contains(name));
        modules.insert([package].into_iter().chain(segments).map(str::to_owned).collect::<Path>(), parse(file, text));
    }
    let imports = modules.iter().map(|(name, module)| {
        let files = module.imports.iter().filter_map(|path| resolve(&modules, name, path, 0));
        (module.file, files.filter(|file| *file != module.file).collect())
    });
    imports.collect()
}

fn cycles(tree: &Tree) -> Vec<String> {
    cycles_in(&imports(tree))
}

/// Finds cycles among the top modules of `machine`, each with the files of its folder.
fn folder_cycles(tree: &Tree) -> Vec<String> {
    fn top(file: &str) -> Option<&str> {
        file.strip_prefix("crates/machine/src/")?.split(['/', '.']).next()
    }
    let mut folders: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (file, imported) in imports(tree) {
        let Some(folder) = top(file) else { continue };
        folders.entry(folder).or_default().extend(imported.into_iter().filter_map(top).filter(|to| *to != folder));
    }
    cycles_in(&folders)
}

fn cycles_in(imports: &BTreeMap<&str, BTreeSet<&str>>) -> Vec<String> {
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
    let groups = reached.iter().filter(|(file, all)| all.contains(*file)).map(|(file, all)| {
        let group: Vec<&str> = all.iter().copied().filter(|other| reached[other].contains(file)).collect();
        format!("{} import each other: move what they share into a file of its own", group.join(", "))
    });
    groups.collect::<BTreeSet<_>>().into_iter().collect()
}

#[test]
fn imports_inside_a_crate_run_one_way() {
    clean(&cycles(&Tree::repository()));
}

#[test]
fn the_folders_of_machine_form_layers() {
    clean(&folder_cycles(&Tree::repository()));
    let files = [
        ("crates/machine/src/a.rs", "mod c;"),
        ("crates/machine/src/a/c.rs", "use crate::b::B;"),
        ("crates/machine/src/b.rs", "use crate::a::A;"),
    ];
    finds(cycles, &files, &[]);
    finds(folder_cycles, &files, &["a, b import each other"]);
}

#[test]
fn planted_cycles_are_found() {
    let tree = |b| {
        let lib = "mod a;\nmod b;\nmod c;\npub use a::A;\npub use c::C;\n";
        [("x/src/lib.rs", lib), ("x/src/a.rs", "use crate::{C, b::B};\n"), ("x/src/b.rs", b), ("x/src/c.rs", "")]
    };
    for b in ["use crate::a::A;", "use super::{C, a::{self, A as D}};", "fn f(_: crate::A) {}"] {
        finds(cycles, &tree(b), &["x/src/a.rs, x/src/b.rs import each other"]);
    }
    let tests = ["#[cfg(test)]\nuse crate::A;\n", "#[cfg(test)]\nmod tests {\n    use crate::A;\n}\n"];
    for b in ["use crate::C;", "/// [`crate::A`]", "pub use crate::A;", "use other::a::A;"].into_iter().chain(tests) {
        finds(cycles, &tree(b), &[]);
    }
    let nested = [("x/src/a/mod.rs", "mod b;\nfn f() { b::g() }"), ("x/src/a/b.rs", "use super::f;")];
    finds(cycles, &nested, &["x/src/a/b.rs, x/src/a/mod.rs"]);
}
