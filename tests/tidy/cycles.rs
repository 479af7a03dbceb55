//! Finds import cycles between the files of a package.
//!
//! Both `use` items and qualified paths count, and re-exports are followed to the defining file.
//! Tests and macro arguments are ignored.

use std::collections::{BTreeMap, BTreeSet};

use syn3::visit::{self, Visit};
use syn3::{Attribute, File, ItemMod, ItemUse, Meta, Path, UseTree, Visibility};

/// The path of a module or item, relative to the crate root.
type ItemPath = Vec<String>;

/// The paths in one file, as written.
#[derive(Default)]
struct Names {
    imports: Vec<ItemPath>,
    exports: Vec<ItemPath>,
}

/// For each module, the other modules that it imports from.
pub(crate) type Imports = BTreeMap<ItemPath, BTreeSet<ItemPath>>;

/// Returns the imports between the files of a package, given each file's path below `src` and its
/// text.
pub(crate) fn imports(files: &[(&str, &str)]) -> Imports {
    let mut modules = BTreeMap::new();
    for (path, text) in files {
        let parsed: File = syn3::parse_file(text).expect("the file is valid Rust");
        let mut names = Names::default();
        names.visit_file(&parsed);
        modules.insert(module(path), names);
    }
    modules
        .iter()
        .map(|(module, names)| {
            let imports = names
                .imports
                .iter()
                .filter_map(|path| absolute(&modules, module, path));
            let used = imports.map(|item| owner(&modules, &item, 0));
            (module.clone(), used.filter(|used| used != module).collect())
        })
        .collect()
}

/// Reduces the imports between files to those between top-level modules. The crate root is left
/// out.
pub(crate) fn top_level(imports: &Imports) -> Imports {
    let top = |module: &ItemPath| module.get(..1).map(<[String]>::to_vec);
    let mut reduced = Imports::new();
    for (module, used) in imports {
        if let Some(module) = top(module) {
            let used = used.iter().filter_map(top).filter(|used| *used != module);
            reduced.entry(module.clone()).or_default().extend(used);
        }
    }
    reduced
}

/// Returns each import cycle as the list of its modules.
pub(crate) fn cycles(uses: &Imports) -> Vec<String> {
    let mut cycles = BTreeSet::new();
    for module in uses.keys() {
        let cycle: BTreeSet<String> = reachable(uses, module)
            .into_iter()
            .filter(|other| reachable(uses, other).contains(module))
            .map(|other| other.join("::"))
            .collect();
        if cycle.len() > 1 {
            cycles.insert(Vec::from_iter(cycle).join(", "));
        }
    }
    cycles.into_iter().collect()
}

fn module(path: &str) -> ItemPath {
    let path = path.trim_end_matches(".rs");
    let mut module: ItemPath = path.split('/').map(str::to_owned).collect();
    if matches!(
        module.last().map(String::as_str),
        Some("mod" | "lib" | "main")
    ) {
        module.pop();
    }
    module
}

/// Resolves a path used in `module`. Returns `None` if it refers to another crate.
fn absolute(
    modules: &BTreeMap<ItemPath, Names>,
    module: &ItemPath,
    path: &ItemPath,
) -> Option<ItemPath> {
    let (first, rest) = path.split_first()?;
    let child = [module.as_slice(), std::slice::from_ref(first)].concat();
    match first.as_str() {
        "crate" => Some(rest.to_vec()),
        "self" => Some([module, rest].concat()),
        "super" => {
            let above = path.iter().take_while(|it| *it == "super").count();
            let kept = module.len().checked_sub(above)?;
            Some([&module[..kept], &path[above..]].concat())
        }
        _ if modules.contains_key(&child) => Some([module, path.as_slice()].concat()),
        _ => None,
    }
}

