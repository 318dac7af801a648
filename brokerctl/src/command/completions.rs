use clap_complete::Shell;

use crate::failure::Failure;
use crate::session::CommandContext;

/// Print the completion script for a shell
///
/// The Debian package installs the scripts.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  brokerctl completions bash \\
    >~/.local/share/bash-completion/completions/brokerctl
  brokerctl completions fish >~/.config/fish/completions/brokerctl.fish
  brokerctl completions zsh >~/.zfunc/_brokerctl

For zsh, add the folder to $fpath before you call compinit.")]
pub(crate) struct Completions {
    /// Shell to generate completions for
    shell: Shell,
}

impl Completions {
    /// `line` is the whole command line.
    pub(crate) fn run(self, session: &mut CommandContext<'_>, mut line: clap::Command) -> Result<(), Failure> {
        let mut script = Vec::new(); // the generator would panic on a closed pipe
        clap_complete::generate(self.shell, &mut line, "brokerctl", &mut script);
        Ok(session.out.write_all(&script)?)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use crate::Streams;

    #[tokio::test]
    async fn script_lists_commands_for_each_shell() {
        for shell in ["bash", "zsh", "fish"] {
            let (mut out, mut err) = (Vec::new(), Vec::new());
            let mut streams = Streams { out: &mut out, err: &mut err, is_terminal: false };
            let line = ["brokerctl", "completions", shell].map(Into::into);
            assert_eq!(crate::run(line, &mut streams).await, 0, "{}", String::from_utf8_lossy(&err));
            assert!(String::from_utf8(out).unwrap().contains("rebalance"), "{shell}");
        }
    }
}
