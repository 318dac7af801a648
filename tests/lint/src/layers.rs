//! Checks the imports of all modules of `brokerd` against the tables of `docs/contributing/modules.md`. To allow
//! another import, change the table there, and explain it in a decision record. The files of `brokerctl` have no table,
//! but may not import each other in a cycle.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

const MODULES_PAGE: &str = include_str!("../../../docs/contributing/modules.md");

/// The rows of all tables of the page that have this header, as cells.
fn table_rows(header: &str) -> Vec<Vec<&'static str>> {
    let (mut rows, mut is_inside) = (Vec::new(), false);
    for line in MODULES_PAGE.lines() {
        is_inside = line == header || (is_inside && line.starts_with('|'));
        if is_inside && line != header && !line.starts_with("|---") {
            rows.push(line.trim_matches('|').split('|').map(str::trim).collect());
        }
    }
    assert!(!rows.is_empty(), "modules.md has no table with the header {header}");
    rows
}

/// The modules in a cell: names in backticks with commas between them, or a dash for none.
fn module_names(cell: &'static str) -> Vec<&'static str> {
    let names: Vec<&'static str> = cell.split('`').skip(1).step_by(2).collect();
    let expected = if names.is_empty() { "-".to_owned() } else { format!("`{}`", names.join("`, `")) };
    assert_eq!(cell, expected, "modules.md: a cell must be a list such as `a`, `b`, or - for none");
    names
}

/// The modules that each module may import. `broker` and `program` may import everything, and have no row.
fn may_import() -> BTreeMap<&'static str, Vec<&'static str>> {
    let mut table = BTreeMap::new();
    for row in table_rows("| module | owns | may import |") {
        assert_eq!(row.len(), 3, "modules.md: this row must have three cells: {row:?}");
        for module in module_names(row[0]) {
            let former = table.insert(module, module_names(row[2]));
            assert!(former.is_none(), "modules.md: `{module}` has two rows");
        }
    }
    table
}

/// The layers inside a large module, from the top. Each imports only its own modules and those below it. All may use the
/// items that the large module itself declares.
fn layers_of(large: &str) -> Vec<Vec<&'static str>> {
    table_rows(&format!("| in `{large}` | owns |")).into_iter().map(|row| module_names(row[0])).collect()
}

/// The crates that have several modules, by their folders in `brokerd`, and those that are one module.
const MULTI_MODULE_CRATES: [&str; 6] = [".", "access", "admin", "base", "engine", "node"];
const SINGLE_MODULE_CRATES: [&str; 5] = ["cluster", "config", "connectors", "handoff", "http"];

fn top_module(file: &Path, source: &Path) -> String {
    let first = file.strip_prefix(source).unwrap().iter().next().unwrap();
    first.to_str().unwrap().trim_end_matches(".rs").to_owned()
}

/// The files of a large module without its tests, each with the number of its layer.
fn files_with_layers(large: &str) -> Vec<(PathBuf, usize)> {
    let (layers, source, mut found, mut seen) = (layers_of(large), folder_of(large), Vec::new(), BTreeSet::new());
    for file in crate::files(&source, "rs") {
        let module = top_module(&file, &source);
        let is_test = file.strip_prefix(&source).unwrap().iter().any(|part| part == "tests");
        if !is_test && !["mod", "lib", "tests", "fuzz"].contains(&module.as_str()) {
            let layer = layers.iter().position(|names| names.contains(&module.as_str()));
            found.push((file, layer.unwrap_or_else(|| panic!("`{module}` of `{large}` has no row in modules.md"))));
            seen.insert(module);
        }
    }
    assert_eq!(seen.len(), layers.concat().len(), "{large}: modules.md lists {layers:?}, but the code has {seen:?}");
    found
}

fn folder_of(module: &str) -> PathBuf {
    crate::root().join("brokerd").join(match module {
        "cluster" => "cluster/src",
        "worker" => "engine/src/worker",
        _ => "engine/src/worker/shard",
    })
}

/// The modules named after `from`, such as `crate::`, in `use` lines (grouped ones too) and in paths.
fn imports(text: &str, from: &str) -> BTreeSet<String> {
    let name = |rest: &str| rest.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect::<String>();
    let mut modules = BTreeSet::new();
    for rest in text.split(from).skip(1) {
        match rest.strip_prefix('{') {
            Some(group) => {
                let mut depth = 0;
                for part in group.split_inclusive([',', '{', '}']) {
                    if depth == 0 {
                        modules.insert(name(part.trim()));
                    }
                    depth += i32::from(part.ends_with('{')) - i32::from(part.ends_with('}'));
                    if depth < 0 {
                        break;
                    }
                }
            }
            None => {
                modules.insert(name(rest));
            }
        }
    }
    modules.remove("");
    modules
}

#[test]
fn modules_import_only_what_the_table_allows() {
    let (table, mut wrong, mut seen) = (may_import(), Vec::new(), BTreeSet::new());
    for name in MULTI_MODULE_CRATES.iter().chain(&SINGLE_MODULE_CRATES) {
        let source = crate::root().join("brokerd").join(name).join("src");
        for file in crate::files(&source, "rs") {
            let (text, is_single) = (std::fs::read_to_string(&file).unwrap(), SINGLE_MODULE_CRATES.contains(name));
            let module = if is_single { (*name).to_owned() } else { top_module(&file, &source) };
            seen.insert(module.clone());
            if ["lib", "main", "defaults", "embed", "program", "broker"].contains(&module.as_str()) {
                continue;
            }
            let Some(allowed) = table.get(module.as_str()) else {
                wrong.push(format!("module `{module}` has no row in modules.md"));
                continue;
            };
            let mut used = if is_single { BTreeSet::new() } else { imports(&text, "crate::") };
            let text = text.replace("\"brokerd_", ""); // log targets are no imports
            used.extend(MULTI_MODULE_CRATES.iter().flat_map(|other| imports(&text, &format!("brokerd_{other}::"))));
            let crates = imports(&text, "brokerd_");
            used.extend(crates.into_iter().filter(|other| SINGLE_MODULE_CRATES.contains(&other.as_str())));
            for import in used {
                let is_module = table.contains_key(import.as_str()) || import == "broker";
                if is_module && import != module && !allowed.contains(&import.as_str()) {
                    wrong.push(format!("{}: `{module}` may not import `{import}`", file.display()));
                }
            }
        }
    }
    let missing = table.keys().chain(table.values().flatten()).filter(|module| !seen.contains(**module));
    wrong.extend(missing.map(|module| format!("modules.md names `{module}`, which is not a module of brokerd")));
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn inner_modules_import_only_downwards() {
    for (large, prefix) in [("worker", "crate::worker::"), ("cluster", "crate::")] {
        let (layers, mut wrong) = (layers_of(large), Vec::new());
        for (file, layer) in files_with_layers(large) {
            let used = imports(&std::fs::read_to_string(&file).unwrap(), prefix);
            let above = used.iter().filter(|import| layers[..layer].concat().contains(&import.as_str()));
            wrong.extend(above.map(|import| format!("{} imports `{import}`, which is above it", file.display())));
        }
        assert!(wrong.is_empty(), "{large}:\n{}", wrong.join("\n"));
    }
}

fn production_code(file: &Path) -> String {
    let text = std::fs::read_to_string(file).unwrap();
    let code = text.split("#[cfg(test)]\nmod tests").next().unwrap();
    code.lines().map(|line| line.split("//").next().unwrap()).collect::<Vec<_>>().join("\n")
}

/// The methods called on a value: names that follow `on` and precede a parenthesis.
fn called_methods(text: &str, on: &str) -> BTreeSet<String> {
    let name = |rest: &str| rest.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect::<String>();
    let names = text.split(on).skip(1).map(|rest| (name(rest), rest));
    names.filter(|(name, rest)| rest[name.len()..].starts_with('(')).map(|(name, _)| name).collect()
}

/// Method calls need no `use` line, so imports alone do not show what a module depends on.
#[test]
fn methods_of_a_shard_call_only_downwards() {
    let (mut home, mut calls) = (BTreeMap::new(), Vec::new());
    for (file, layer) in files_with_layers("shard") {
        let code = production_code(&file);
        for block in code.split("\nimpl Shard {\n").skip(1).filter_map(|block| block.split("\n}\n").next()) {
            let names = called_methods(block, "self.").into_iter().chain(called_methods(block, "shard."));
            calls.extend(names.map(|name| (file.clone(), layer, name)));
            for method in block.lines().filter(|line| line.starts_with("    ") && !line.starts_with("     ")) {
                home.extend(called_methods(&method.replace('<', "("), "fn ").into_iter().map(|name| (name, layer)));
            }
        }
    }
    assert!(home.len() > 200, "only {} methods were found", home.len());
    let is_up = |(_, layer, name): &&(PathBuf, usize, String)| home.get(name).is_some_and(|home| home < layer);
    let up: Vec<_> = calls.iter().filter(is_up).map(|(file, _, name)| format!("{}: {name}", file.display())).collect();
    assert!(up.is_empty(), "these files call methods of modules above their own:\n{}", up.join("\n"));
}

#[test]
fn shard_methods_are_only_in_the_shard_folder() {
    let mut outside = crate::files(&folder_of("worker"), "rs");
    outside.retain(|file| !file.starts_with(folder_of("shard")) && production_code(file).contains("impl Shard {"));
    assert!(outside.is_empty(), "give the new state to a part instead: {outside:?}");
}

#[test]
fn a_grouped_import_is_seen() {
    let found = imports("use crate::{a::b, c::{d, e}, f};\nuse crate::g::h;\ncrate::i::j()", "crate::");
    assert_eq!(found.into_iter().collect::<Vec<_>>(), ["a", "c", "f", "g", "i"]);
}

#[test]
fn allowed_imports_have_no_cycle() {
    let mut left: Vec<_> = may_import().into_iter().collect();
    while !left.is_empty() {
        let names: BTreeSet<&str> = left.iter().map(|(module, _)| *module).collect();
        let before = left.len();
        left.retain(|(_, imports)| imports.iter().any(|import| names.contains(import)));
        assert!(left.len() < before, "these modules import each other in a cycle: {names:?}");
    }
}

/// The module of a file of brokerctl, such as `crate::command::users`.
fn module_of(file: &Path) -> String {
    let path = file.with_extension("");
    let names = path.iter().map(|name| name.to_str().unwrap()).filter(|name| !["lib", "mod"].contains(name));
    std::iter::once("crate").chain(names).collect::<Vec<_>>().join("::")
}

fn parent_of(module: &str) -> &str {
    module.rsplit_once("::").map_or("", |(parent, _)| parent)
}

/// Adds the modules from which `text` takes something, among `module` and those inside it.
fn add_used_modules(text: &str, module: &str, files: &BTreeMap<String, PathBuf>, used: &mut BTreeSet<String>) {
    for name in imports(text, &format!("{module}::")) {
        let inner = format!("{module}::{name}");
        if !files.contains_key(&inner) {
            used.insert(module.to_owned());
            continue;
        }
        if text.contains(&format!("{inner};")) || !text.contains(&format!("{inner}::")) {
            used.insert(inner.clone());
        }
        add_used_modules(text, &inner, files, used);
    }
}

/// A parent knows its children, so they may import nothing from its file.
#[test]
fn files_of_brokerctl_do_not_import_each_other_in_a_cycle() {
    assert_no_cycle("brokerctl/src");
    assert_no_cycle("brokerctl/bench/src");
    assert_no_cycle("brokerctl/migrate/src");
}

fn assert_no_cycle(folder: &str) {
    let source = crate::root().join(folder);
    let mut files = crate::files(&source, "rs");
    files.retain(|file| !file.ends_with("main.rs") && !file.ends_with("tests.rs"));
    let files = files.iter().map(|file| file.strip_prefix(&source).unwrap());
    let files: BTreeMap<String, PathBuf> = files.map(|file| (module_of(file), file.to_owned())).collect();
    let mut left = BTreeMap::new();
    for (module, file) in &files {
        let parent = parent_of(module);
        let text = production_code(&source.join(file)).replace("super::super::", &format!("{}::", parent_of(parent)));
        let mut used = files.keys().filter(|inner| parent_of(inner) == module).cloned().collect();
        add_used_modules(&text.replace("super::", &format!("{parent}::")), "crate", &files, &mut used);
        used.remove(module);
        left.insert(module.clone(), used);
    }
    // What remains in the end is in a cycle, or between two.
    let mut before = 0;
    while left.len() != before {
        before = left.len();
        let used: BTreeSet<String> = left.values().flatten().cloned().collect();
        let names: BTreeSet<String> = left.keys().cloned().collect();
        left.retain(|module, uses| used.contains(module) && !uses.is_disjoint(&names));
    }
    let cycle: Vec<_> = left.keys().map(|module| files[module].display().to_string()).collect();
    assert!(cycle.is_empty(), "these files of brokerctl import each other in a cycle:\n{}", cycle.join("\n"));
}
