//! Finds the files that Compose may read beside or instead of the one that the command names.

use std::path::{Path, PathBuf};

use super::super::lines::read_text;
use super::super::report::{Location, Remark};

const STEMS: [&str; 2] = ["compose", "docker-compose"];

/// Compose chooses its files by itself, unless its command names them. So only the operator knows which apply.
pub(super) fn unread(file: &Path, named: &[(&Path, String)]) -> Option<Remark> {
    let stem = STEMS.iter().position(|stem| file.file_stem().is_some_and(|own| own == *stem))?;
    let overrides = STEMS.iter().map(|stem| format!("{stem}.override"));
    let stems = overrides.chain(STEMS[..=stem].iter().map(|stem| (*stem).to_owned()));
    let names = stems.flat_map(|stem| ["yml", "yaml"].map(|ending| format!("{stem}.{ending}")));
    let is_unread = |path: &PathBuf| path.exists() && !named.iter().any(|(it, _)| it.file_name() == path.file_name());
    let unread = names.chain(selected_names(file)).map(|name| file.with_file_name(name)).find(is_unread)?;
    let why = "Compose may read this file, which may contain restrictions. Give the output of `docker compose config` in \
               --env instead, with the options that start EMQX";
    Some(Remark::at(&Location { file: unread.display().to_string(), line: 1 }, why))
}

/// The files in `COMPOSE_FILE` of the project's `.env`.
fn selected_names(file: &Path) -> Vec<String> {
    let variables = read_text(&file.with_file_name(".env")).unwrap_or_default();
    let lists = files::lines(&variables).filter_map(|(_, line)| line.split_once("COMPOSE_FILE"));
    let names = lists.flat_map(|(_, list)| list.split([':', ';', ',', '=', '"', '\'', ' ']));
    names.filter(|name| !name.is_empty()).map(str::to_owned).collect()
}
