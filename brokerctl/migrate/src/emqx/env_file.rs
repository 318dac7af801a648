//! A file of `--env`, which is read once: a Compose file, other YAML such as the values of Helm, or `NAME=VALUE` lines.

use std::path::{Path, PathBuf};

use files::Others;

use super::compose::ComposeFile;
use super::releases::Releases;
use super::variables::Variables;
use super::yaml::{Invalid, Yaml};
use super::{assignments, hocon, images, manifest};
use crate::error::Error;

pub(super) struct EnvFile {
    pub(super) path: PathBuf,
    pub(super) format: Format,
    pub(super) variables: Variables,
    /// What the tags of its images say.
    pub(super) releases: Vec<Releases>,
}

pub(super) enum Format {
    Compose(ComposeFile),
    /// The documents of any other YAML file.
    Manifest(Vec<Yaml>),
    /// YAML that cannot be read. It may be a Compose file that publishes no port.
    Invalid,
    /// The output of `env`, which has all variables of the container.
    Printed,
    /// A script, a unit of systemd, or a list of variables.
    Assignments {
        has_host_name: bool,
    },
}

impl EnvFile {
    pub(super) fn read(path: &Path) -> Result<Self, Error> {
        Self::parse(&read_settings(path)?, path)
    }

    pub(super) fn parse(text: &str, path: &Path) -> Result<Self, Error> {
        let file = |format, variables, releases| Self { path: path.to_owned(), format, variables, releases };
        if !is_yaml(text) {
            let has_host_name = files::lines(text).any(|(_, line)| line.starts_with("HOSTNAME="));
            let is_printed = assignments::is_output_of_env(text);
            let format = if is_printed { Format::Printed } else { Format::Assignments { has_host_name } };
            return Ok(file(format, assignments::read(text, path)?, Vec::new()));
        }
        let mut variables = Variables::new(path);
        let parsed = Yaml::parse(text).and_then(|documents| Ok((ComposeFile::new(&documents, path)?, documents)));
        Ok(match parsed {
            Ok((Some(compose), _)) => {
                compose.add_variables(&mut variables);
                let releases = compose.releases();
                file(Format::Compose(compose), variables, releases)
            }
            Ok((None, documents)) => {
                manifest::add_variables(&documents, &mut variables);
                let releases = documents.iter().flat_map(images::releases_in).collect();
                file(Format::Manifest(documents), variables, releases)
            }
            Err(Invalid { line, why }) => {
                let why = format!("this file is not valid, so its variables and ports are not known: {why}");
                variables.add_gap(line, &why, "Correct it");
                file(Format::Invalid, variables, Vec::new())
            }
        })
    }

    /// Whether EMQX has its own loopback address. `docker exec` always sets `HOSTNAME`.
    pub(super) fn shows_container(&self) -> bool {
        match &self.format {
            Format::Compose(compose) => !compose.uses_host_network(),
            Format::Manifest(documents) => !self.releases.is_empty() || manifest::has_helm_variables(documents),
            Format::Invalid | Format::Printed => true,
            Format::Assignments { has_host_name } => *has_host_name,
        }
    }

    /// Whether the file says nothing about EMQX.
    pub(super) fn is_useless(&self) -> bool {
        let is_silent = self.variables.list.is_empty() && self.variables.gaps.is_empty() && self.releases.is_empty();
        is_silent && !matches!(self.format, Format::Compose(_) | Format::Printed)
    }
}

pub(super) fn read_settings(file: &Path) -> Result<String, Error> {
    let text = files::read_text(file, hocon::MAX_BYTES as u64, Others::ReadAndWrite);
    text.map_err(|why| Error::Usage(format!("`{}` {why}", file.display())))
}

/// The first line decides, so that YAML with a mistake is never taken for a list of assignments.
fn is_yaml(text: &str) -> bool {
    let Some((_, line)) = files::lines(text).next() else { return false };
    let has_key = line.split('=').next().is_some_and(|start| start.split_whitespace().any(|it| it.ends_with(':')));
    let is_unit = line.strip_prefix('[').is_some_and(|rest| rest.starts_with(char::is_alphabetic));
    !text.starts_with("#!")
        && !is_unit
        && (has_key || line.starts_with(['{', '[', '%', '&', '?']) || line.starts_with("---"))
}
