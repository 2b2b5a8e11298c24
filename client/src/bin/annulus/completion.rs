//! `annulus completion`: scripts that complete commands in shells.

use clap::{Arg, Command, CommandFactory, ValueHint};
use clap_complete::Shell;

use crate::args::Args;
use crate::exit::Exit;
use crate::output;

/// Prints a shell completion script.
///
/// Examples:
///   source <(annulus completion bash)
///   annulus completion zsh > ~/.zfunc/_annulus     # a folder of $fpath
///   annulus completion fish > ~/.config/fish/completions/annulus.fish
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Completion {
    /// The shell.
    #[arg(value_enum)]
    shell: Shell,
}

/// Wrapper of the generated bash function. That one suggests options where a subcommand or a key is wanted, and falls
/// back to file names everywhere.
const BASH: &str = r#"
_annulus_word() {
    _annulus "$@"
    [[ "$2" == -* ]] && return
    local word words=()
    for word in "${COMPREPLY[@]}"; do
        [[ "$word" == -* ]] || words+=("$word")
    done
    COMPREPLY=("${words[@]}")
}
complete -F _annulus_word annulus
"#;

/// Turns off completion with file names in fish; otherwise keys would be completed with them.
const FISH: &str = "complete -c annulus -f\n";

pub(crate) fn run(command: &Completion) -> anyhow::Result<Exit> {
    let mut script = Vec::new();
    let mut args = without_files(Args::command());
    clap_complete::generate(command.shell, &mut args, "annulus", &mut script);
    let more = match command.shell {
        Shell::Bash => BASH,
        Shell::Fish => FISH,
        _ => "",
    };
    script.extend_from_slice(more.as_bytes());
    output::write(&script)?;
    Ok(Exit::Done)
}

/// Turns off completion with file names for all arguments that do not ask for it.
fn without_files(command: Command) -> Command {
    let hinted = |arg: Arg| {
        let says_nothing = arg.get_value_hint() == ValueHint::Unknown;
        if says_nothing && arg.get_action().takes_values() {
            arg.value_hint(ValueHint::Other)
        } else {
            arg
        }
    };
    command.mut_args(hinted).mut_subcommands(without_files)
}
