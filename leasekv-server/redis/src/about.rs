//! The replies to COMMAND and its subcommands, which describe all commands, and to each command's HELP.

use super::errors::Error;
use super::glob::matches;
use super::op::Op;
use super::reply::Reply;
use super::specs::{Group, SPECS};
use super::table::{Spec, find, look_up};

/// Answers COMMAND or a subcommand such as COMMAND INFO, or any command's HELP. `spec` says which one was requested.
pub fn answer_command(spec: &Spec, args: &[&[u8]], reply: &mut Reply) {
    let names = args.get(2..).unwrap_or_default();
    match spec.op {
        Op::CommandCount => reply.count(commands().count()),
        Op::CommandInfo if !names.is_empty() => {
            reply.array(names.len());
            for name in names {
                match find(name) {
                    Some(spec) => info(spec, reply),
                    None => reply.null(),
                }
            }
        }
        Op::Help => help(spec, reply),
        Op::CommandDocs => docs(names, reply),
        Op::CommandList => list(names, reply),
        Op::CommandGetkeys => match keys(names) {
            Ok(keys) => {
                reply.array(keys.len());
                keys.into_iter().for_each(|key| reply.bulk(key));
            }
            Err(error) => reply.error(&error),
        },
        _ => {
            reply.array(commands().count());
            commands().for_each(|spec| info(spec, reply));
        }
    }
}

/// Lists the subcommands that have the same command as `spec`, each with its syntax and its summary.
fn help(spec: &Spec, reply: &mut Reply) {
    let name = spec.name.trim_end_matches("|help");
    let mut all: Vec<&Spec> = find(name.as_bytes()).into_iter().flat_map(Spec::subcommands).collect();
    all.sort_by_key(|it| (it.op == Op::Help, it.name));
    reply.array(1 + 2 * all.len());
    reply.simple(&format!("{} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:", name.to_uppercase()));
    for it in all {
        reply.simple(format!("{} {}", it.name[name.len() + 1..].to_uppercase(), it.syntax).trim_end());
        reply.simple(&format!("    {}.", it.summary));
    }
}

fn commands() -> impl Iterator<Item = &'static Spec> {
    SPECS.iter().filter(|spec| !spec.is_subcommand())
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(' ').filter(|word| !word.is_empty())
}

fn info(spec: &Spec, reply: &mut Reply) {
    let (first, last, step) = spec.keys;
    reply.array(10);
    reply.bulk(spec.name.as_bytes());
    reply.integer(spec.arity.into());
    reply.set(words(spec.flags).count());
    words(spec.flags).for_each(|flag| reply.simple(flag));
    for position in [first, last, step] {
        reply.integer(position.into());
    }
    reply.set(words(spec.categories).count());
    words(spec.categories).for_each(|category| reply.simple(&format!("@{category}")));
    reply.set(words(spec.tips).count());
    words(spec.tips).for_each(|tip| reply.bulk(tip.as_bytes()));
    match first {
        _ if spec.has_movable_keys() => movable_key_specs(spec, reply),
        0 => reply.set(0),
        _ => key_specs(spec, reply),
    }
    reply.set(spec.subcommands().count());
    spec.subcommands().for_each(|sub| info(sub, reply));
}

/// Writes a command's key specifications, which tell clients which arguments are keys. Keys with different flags, such
/// as a source and a destination, get separate specifications.
fn key_specs(spec: &Spec, reply: &mut Reply) {
    let (first, last, step) = spec.keys;
    let uses: Vec<&str> = spec.key_flags.split('|').collect();
    let range = match last < 0 {
        true => last,
        false if uses.len() > 1 => 0,
        false => last - first,
    };
    reply.set(uses.len());
    for (number, flags) in uses.iter().enumerate() {
        let range = if number + 1 == uses.len() { range } else { 0 };
        key_spec(flags, (first + number as i8, range, step), reply);
    }
}

fn key_spec(flags: &str, (first, range, step): (i8, i8, i8), reply: &mut Reply) {
    let numbers = [("lastkey", range), ("keystep", step), ("limit", 0)];
    write_key_spec(flags, ("index", first), ("range", &numbers), reply);
}

/// Writes the key specifications for a command whose arguments say where its keys are, such as
/// `ZUNIONSTORE destination numkeys key...` or XREAD.
fn movable_key_specs(spec: &Spec, reply: &mut Reply) {
    let mut flags = spec.key_flags;
    reply.set(flags.split('|').count());
    if let Some((destination, others)) = flags.split_once('|') {
        key_spec(destination, (1, 0, 1), reply);
        flags = others;
    }
    match spec.properties.numkeys_position {
        Some(at) => write_key_spec(
            flags,
            ("index", at as i8),
            ("keynum", &[("keynumidx", 0), ("firstkey", 1), ("keystep", spec.movable_key_step().cast_signed())]),
            reply,
        ),
        // XREAD and XREADGROUP end with `STREAMS key1 key2 id1 id2`, so clients must search for the word STREAMS.
        // The search starts at the earliest position that it can have: the shortest request ends with `STREAMS key id`,
        // hence the 3. A `limit` of 2 tells clients that only the first half of the arguments after STREAMS are keys.
        None => write_key_spec(
            flags,
            ("keyword", spec.arity.abs() - 3),
            ("range", &[("lastkey", -1), ("keystep", 1), ("limit", 2)]),
            reply,
        ),
    }
}

