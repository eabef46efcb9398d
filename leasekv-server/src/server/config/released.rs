//! Public functions for parsing command lines, which are kept because earlier releases offered them. The server itself
//! uses [`command_line`].

use std::collections::BTreeMap;

use clap::Command;

use super::command_line::{self, Arguments, PROGRAM};
use super::options::{GivenOptions, OptionSpec, SERVER_OPTIONS};

impl GivenOptions {
    /// Parses a command line, and stores the server's options in `self`. The options listed in `others` are accepted
    /// too, but are returned instead of stored.
    ///
    /// # Errors
    ///
    /// If an option is unknown, is given twice, or lacks its value.
    #[doc(hidden)]
    #[deprecated = "use `command_line`"]
    pub fn parse_arguments(
        &mut self,
        arguments: impl Iterator<Item = String>,
        others: &'static [OptionSpec],
    ) -> Result<BTreeMap<&'static str, String>, String> {
        let command = Command::new(PROGRAM).disable_help_flag(true).args(command_line::arguments(others));
        let matches = command_line::matches(command, &arguments.collect::<Vec<_>>())?;
        let parsed = Arguments { given: std::mem::take(self), ..Arguments::default() }.with(&matches, others)?;
        *self = parsed.given;
        Ok(parsed.own)
    }
}

/// Splits a command line into positional arguments and options. An option's value stays with the option. `others` lists
/// any options to recognize besides the server's own. Unknown options are passed on, which clap cannot do.
#[deprecated = "use `command_line`"]
pub fn split_operands<'a>(arguments: &'a [String], others: &[OptionSpec]) -> (Vec<&'a str>, Vec<String>) {
    let (mut operands, mut options) = (Vec::new(), Vec::new());
    let mut arguments = arguments.iter();
    while let Some(argument) = arguments.next() {
        let Some(name) = argument.strip_prefix("--") else {
            operands.push(argument.as_str());
            continue;
        };
        options.push(argument.clone());
        if SERVER_OPTIONS.iter().chain(others).any(|option| option.name == name && !option.value.is_empty()) {
            options.extend(arguments.next().cloned());
        }
    }
    (operands, options)
}

/// Formats a list of options for `--help`.
#[deprecated = "use `command_line`"]
pub fn help(options: &[OptionSpec]) -> String {
    let command = Command::new(PROGRAM).disable_help_flag(true).help_template("{options}");
    command.args(options.iter().map(command_line::argument)).render_help().to_string()
}
