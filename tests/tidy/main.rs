//! Repository rules that the compiler does not check: allowed dependencies, the location of
//! `unsafe`, file length and module docs.
//!
//! The tables of dependencies and layers are read from ARCHITECTURE.md, so that the document cannot
//! go stale.

mod authorization;
mod cycles;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use cycles::{Imports, cycles, imports, top_level};

/// A longer file must be split.
const FILE_LINES_MAX: usize = 800;

/// The only paths that may contain `unsafe`.
const UNSAFE_ALLOWED: &[&str] = &["engine/runtime/src/uring/", "src/allocator.rs"];

/// Markers of unfinished work, escaped so that this file does not match them.
const UNFINISHED: &[&str] = &[
    "TO\u{44}O",
    "FIX\u{4d}E",
    "XX\u{58}",
    "tod\u{6f}!(",
    "unimpl\u{65}mented!(",
];

fn root() -> &'static Path {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.ancestors().nth(2).expect("this is tests/tidy")
}

/// Returns the relative path and the text of each source file with this extension.
fn files(extension: &str) -> Vec<(String, String)> {
    let mut found = Vec::new();
    let mut folders = vec![root().to_path_buf()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("the repository is readable") {
            let path = entry.expect("the repository is readable").path();
            let name = path
                .file_name()
                .and_then(|name| name.to_str())
                .unwrap_or_default();
            if path.is_dir() {
                if !matches!(name, "target" | ".git" | "riverrun-data") {
                    folders.push(path);
                }
            } else if path.extension().is_some_and(|found| found == extension) {
                let text = fs::read_to_string(&path).expect("sources are UTF-8");
                found.push((relative(&path), text));
            }
        }
    }
    found.sort();
    assert!(
        !found.is_empty(),
        "no .{extension} file found below {}",
        root().display()
    );
    found
}

fn relative(path: &Path) -> String {
    let path: PathBuf = path.strip_prefix(root()).expect("below the root").into();
    path.to_str().expect("paths are UTF-8").to_owned()
}

fn report(rule: &str, violations: &[String]) {
    assert!(
        violations.is_empty(),
        "{rule}:\n  {}",
        violations.join("\n  ")
    );
}

/// Returns the package name without `riverrun-`, and the keys in one section of a manifest.
fn manifest(text: &str, section: &str) -> (Option<String>, BTreeSet<String>) {
    let (mut name, mut keys, mut here) = (None, BTreeSet::new(), String::new());
    for line in text.lines().map(str::trim) {
        if let Some(header) = line.strip_prefix('[') {
            header.trim_end_matches(']').clone_into(&mut here);
        } else if let Some((key, value)) = line.split_once('=') {
            let key = key.trim();
            if here == "package" && key == "name" {
                let published = value.trim().trim_matches('"');
                let crate_name = published.strip_prefix("riverrun-").unwrap_or(published);
                name = Some(crate_name.replace('-', "_"));
            } else if here == section {
                keys.insert(key.split('.').next().unwrap_or(key).to_owned());
            }
        }
    }
    (name, keys)
}

/// Returns the cells of the table that ARCHITECTURE.md marks with `<!-- marker -->`, without its
/// header.
fn table(marker: &str) -> Vec<Vec<String>> {
    let text = fs::read_to_string(root().join("ARCHITECTURE.md")).expect("ARCHITECTURE.md");
    let table = text.split(&format!("<!-- {marker} -->")).nth(1);
    let table = table.expect("ARCHITECTURE.md marks the table");
    let rows = table.lines().filter(|line| line.starts_with("| `"));
    rows.map(|row| {
        row.trim_matches('|')
            .split('|')
            .map(str::to_owned)
            .collect()
    })
    .collect()
}

/// Returns the comma-separated names in a cell.
fn names(cell: &str) -> impl Iterator<Item = String> {
    let names = cell.split(',').map(|name| name.trim().trim_matches('`'));
    names.filter(|&name| name != "nothing").map(str::to_owned)
}

/// Returns the allowed dependencies of each package, from the table in ARCHITECTURE.md.
fn allowed_dependencies() -> BTreeMap<String, BTreeSet<String>> {
    let row = |cells: &Vec<String>| (names(&cells[0]).collect(), names(&cells[1]).collect());
    table("dependencies").iter().map(row).collect()
}

#[test]
fn crate_dependencies_match_the_architecture() {
    let allowed = allowed_dependencies();
    let manifests = files("toml")
        .into_iter()
        .filter(|(path, _)| path.ends_with("Cargo.toml"));
    let mut uses = BTreeMap::new();
    for (_, text) in manifests.filter(|(path, _)| !path.starts_with("tests/fuzz")) {
        let (name, keys) = manifest(&text, "dependencies");
        uses.insert(name.expect("every manifest has a package name"), keys);
    }
    let ours: BTreeSet<String> = uses.keys().cloned().collect();
    assert_eq!(
        ours,
        allowed.keys().cloned().collect(),
        "the packages of the workspace and the rows of ARCHITECTURE.md's table"
    );
    let mut violations = Vec::new();
    for (package, keys) in &uses {
        for key in keys
            .intersection(&ours)
            .filter(|key| !allowed[package].contains(*key))
        {
            violations.push(format!("{package} -> {key}"));
        }
    }
    report(
        "dependencies that ARCHITECTURE.md does not allow",
        &violations,
    );
}

