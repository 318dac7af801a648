//! Checks the imports of all modules of `brokerd` against the tables of `docs/contributing/architecture.md`. To allow
//! another import, change the table there, and explain it in a decision record. The files of `brokerctl` have no table,
//! but may not import each other in a circle.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

const PAGE: &str = include_str!("../../../docs/contributing/architecture.md");

/// The rows of all tables of the page that have this header, as cells.
fn rows(header: &str) -> Vec<Vec<&'static str>> {
    let (mut rows, mut is_inside) = (Vec::new(), false);
    for line in PAGE.lines() {
        is_inside = line == header || (is_inside && line.starts_with('|'));
        if is_inside && line != header && !line.starts_with("|---") {
            rows.push(line.trim_matches('|').split('|').map(str::trim).collect());
        }
    }
    assert!(!rows.is_empty(), "architecture.md has no table with the header {header}");
    rows
}

/// The modules in a cell: names in backticks with commas between them, or a dash for none.
fn names(cell: &'static str) -> Vec<&'static str> {
    let names: Vec<&'static str> = cell.split('`').skip(1).step_by(2).collect();
    let expected = if names.is_empty() { "-".to_owned() } else { format!("`{}`", names.join("`, `")) };
    assert_eq!(cell, expected, "architecture.md: a cell must be a list such as `a`, `b`, or - for none");
    names
}

/// The modules that each module may import. `broker` and `program` may import everything, and have no row.
fn may_import() -> BTreeMap<&'static str, Vec<&'static str>> {
    let mut table = BTreeMap::new();
    for row in rows("| module | owns | may import |") {
        assert_eq!(row.len(), 3, "architecture.md: this row must have three cells: {row:?}");
        for module in names(row[0]) {
            let former = table.insert(module, names(row[2]));
            assert!(former.is_none(), "architecture.md: `{module}` has two rows");
        }
    }
    table
}

/// The modules inside a large one, from the top. Each imports only those below it. All may use the items that the large
/// module itself declares.
fn floors_of(large: &str) -> Vec<&'static str> {
    rows(&format!("| in `{large}` | owns |")).into_iter().flat_map(|row| names(row[0])).collect()
}

fn rust_files(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            rust_files(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
}

/// The source folders of brokerd's crates. In all of them, a module is called `crate::MODULE`.
fn sources() -> Vec<PathBuf> {
    let own = crate::root().join("brokerd");
    ["src", "access/src", "base/src", "cluster/src", "config/src", "engine/src", "handoff/src"]
        .iter()
        .map(|folder| own.join(folder))
        .collect()
}

fn folder_of(module: &str) -> PathBuf {
    sources().into_iter().map(|source| source.join(module)).find(|folder| folder.is_dir()).unwrap()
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
fn every_room_imports_only_what_the_table_allows() {
    let mut files = Vec::new();
    sources().iter().for_each(|source| rust_files(source, &mut files));
    let table = may_import();
    let mut wrong = Vec::new();
    let mut seen = BTreeSet::new();
    for file in files {
        let inside = sources().iter().find_map(|source| file.strip_prefix(source).ok()).unwrap().to_path_buf();
        let first = inside.components().next().unwrap().as_os_str().to_str().unwrap();
        let module = first.trim_end_matches(".rs").to_owned();
        seen.insert(module.clone());
        if ["lib", "main", "program", "broker"].contains(&module.as_str()) {
            continue;
        }
        let Some(allowed) = table.get(module.as_str()) else {
            wrong.push(format!("module `{module}` has no row in architecture.md"));
            continue;
        };
        for import in imports(&std::fs::read_to_string(&file).unwrap(), "crate::") {
            let is_module = table.contains_key(import.as_str()) || import == "broker";
            if is_module && import != module && !allowed.contains(&import.as_str()) {
                wrong.push(format!("{}: `{module}` may not import `{import}`", inside.display()));
            }
        }
    }
    let named = table.keys().chain(table.values().flatten());
    let missing = named.filter(|module| !seen.contains(**module));
    wrong.extend(missing.map(|module| format!("architecture.md names `{module}`, which is not a module of brokerd")));
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn rooms_inside_a_room_import_only_downwards() {
    for large in ["worker", "cluster"] {
        let floors = floors_of(large);
        let source = folder_of(large);
        let mut files = Vec::new();
        rust_files(&source, &mut files);
        let (mut wrong, mut seen) = (Vec::new(), BTreeSet::new());
        for file in files {
            let inside = file.strip_prefix(&source).unwrap();
            let module = inside.components().next().unwrap().as_os_str().to_str().unwrap().trim_end_matches(".rs");
            if ["mod", "tests", "fuzz"].contains(&module) || inside.iter().any(|part| part == "tests") {
                continue;
            }
            let Some(floor) = floors.iter().position(|name| *name == module) else {
                wrong.push(format!("module `{module}` has no row in architecture.md"));
                continue;
            };
            seen.insert(module.to_owned());
            for import in imports(&std::fs::read_to_string(&file).unwrap(), &format!("crate::{large}::")) {
                if floors[..floor].contains(&import.as_str()) {
                    wrong.push(format!("{}: `{module}` imports `{import}`, which is above it", inside.display()));
                }
            }
        }
        assert!(wrong.is_empty(), "{large}:\n{}", wrong.join("\n"));
        assert_eq!(seen.len(), floors.len(), "{large}: architecture.md lists {floors:?}, but the code has {seen:?}");
    }
}

fn code(file: &Path) -> String {
    let text = std::fs::read_to_string(file).unwrap();
    let code = text.split("#[cfg(test)]\nmod tests").next().unwrap();
    code.lines().map(|line| line.split("//").next().unwrap()).collect::<Vec<_>>().join("\n")
}

/// The methods called on a value: names that follow `on` and precede a parenthesis.
fn called(text: &str, on: &str) -> BTreeSet<String> {
    let name = |rest: &str| rest.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect::<String>();
    let names = text.split(on).skip(1).map(|rest| (name(rest), rest));
    names.filter(|(name, rest)| rest[name.len()..].starts_with('(')).map(|(name, _)| name).collect()
}

/// Method calls need no `use` line, so imports alone do not show what a module depends on.
#[test]
fn methods_of_a_shard_call_only_downwards() {
    let floors = floors_of("worker");
    let source = folder_of("worker");
    let mut files = Vec::new();
    rust_files(&source, &mut files);
    let (mut home, mut calls) = (BTreeMap::new(), Vec::new());
    for file in files {
        let inside = file.strip_prefix(&source).unwrap().to_path_buf();
        let module = inside.components().next().unwrap().as_os_str().to_str().unwrap();
        let Some(floor) = floors.iter().position(|name| *name == module) else { continue };
        let code = code(&file);
        let mut names = called(&code, "shard.");
        names.extend(called(&code, "shard.borrow_mut()."));
        names.extend(called(&code, "shard.borrow()."));
        for block in code.split("\nimpl Shard {\n").skip(1) {
            let block = block.split("\n}\n").next().unwrap();
            names.extend(called(block, "self."));
            for method in block.lines().filter(|line| line.starts_with("    ") && !line.starts_with("     ")) {
                home.extend(called(&method.replace('<', "("), "fn ").into_iter().map(|name| (name, floor)));
            }
        }
        calls.extend(names.into_iter().map(|name| (inside.clone(), floor, name)));
    }
    assert!(home.len() > 200, "only {} methods were found", home.len());
    let is_up = |(_, floor, name): &&(PathBuf, usize, String)| home.get(name).is_some_and(|home| home < floor);
    let up: Vec<_> = calls.iter().filter(is_up).map(|(file, _, name)| format!("{}: {name}", file.display())).collect();
    assert!(up.is_empty(), "these files call methods of modules above their own:\n{}", up.join("\n"));
}

#[test]
fn a_grouped_import_is_seen() {
    let found = imports("use crate::{a::b, c::{d, e}, f};\nuse crate::g::h;\ncrate::i::j()", "crate::");
    assert_eq!(found.into_iter().collect::<Vec<_>>(), ["a", "c", "f", "g", "i"]);
}

#[test]
fn the_table_has_no_circle() {
    let mut left: Vec<_> = may_import().into_iter().collect();
    while !left.is_empty() {
        let names: BTreeSet<&str> = left.iter().map(|(module, _)| *module).collect();
        let before = left.len();
        left.retain(|(_, imports)| imports.iter().any(|import| names.contains(import)));
        assert!(left.len() < before, "these modules import each other in a circle: {names:?}");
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
fn add_used(text: &str, module: &str, files: &BTreeMap<String, PathBuf>, used: &mut BTreeSet<String>) {
    for name in imports(text, &format!("{module}::")) {
        let inner = format!("{module}::{name}");
        if !files.contains_key(&inner) {
            used.insert(module.to_owned());
            continue;
        }
        if text.contains(&format!("{inner};")) || !text.contains(&format!("{inner}::")) {
            used.insert(inner.clone());
        }
        add_used(text, &inner, files, used);
    }
}

/// A parent knows its children, so they may import nothing from its file.
#[test]
fn files_of_brokerctl_do_not_import_each_other_in_a_circle() {
    assert_no_circle("brokerctl/src");
    assert_no_circle("brokerctl/bench/src");
}

fn assert_no_circle(folder: &str) {
    let source = crate::root().join(folder);
    let mut files = Vec::new();
    rust_files(&source, &mut files);
    files.retain(|file| !file.ends_with("main.rs") && !file.ends_with("tests.rs"));
    let files = files.iter().map(|file| file.strip_prefix(&source).unwrap());
    let files: BTreeMap<String, PathBuf> = files.map(|file| (module_of(file), file.to_owned())).collect();
    let mut left = BTreeMap::new();
    for (module, file) in &files {
        let parent = parent_of(module);
        let text = code(&source.join(file)).replace("super::super::", &format!("{}::", parent_of(parent)));
        let mut used = files.keys().filter(|inner| parent_of(inner) == module).cloned().collect();
        add_used(&text.replace("super::", &format!("{parent}::")), "crate", &files, &mut used);
        used.remove(module);
        left.insert(module.clone(), used);
    }
    // What remains in the end is in a circle, or between two.
    let mut before = 0;
    while left.len() != before {
        before = left.len();
        let used: BTreeSet<String> = left.values().flatten().cloned().collect();
        let names: BTreeSet<String> = left.keys().cloned().collect();
        left.retain(|module, uses| used.contains(module) && !uses.is_disjoint(&names));
    }
    let circle: Vec<_> = left.keys().map(|module| files[module].display().to_string()).collect();
    assert!(circle.is_empty(), "these files of brokerctl import each other in a circle:\n{}", circle.join("\n"));
}