/// Writes the fields `flags`, `begin_search` and `find_keys` of a key specification.
fn write_key_spec(flags: &str, (how, first): (&str, i8), find: (&str, &[(&str, i8)]), reply: &mut Reply) {
    reply.map(3);
    reply.bulk(b"flags");
    reply.set(words(flags).count());
    words(flags).for_each(|flag| reply.simple(flag));
    let begin = (how, &[(if how == "keyword" { "startfrom" } else { how }, first)][..]);
    for (name, (kind, numbers)) in [("begin_search", begin), ("find_keys", find)] {
        reply.bulk(name.as_bytes());
        reply.map(2);
        reply.bulk(b"type");
        reply.bulk(kind.as_bytes());
        reply.bulk(b"spec");
        reply.map(numbers.len() + usize::from(kind == "keyword"));
        if kind == "keyword" {
            reply.bulk(b"keyword");
            reply.bulk(b"STREAMS");
        }
        for (name, number) in numbers {
            reply.bulk(name.as_bytes());
            reply.integer((*number).into());
        }
    }
}

fn docs(names: &[&[u8]], reply: &mut Reply) {
    let specs: Vec<&Spec> = match names.is_empty() {
        true => commands().collect(),
        false => names.iter().filter_map(|name| find(name)).collect(),
    };
    reply.map(specs.len());
    specs.into_iter().for_each(|spec| doc(spec, reply));
}

fn doc(spec: &Spec, reply: &mut Reply) {
    let arguments = arguments(spec.syntax);
    let subcommands = spec.subcommands().count();
    reply.bulk(spec.name.as_bytes());
    reply.map(3 + usize::from(!arguments.is_empty()) + usize::from(subcommands > 0));
    for (name, text) in [("summary", spec.summary), ("since", spec.since), ("group", spec.group)] {
        reply.bulk(name.as_bytes());
        reply.bulk(text.as_bytes());
    }
    if !arguments.is_empty() {
        reply.bulk(b"arguments");
        reply.array(arguments.len());
        for argument in arguments {
            let optional = argument.strip_prefix('[').and_then(|inner| inner.strip_suffix(']'));
            reply.map(2 + usize::from(optional.is_some()));
            reply.bulk(b"name");
            reply.bulk(optional.unwrap_or(argument).as_bytes());
            reply.bulk(b"type");
            reply.bulk(b"string");
            if optional.is_some() {
                reply.bulk(b"flags");
                reply.set(1);
                reply.simple("optional");
            }
        }
    }
    if subcommands > 0 {
        reply.bulk(b"subcommands");
        reply.map(subcommands);
        spec.subcommands().for_each(|sub| doc(sub, reply));
    }
}

/// Splits a command's syntax into its arguments, at spaces that are not inside brackets.
fn arguments(syntax: &str) -> Vec<&str> {
    let mut depth = 0;
    let is_separator = |c: char| {
        depth += i32::from(c == '[') - i32::from(c == ']');
        c == ' ' && depth == 0
    };
    let arguments = syntax.split(is_separator);
    arguments.filter(|argument| !argument.is_empty()).collect()
}

fn list(filter: &[&[u8]], reply: &mut Reply) {
    let is_wanted: Box<dyn Fn(&&Spec) -> bool> = match *filter {
        [] => Box::new(|_| true),
        [filter, by, pattern] if filter.eq_ignore_ascii_case(b"filterby") && by.eq_ignore_ascii_case(b"pattern") => {
            Box::new(|spec| matches(&pattern.to_ascii_lowercase(), spec.name.as_bytes()))
        }
        [filter, by, name] if filter.eq_ignore_ascii_case(b"filterby") && by.eq_ignore_ascii_case(b"aclcat") => {
            Box::new(|spec| words(spec.categories).any(|it| name.eq_ignore_ascii_case(it.as_bytes())))
        }
        [filter, by, _] if filter.eq_ignore_ascii_case(b"filterby") && by.eq_ignore_ascii_case(b"module") => {
            Box::new(|_| false)
        }
        _ => return reply.error(&Error::SYNTAX),
    };
    reply.array(SPECS.iter().filter(&is_wanted).count());
    for spec in SPECS.iter().filter(&is_wanted) {
        reply.bulk(spec.name.as_bytes());
    }
}

fn keys<'a>(args: &'a [&'a [u8]]) -> Result<Vec<&'a [u8]>, Error> {
    let error = |text| Error::constant(text);
    let spec = look_up(args).ok().or(find(args[0])).ok_or(error("ERR Invalid command specified"))?;
    if spec.keys.0 == 0 && !spec.has_movable_keys() || spec.properties.has_channels_as_keys {
        return Err(error("ERR The command has no key arguments"));
    }
    look_up(args).map_err(|_| error("ERR Invalid number of arguments specified for command"))?;
    let keys = Vec::from_iter(spec.keys(args));
    // Only a script may have no keys.
    match keys.is_empty() && spec.has_movable_keys() && spec.properties.group != Group::Scripting {
        true => Err(error("ERR Invalid arguments specified for command")),
        false => Ok(keys),
    }
}
