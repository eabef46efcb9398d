//! Parses the command line with clap, and keeps passwords out of its errors.

use std::any::TypeId;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, CommandFactory, Error, FromArgMatches, ValueHint};

use super::arguments::{Command, CommandLine, MemberOptions};
use crate::server::config::options::{check_path, shown};

/// Parses the arguments, of which the first is the program's name.
///
/// # Errors
///
/// A mistake, or the text of `--help` or `--version`.
pub(crate) fn parse(arguments: &[String]) -> Result<CommandLine, Error> {
    let definition = definition();
    check_values(&definition, arguments)?;
    let matches = definition.try_get_matches_from(arguments).map_err(|error| redacted(error, arguments))?;
    let mut line = CommandLine::from_arg_matches(&matches)?;
    let (Some(command), Some((name, inner))) = (&mut line.command, matches.subcommand()) else {
        return Ok(line);
    };
    let conflict = |text| Error::raw(ErrorKind::ArgumentConflict, text + "\n");
    let client = match command {
        Command::Status { client, .. } | Command::Import { client, .. } => Some(client),
        Command::Member { options, .. } => {
            let (_, later) = inner.subcommand().expect("`member` requires a command");
            options.add(MemberOptions::from_arg_matches(later)?).map_err(conflict)?;
            Some(&mut options.client)
        }
        Command::Cluster(_) => None,
    };
    // The Docker image puts `--config FILE` before its user's arguments. Any other option there would have no effect.
    if let Some(client) = client {
        client.config.append(&mut line.config);
    }
    if !line.config.is_empty()
        || !line.given.is_empty()
        || line.write_manuals.is_some()
        || matches.contains_id("Backups")
    {
        return Err(conflict(format!("the options of `{name}` must come after that word")));
    }
    Ok(line)
}

/// The whole program, with its subcommands.
pub(super) fn definition() -> clap::Command {
    fn with_values(command: clap::Command) -> clap::Command {
        command.mut_args(|it| with_hyphens(with_hint(it))).mut_subcommands(with_values)
    }
    with_values(CommandLine::command())
}

/// Tells the shell completions which values are paths.
fn with_hint(argument: Arg) -> Arg {
    let hint = match argument.get_value_names().and_then(<[_]>::first).map(clap::builder::Str::as_str) {
        _ if !argument.get_action().takes_values() => return argument,
        Some("FILE" | "URL|FILE") => ValueHint::FilePath,
        Some("DIR") => ValueHint::DirPath,
        _ => ValueHint::Other,
    };
    argument.value_hint(hint)
}

/// Lets the text of an option, such as a pattern or a path, begin with a hyphen; see [`check_values`] for the exception.
/// Refuses a URL in place of a path.
fn with_hyphens(argument: Arg) -> Arg {
    if argument.is_positional()
        || !argument.get_action().takes_values()
        || argument.get_value_parser().type_id() != TypeId::of::<String>()
    {
        return argument;
    }
    let is_path = matches!(argument.get_value_hint(), ValueHint::FilePath | ValueHint::DirPath);
    argument.allow_hyphen_values(true).value_parser(move |text: &str| match is_path {
        true => check_path(text).map(|()| text.to_owned()),
        false => Ok(text.to_owned()),
    })
}

/// Refuses one of the program's options in place of a value. A shell drops an empty variable, so `--data $EMPTY
/// --hold-version` would otherwise lose that option, and use a directory of its name. `--data=--hold-version` is no such
/// mistake, but clap does not tell a value's parser which form was used.
fn check_values(definition: &clap::Command, arguments: &[String]) -> Result<(), Error> {
    fn options(command: &clap::Command) -> Vec<&Arg> {
        command.get_arguments().chain(command.get_subcommands().flat_map(options)).collect()
    }
    let options = options(definition);
    let named = |word: &str| {
        let long = if word == "-h" { "help" } else { word.strip_prefix("--")? };
        options.iter().find(|option| option.get_long() == Some(long))
    };
    for (word, next) in arguments.iter().zip(arguments.iter().skip(1)) {
        // What follows `=` may be a password, so the message omits it.
        let next = next.split_once('=').map_or(next.as_str(), |(name, _)| name);
        if named(word).is_some_and(|option| option.is_allow_hyphen_values_set()) && named(next).is_some() {
            let text = format!(
                "{word}: the option's value is missing before {next}. Check for an empty variable. If the value does \
                 begin so, write {word}=VALUE\n"
            );
            return Err(Error::raw(ErrorKind::InvalidValue, text));
        }
    }
    Ok(())
}

