//! Refuses options that the parser accepts although they belong to another command.

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, CommandFactory};

use crate::args::Args;

/// Commands that find a local ring by its directory, and ask no cluster.
const OF_LOCAL_RING: [&str; 3] = ["dev", "drain", "move"];

/// Options that say which cluster is asked, and how.
const OF_CLUSTER: [&str; 4] = ["endpoint", "ca", "from-secret", "timeout"];

/// Commands that print no answer, so that there is nothing to format.
const WITHOUT_ANSWER: [&str; 5] = ["lock", "completion", "dev", "drain", "move"];

/// Passes the arguments on, unless one of them would have no effect.
pub(crate) fn refuse(matches: ArgMatches) -> Result<ArgMatches, clap::Error> {
    match why_unused(&matches) {
        Some(why) => Err(clap::Error::raw(ErrorKind::ArgumentConflict, why + "\n")),
        None => Ok(matches),
    }
}

fn why_unused(matches: &ArgMatches) -> Option<String> {
    let (name, of_command) = matches.subcommand()?;
    let has_format = matches.value_source("output") == Some(ValueSource::CommandLine);
    if has_format && WITHOUT_ANSWER.contains(&name) {
        return Some(format!(
            "--output: `annulus {name}` prints no answer that could be formatted; leave the option out"
        ));
    }
    let (is_local, inner) = (OF_LOCAL_RING.contains(&name), of_command.subcommand_name());
    if !is_local && inner.is_none() {
        return None;
    }
    let program = Args::command();
    if is_local {
        let mut options = program.get_arguments().filter_map(|it| given(it, matches));
        if let Some(option) = options.find(|option| OF_CLUSTER.contains(option)) {
            return Some(format!(
                "--{option}: `annulus {name}` is for a local ring, which --data-dir names; see `annulus {name} --help`"
            ));
        }
    }
    let inner = inner?;
    let options = program.find_subcommand(name)?.get_arguments();
    let mut own = options.filter(|it| !it.is_global_set());
    let option = own.find_map(|it| given(it, of_command))?;
    Some(format!(
        "--{option} is an option of `annulus {name}` alone, not of `annulus {name} {inner}`"
    ))
}

/// Returns an option's name if the command line has it.
fn given<'a>(option: &'a Arg, matches: &ArgMatches) -> Option<&'a str> {
    let source = matches.value_source(option.get_id().as_str());
    option
        .get_long()
        .filter(|_| source == Some(ValueSource::CommandLine))
}
