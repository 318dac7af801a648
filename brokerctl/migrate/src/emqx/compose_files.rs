//! Finds the files that Compose may read beside or instead of the one that the command names.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::super::lines::read_text;
use super::super::report::{Location, Remark};
use super::assignments::unquoted;

const STEMS: [&str; 2] = ["compose", "docker-compose"];

/// Compose chooses its files by itself, unless its command names them. So only the operator knows which apply.
pub(super) fn unread(file: &Path, named: &[&Path]) -> Option<Remark> {
    let stem = STEMS.iter().position(|stem| file.file_stem().is_some_and(|own| own == *stem))?;
    let overrides = STEMS.iter().map(|stem| format!("{stem}.override"));
    let stems = overrides.chain(STEMS[..=stem].iter().map(|stem| (*stem).to_owned()));
    let names = stems.flat_map(|stem| ["yml", "yaml"].map(|ending| format!("{stem}.{ending}")));
    let is_unread = |path: &PathBuf| path.exists() && !named.iter().any(|it| it.file_name() == path.file_name());
    let unread = names.chain(selected_names(file)).map(|name| file.with_file_name(name)).find(is_unread)?;
    let why = "Compose may read this file, which may contain restrictions. Give the output of `docker compose config` in \
               --env instead, with the options that start EMQX";
    Some(Remark::at(&Location { file: unread.display().to_string(), line: 1 }, why))
}

/// The files in `COMPOSE_FILE` of the project's `.env`.
fn selected_names(file: &Path) -> Vec<String> {
    let list = dot_env(file).remove("COMPOSE_FILE").unwrap_or_default();
    list.split([':', ';', ',', '"', '\'', ' ']).filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

/// The variables that Compose reads from `.env` beside its file. Those of its shell take precedence.
pub(super) fn dot_env(file: &Path) -> BTreeMap<String, String> {
    let text = read_text(&file.with_file_name(".env")).unwrap_or_default();
    let variable = |(_, line): (usize, &str)| {
        let (name, value) = line.strip_prefix("export ").unwrap_or(line).split_once(['=', ':'])?;
        Some((name.trim().to_owned(), unquoted(value.trim()).unwrap_or_else(|| value.to_owned())))
    };
    files::lines(&text).filter_map(variable).collect()
}
