//! Reads the lines of `mosquitto.conf` and of the files that it includes, in mosquitto's order.

use std::cmp::Ordering;
use std::path::{Path, PathBuf};

use files::Others;

use super::paths::Paths;
use super::report::Location;
use crate::error::Error;

/// brokerd reads no larger password file.
const MAX_FILE_SIZE: u64 = 256 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Line {
    pub(super) place: Location,
    /// Number of the file. Each file has its own current listener.
    pub(super) source: usize,
    pub(super) name: String,
    pub(super) value: String,
    /// Why an included file cannot be read.
    pub(super) unreadable: Option<String>,
}

impl Line {
    /// The first word of the value. A comment may follow it.
    pub(super) fn word(&self) -> &str {
        first_word(&self.value)
    }
}

/// A file that a setting names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FileRef {
    pub(super) path: PathBuf,
    pub(super) place: Location,
}

impl FileRef {
    pub(super) fn new(line: &Line, paths: &Paths) -> Self {
        let path = paths.find(&line.value);
        Self { path: std::path::absolute(&path).unwrap_or(path), place: line.place.clone() }
    }
}

pub(super) fn first_word(value: &str) -> &str {
    value.split_whitespace().next().filter(|word| !word.starts_with('#')).unwrap_or_default()
}

pub(super) fn read_text(path: &Path) -> Result<String, String> {
    files::read_text(path, MAX_FILE_SIZE, Others::ReadAndWrite)
}

pub(super) fn read(main: &Path, paths: &Paths) -> Result<Vec<Line>, Error> {
    let text = read_text(main).map_err(|why| Error::Usage(format!("`{}` {why}", main.display())))?;
    let (mut all, mut source) = (Vec::new(), 0);
    for line in parse_lines(&text, main, 0) {
        if line.name != "include_dir" {
            all.push(line);
            continue;
        }
        let dir = paths.find(&line.value);
        let failed =
            |path: &Path, why: String| Line { unreadable: Some(format!("`{}` {why}", path.display())), ..line.clone() };
        let files = match included_files(&dir) {
            Ok(files) => files,
            Err(error) => {
                all.push(failed(&dir, format!("cannot be read: {error}")));
                continue;
            }
        };
        for file in files {
            source += 1;
            match read_text(&file) {
                Ok(text) => all.extend(parse_lines(&text, &file, source)),
                Err(why) => all.push(failed(&file, why)),
            }
        }
    }
    Ok(all)
}

fn parse_lines(text: &str, path: &Path, source: usize) -> Vec<Line> {
    let line = |(line, text): (usize, &str)| {
        let (name, value) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
        let place = Location { file: path.display().to_string(), line };
        Line { place, source, name: name.to_owned(), value: value.trim().to_owned(), unreadable: None }
    };
    files::lines(text).map(line).collect()
}

fn included_files(dir: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let name = entry?.file_name();
        let text = name.to_string_lossy().into_owned();
        if text.len() > ".conf".len() && text.ends_with(".conf") {
            found.push((text, dir.join(name)));
        }
    }
    found.sort_by(|(one, _), (other, _)| compare_names(one, other));
    Ok(found.into_iter().map(|(_, path)| path).collect())
}

/// Alphabetical order, with the capital of each letter before the small one.
fn compare_names(one: &str, other: &str) -> Ordering {
    let pairs = one.bytes().zip(other.bytes());
    let by_letter = |(a, b): (u8, u8)| a.to_ascii_uppercase().cmp(&b.to_ascii_uppercase()).then(a.cmp(&b));
    pairs.map(by_letter).find(|order| order.is_ne()).unwrap_or_else(|| one.len().cmp(&other.len()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::super::paths::Mappings;
    use super::*;

    fn names(lines: &[Line]) -> Vec<(&str, &str)> {
        lines.iter().map(|line| (&*line.name, &*line.value)).collect()
    }

    #[test]
    fn bom_crlf_and_comments_are_ignored() {
        let text = files::decode("\u{feff}# a\r\n\r\n  listener 1883  0.0.0.0 \r\nuser").unwrap();
        let lines = parse_lines(&text, Path::new("m.conf"), 0);
        assert_eq!(names(&lines), [("listener", "1883  0.0.0.0"), ("user", "")]);
        assert_eq!(lines[1].place, Location { file: "m.conf".into(), line: 4 });
        assert_eq!((first_word("1883 # x"), first_word("# x")), ("1883", ""));
    }

    #[test]
    fn included_files_come_in_mosquittos_order() {
        let dir = tempfile::tempdir().unwrap();
        let sub = dir.path().join("conf[1].d");
        std::fs::create_dir(&sub).unwrap();
        for name in ["b", "A", "01", "a", "B", "00"] {
            std::fs::write(sub.join(format!("{name}.conf")), format!("user {name}")).unwrap();
        }
        std::fs::write(sub.join("c.conf.bak"), "user c").unwrap();
        std::fs::create_dir(sub.join("z.conf")).unwrap();
        let main = dir.path().join("m.conf");
        std::fs::write(&main, "include_dir conf[1].d\ninclude_dir gone\nuser last").unwrap();
        let lines = read(&main, &Paths::new(&main, Mappings::default(), "/mosquitto/config")).unwrap();
        let values: Vec<&str> = lines.iter().map(|line| &*line.value).collect();
        assert_eq!(values, ["00", "01", "A", "a", "B", "b", "conf[1].d", "gone", "last"]);
        assert!(lines[6].unreadable.as_ref().unwrap().ends_with("is not a regular file"));
        assert_eq!((lines[7].unreadable.is_some(), lines[7].place.line), (true, 2));
    }
}