/// Returns the module whose file defines an item.
fn owner(modules: &BTreeMap<ItemPath, Names>, item: &[String], depth: usize) -> ItemPath {
    let length = (0..=item.len())
        .rev()
        .find(|&length| modules.contains_key(&item[..length]));
    let length = length.unwrap_or(0);
    let module = item[..length].to_vec();
    let exports = modules.get(&module).map(|names| &names.exports);
    let exported = exports
        .into_iter()
        .flatten()
        .find(|export| export.last() == item.get(length));
    match exported.and_then(|export| absolute(modules, &module, export)) {
        Some(further) if depth < 8 => owner(modules, &further, depth + 1),
        _ => module,
    }
}

/// Returns every module that `module` imports, directly or indirectly.
fn reachable<'a>(uses: &'a Imports, module: &'a ItemPath) -> BTreeSet<&'a ItemPath> {
    let mut reachable = BTreeSet::new();
    let mut open = vec![module];
    while let Some(next) = open.pop() {
        for used in uses.get(next).into_iter().flatten() {
            if reachable.insert(used) {
                open.push(used);
            }
        }
    }
    reachable
}

fn is_test(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| match &attribute.meta {
        Meta::List(list) => list.path.is_ident("cfg") && list.tokens.to_string() == "test",
        _ => false,
    })
}

fn flatten(tree: &UseTree, above: &ItemPath, all: &mut Vec<ItemPath>) {
    let with = |name: String| [above.as_slice(), &[name]].concat();
    match tree {
        UseTree::Path(path) => flatten(&path.tree, &with(path.ident.to_string()), all),
        UseTree::Name(name) if name.ident == "self" => all.push(above.clone()),
        UseTree::Name(name) => all.push(with(name.ident.to_string())),
        UseTree::Rename(rename) => all.push(with(rename.ident.to_string())),
        UseTree::Glob(_) => all.push(above.clone()),
        UseTree::Group(group) => {
            for tree in &group.items {
                flatten(tree, above, all);
            }
        }
    }
}

impl Visit<'_> for Names {
    fn visit_item_use(&mut self, item: &ItemUse) {
        if is_test(&item.attrs) {
            return;
        }
        let all = match item.vis {
            Visibility::Inherited => &mut self.imports,
            _ => &mut self.exports,
        };
        flatten(&item.tree, &ItemPath::new(), all);
    }

    fn visit_item_mod(&mut self, item: &ItemMod) {
        if !is_test(&item.attrs) {
            visit::visit_item_mod(self, item);
        }
    }

    fn visit_path(&mut self, path: &Path) {
        let names: ItemPath = path
            .segments
            .iter()
            .map(|segment| segment.ident.to_string())
            .collect();
        // A single-segment path is either imported by a `use` or defined in this file.
        if names.len() > 1 {
            self.imports.push(names);
        }
        visit::visit_path(self, path);
    }
}

#[test]
fn a_cycle_is_found_through_a_re_export() {
    let files = [
        ("lib.rs", "mod a; mod b; pub mod c;"),
        ("a.rs", "use crate::c::Deep; pub struct A;"),
        (
            "b.rs",
            "use crate::a::A; #[cfg(test)] mod tests { use super::*; }",
        ),
        ("c/mod.rs", "mod deep; pub use deep::Deep;"),
        ("c/deep.rs", "pub struct Deep(crate::b::B);"),
    ];
    assert_eq!(cycles(&imports(&files)), ["a, b, c::deep"]);
    assert_eq!(cycles(&imports(&files[..4])), [""; 0]);
}

#[test]
fn folders_can_form_a_cycle_although_their_files_do_not() {
    let imports = imports(&[
        ("lib.rs", "mod a; mod b;"),
        ("a/high.rs", "use crate::b::Middle;"),
        ("a/low.rs", "pub struct Low;"),
        ("b.rs", "pub struct Middle(crate::a::low::Low);"),
    ]);
    assert_eq!(cycles(&imports), [""; 0]);
    assert_eq!(cycles(&top_level(&imports)), ["a, b"]);
}