/// Removes passwords and control characters from the arguments that an error quotes.
fn redacted(mut error: Error, arguments: &[String]) -> Error {
    // The usage has up to ten lines, and these tips quote the argument again.
    error.remove(ContextKind::Usage);
    error.remove(ContextKind::Suggested);
    for kind in [ContextKind::InvalidArg, ContextKind::InvalidValue, ContextKind::InvalidSubcommand] {
        let Some(ContextValue::String(text)) = error.get(kind).filter(|it| !it.to_string().is_empty()).cloned() else {
            continue;
        };
        // In other errors, this is our own description of an option.
        if kind == ContextKind::InvalidArg && error.kind() != ErrorKind::UnknownArgument {
            continue;
        }
        // A second operand of `import` may be the rest of a password that has a space.
        let is_operand = error.kind() == ErrorKind::UnknownArgument && !text.starts_with('-');
        let is_secret = is_operand && arguments.iter().any(|it| it == "import");
        error.insert(kind, ContextValue::String(if is_secret { "(redacted)".to_owned() } else { shown(&text) }));
        // These are subcommands in other programs.
        let tip = match (kind, text.as_str()) {
            (ContextKind::InvalidSubcommand, "backup" | "dump") => {
                "make a backup with `leasekv-server --dump --at HOST:PORT > FILE`"
            }
            (ContextKind::InvalidSubcommand, "restore") => {
                "restore a backup with `leasekv-server import FILE --at HOST:PORT`"
            }
            _ => continue,
        };
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_definition_is_consistent() {
        definition().debug_assert();
    }

    #[test]
    fn lists_and_patterns_add_up_and_other_repeats_and_missing_values_are_refused() {
        for (line, expected) in [
            ("--config c import s --exclude a,b --exclude -c", r#"config: ["c"] & excluded: ["a,b", "-c"]"#),
            ("--config=c status --json", r#"Status & config: ["c"] & json: true"#),
            ("member --skip-entry 1 recover --skip-entry 2", "[[Position { index: Index(1) & Index(2), request: 0 }]]"),
            ("member --at b:1 replace 1 a:1 --at c:1,d:1", r#"at: [["b:1"], ["c:1", "d:1"]]"#),
            ("import s --match a* --match b,c", r#"patterns: ["a*", "b,c"]"#),
            ("--join a:1 --join b:1", "a:1,b:1"),
            ("import s --database 1 --database 2", "'--database <N>' cannot be used multiple times"),
            ("--dump --until 5 --until 6", "'--until <TIME|INDEX>' cannot be used multiple times"),
            ("--data d --data e", "'--data <DIR>' cannot be used multiple times"),
            ("member --timeout 1 list --timeout 2", "--timeout is given twice"),
            ("member --user a list --user b", "--user is given twice"),
            ("member --data d recover --data e", "--data is given twice"),
            ("--data --hold-version", "--data: the option's value is missing before --hold-version"),
            ("--data --max-memory=1gb", "--data: the option's value is missing before --max-memory."),
            ("--data d --password-file --insecure", "--password-file: the option's value is missing"),
            ("import s --exclude --existing", "--exclude: the option's value is missing"),
            ("status --user --json", "--user: the option's value is missing"),
            ("member recover --data --force", "--data: the option's value is missing"),
            ("import s --match=--json --match --other", r#"patterns: ["--json", "--other"]"#),
        ] {
            let arguments = Vec::from_iter(["program"].into_iter().chain(line.split(' ')).map(str::to_owned));
            let result = parse(&arguments).map_or_else(|error| error.to_string(), |it| format!("{it:?}"));
            assert!(expected.split(" & ").all(|part| result.contains(part)), "{line}: {result}");
        }
    }
}