#[test]
fn only_the_runtime_depends_on_glommio() {
    let violations: Vec<String> = files("toml")
        .into_iter()
        .filter(|(path, text)| {
            path.ends_with("Cargo.toml") && path != "Cargo.toml" && text.contains("glommio")
        })
        .map(|(path, _)| path)
        .filter(|path| path != "engine/runtime/Cargo.toml")
        .collect();
    report(
        "manifests that name glommio besides engine/runtime",
        &violations,
    );
}

#[test]
fn unsafe_is_confined_to_the_allowed_directories() {
    let mut violations = Vec::new();
    for (path, text) in files("rs") {
        if UNSAFE_ALLOWED
            .iter()
            .any(|allowed| path.starts_with(allowed))
        {
            continue;
        }
        for (index, line) in text.lines().enumerate() {
            let code = line.split("//").next().unwrap_or_default();
            let words = code.split(|c: char| !(c.is_alphanumeric() || c == '_'));
            if words.into_iter().any(|word| word == "unsafe") && !code.contains('"') {
                violations.push(format!("{path}:{}", index + 1));
            }
        }
    }
    report("`unsafe` outside the allowed directories", &violations);
}

#[test]
fn files_stay_within_the_line_limit() {
    let mut violations = Vec::new();
    for (path, text) in files("rs") {
        let lines = text.lines().count();
        if lines > FILE_LINES_MAX {
            violations.push(format!("{path}: {lines} lines, at most {FILE_LINES_MAX}"));
        }
    }
    report("files over the line limit", &violations);
}

#[test]
fn every_module_begins_with_its_documentation() {
    let violations: Vec<String> = files("rs")
        .into_iter()
        .filter(|(_, text)| !text.starts_with("//!"))
        .map(|(path, _)| path)
        .collect();
    report("modules that do not begin with `//!`", &violations);
}

/// The packages turn doctests off, because each would cost a run of rustdoc.
#[test]
fn documentation_has_no_examples_that_would_go_untested() {
    let mut violations = Vec::new();
    for (path, text) in files("rs") {
        let comments = text.lines().map(str::trim_start);
        let fences =
            comments.filter_map(|it| it.strip_prefix("//")?.get(1..)?.strip_prefix(" ```"));
        if fences.step_by(2).any(|language| language != "text") {
            violations.push(path);
        }
    }
    report("code blocks that are not marked `text`", &violations);
}

#[test]
fn roots_of_modules_hold_no_logic() {
    let mut violations = Vec::new();
    for (path, text) in files("rs") {
        if (path.ends_with("/lib.rs") || path.ends_with("/mod.rs")) && !path.starts_with("tests/") {
            for (index, line) in text.lines().enumerate() {
                let line = line.trim_start();
                if line.starts_with("fn ")
                    || line.starts_with("pub fn ")
                    || line.starts_with("impl")
                {
                    violations.push(format!("{path}:{}", index + 1));
                }
            }
        }
    }
    report("logic in lib.rs or mod.rs", &violations);
}

/// The class of CVE-2021-38153. A timing test would be unreliable, so this checks the code.
#[test]
fn secrets_are_compared_in_constant_time() {
    let checks = [
        ("net/sasl/src/plain.rs", "fn verify(", ".ct_eq("),
        ("net/sasl/src/scram.rs", "fn matches(", ".ct_eq("),
        ("net/sasl/src/scram.rs", "fn accepts(", ".ct_eq("),
        ("net/peer/src/secret.rs", "fn accepts(", "hmac::verify("),
    ];
    for (path, function, comparison) in checks {
        let text = fs::read_to_string(root().join(path)).unwrap();
        let (_, rest) = text.split_once(function).expect(function);
        let (body, _) = rest.split_once("\n    }\n").unwrap();
        let body = body.replace(".len() ==", "");
        assert!(body.contains(comparison), "{path}: {function}");
        assert!(
            !body.contains("==") && !body.contains("!="),
            "{path}: {function}"
        );
    }
}

/// Any change may give a seed another run, so only its guard keeps its bug from returning.
#[test]
fn every_regression_seed_names_a_guard_that_exists() {
    let sources = files("rs");
    let known: BTreeSet<&str> = sources.iter().flat_map(|it| test_names(&it.1)).collect();
    let seeds = fs::read_to_string(root().join("tests/sim/seeds.txt")).unwrap();
    let mut lines = seeds.lines().filter(|it| !it.starts_with('#')).peekable();
    let prefix = "    # guard: ";
    let mut violations = Vec::new();
    while let Some(line) = lines.next() {
        let is_valid = match line.strip_prefix(prefix) {
            Some(guard) => known.contains(guard),
            None => lines.peek().is_some_and(|it| it.starts_with(prefix)),
        };
        if !is_valid {
            violations.push(line.trim().to_owned());
        }
    }
    report("seeds without a guard, and unknown guards", &violations);
}

