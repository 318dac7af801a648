//! Generates man pages for both programs, and completions for bash, zsh and fish, from the definitions of their command
//! lines: `cargo run -p manual -- FOLDER`. `config/package/build` runs it. With `--reference`, generates the reference
//! pages of `docs` instead.

mod endpoints;
mod reference;

use std::fs::create_dir_all;
use std::path::{Path, PathBuf};

use clap::{CommandFactory, Parser};
use clap_complete::{Shell, generate_to};

/// Writes man pages and completions.
#[derive(Parser)]
struct Arguments {
    /// Writes brokerctl.md, metrics.md and reference/endpoints.md instead
    #[arg(long)]
    reference: bool,
    /// Where to; it is made
    folder: PathBuf,
}

fn main() -> std::io::Result<()> {
    let Arguments { reference, folder } = Arguments::parse();
    create_dir_all(&folder)?;
    if reference {
        create_dir_all(folder.join("reference"))?;
        return reference_pages()?.into_iter().try_for_each(|(name, page)| std::fs::write(folder.join(name), page));
    }
    write_man_pages(&folder)
}

fn reference_pages() -> serde_json::Result<[(&'static str, String); 3]> {
    Ok([
        ("brokerctl.md", reference::commands_page(brokerctl::command_line())),
        ("metrics.md", reference::metrics_page()),
        ("reference/endpoints.md", endpoints::page()?),
    ])
}

fn write_man_pages(folder: &Path) -> std::io::Result<()> {
    for (name, command) in [("brokerd", brokerd_node::cli::Cli::command()), ("brokerctl", brokerctl::command_line())] {
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
            generate_to(shell, &mut command.clone(), name, folder)?;
        }
        clap_mangen::generate_to(command, folder)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn reference_pages_are_up_to_date() {
        let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs");
        for (name, page) in reference_pages().unwrap() {
            let written = std::fs::read_to_string(docs.join(name)).unwrap_or_default();
            assert!(written == page, "docs/{name} is old: cargo run -p manual -- --reference docs");
        }
    }
}