fn test_names(text: &str) -> impl Iterator<Item = &str> {
    let markers = ["#[test]", "both_backends!("].into_iter();
    let tests = markers.flat_map(move |it| text.split(it).skip(1));
    tests.filter_map(|it| {
        let it = it.trim_start();
        let ignored = it
            .strip_prefix("#[ignore")
            .and_then(|it| it.split_once(']'));
        (ignored.map_or(it, |it| it.1).trim_start())
            .trim_start_matches("fn ")
            .split(['(', ','])
            .next()
    })
}

#[test]
fn nothing_is_marked_unfinished() {
    let mut violations = Vec::new();
    for (path, text) in files("rs") {
        for (index, line) in text.lines().enumerate() {
            if UNFINISHED.iter().any(|mark| line.contains(mark)) {
                violations.push(format!("{path}:{}", index + 1));
            }
        }
    }
    report("markers of unfinished work", &violations);
}

/// Returns the imports between the files of each package, by its `src` folder. Tests are left out.
fn imports_by_package() -> BTreeMap<String, Imports> {
    let files = files("rs");
    let mut packages = BTreeMap::new();
    for (manifest, _) in self::files("toml") {
        let Some(package) = manifest.strip_suffix("Cargo.toml") else {
            continue;
        };
        let sources = format!("{package}src/");
        let of_package = files.iter().filter_map(|(path, text)| {
            let path = path.strip_prefix(&sources)?;
            let is_test = path.contains("tests/") || path.ends_with("tests.rs");
            (!is_test).then_some((path, text.as_str()))
        });
        let imports = imports(&of_package.collect::<Vec<_>>());
        packages.insert(sources, imports);
    }
    packages
}

/// Shared by the tests below, so that every file is parsed once.
static IMPORTS: LazyLock<BTreeMap<String, Imports>> = LazyLock::new(imports_by_package);

fn cycles_in_packages(graph: impl Fn(&Imports) -> Imports) -> Vec<String> {
    let mut violations = Vec::new();
    for (sources, imports) in IMPORTS.iter() {
        let found = cycles(&graph(imports));
        violations.extend(found.iter().map(|cycle| format!("{sources}: {cycle}")));
    }
    violations
}

#[test]
fn files_of_a_package_have_no_import_cycle() {
    report(
        "files that import each other",
        &cycles_in_packages(Imports::clone),
    );
}

#[test]
fn top_level_modules_of_a_package_have_no_import_cycle() {
    report(
        "modules that import each other",
        &cycles_in_packages(top_level),
    );
}

/// Returns the row of each module in ARCHITECTURE.md's table of the broker's layers, counted from
/// the top.
fn layers() -> BTreeMap<String, usize> {
    let mut layers = BTreeMap::new();
    for (row, cells) in table("layers").iter().enumerate() {
        layers.extend(names(&cells[0]).map(|module| (module, row)));
    }
    layers
}

#[test]
fn broker_modules_import_only_from_lower_layers() {
    let (layers, imports) = (layers(), top_level(&IMPORTS["net/broker/src/"]));
    assert_eq!(
        imports.keys().map(|module| &module[0]).collect::<Vec<_>>(),
        layers.keys().collect::<Vec<_>>(),
        "the modules of the broker and those of ARCHITECTURE.md's table of layers"
    );
    let mut violations = Vec::new();
    for (module, used) in &imports {
        let module = &module[0];
        let used = used.iter().map(|used| &used[0]);
        let upward = used.filter(|used| layers[*used] <= layers[module]);
        violations.extend(upward.map(|used| format!("{module} -> {used}")));
    }
    report("imports from the same or a higher layer", &violations);
}

#[test]
fn handlers_reach_topics_only_through_a_check() {
    let violation = |(path, text): (String, String)| {
        authorization::violation(path.strip_prefix("net/broker/src/")?, &text)
    };
    let violations: Vec<String> = files("rs").into_iter().filter_map(violation).collect();
    report(
        "lookups that bypass `Access` (see tests/tidy/authorization.rs)",
        &violations,
    );
}

#[test]
fn the_release_profile_optimizes_every_crate() {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).expect("it is readable");
    let sections = manifest.split("\n[");
    let release: Vec<&str> = sections
        .filter(|it| it.starts_with("profile.release"))
        .collect();
    assert_eq!(release.len(), 1, "the profile has an exception");
    let is_optimized = |line| matches!(line, "opt-level = 2" | "opt-level = 3");
    assert!(release[0].lines().any(is_optimized));
    assert!(release[0].lines().any(|line| line == "lto = \"thin\""));
}
