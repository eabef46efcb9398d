//! Checks the reference pages in `docs/` against the server: commands, options and limits.

use std::collections::BTreeMap;
use std::{env, fs};

use leasekv_server::redis::table;
use leasekv_server::server::config::options::{GivenOptions, OptionSpec, SERVER_OPTIONS};
use leasekv_server::server::config::settings::{Purpose, Settings};

use crate::child;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

#[test]
fn the_page_lists_all_commands() {
    let mut groups: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for spec in table::all() {
        let prefix = format!("{}|", spec.name);
        if spec.arity == -1 || !table::all().iter().any(|it| it.name.starts_with(&prefix)) {
            groups.entry(spec.group).or_default().push(spec.name.to_uppercase().replace('|', " "));
        }
    }
    let mut rows = String::new();
    for (group, mut names) in groups {
        names.sort();
        rows += &format!("| {group} | {} |\n", names.join(", "));
    }
    assert_table("docs/server/commands.md", "| group | commands |\n| --- | --- |\n", &rows);
}

/// Compares the rows below a table's header with `rows`. With `UPDATE_GOLDENFILES`, replaces them instead.
fn assert_table(path: &str, header: &str, rows: &str) {
    let page = read(path);
    let (before, rest) = page.split_once(header).expect("the table");
    let (present, after) = rest.split_at(rest.find("\n\n").map_or(rest.len(), |end| end + 1));
    match env::var_os("UPDATE_GOLDENFILES") {
        Some(_) => fs::write(format!("{ROOT}/{path}"), [before, header, rows, after].concat()).expect(path),
        None => assert_eq!(present, rows, "{path}: run this test with UPDATE_GOLDENFILES=1"),
    }
}

/// Reads a file, given by its path in the repository.
fn read(path: &str) -> String {
    fs::read_to_string(format!("{ROOT}/{path}")).expect(path)
}

/// Formats a number as the documentation does, for example "10,000".
fn format_count(number: usize) -> String {
    match number {
        ..1_000 => number.to_string(),
        _ => format!("{},{:03}", format_count(number / 1_000), number % 1_000),
    }
}

/// Formats a size as the documentation does, for example "16 MiB".
fn format_size(bytes: usize) -> String {
    match bytes.trailing_zeros() {
        20.. => format!("{} MiB", bytes >> 20),
        10.. => format!("{} KiB", bytes >> 10),
        _ => format!("{} bytes", format_count(bytes)),
    }
}

/// Splits an option's text in `--help` into its meaning and its default. A number of bytes becomes megabytes.
fn meaning_and_default(option: &OptionSpec) -> (&'static str, String) {
    let Some((meaning, default)) = option.help.strip_suffix(']').and_then(|it| it.split_once(" [default: ")) else {
        return (option.help, if option.value.is_empty() { "no" } else { "none" }.to_owned());
    };
    let number = default.split(',').next().expect("a part");
    match number.parse::<usize>() {
        Ok(bytes) if option.value == "BYTES" && bytes > 0 && bytes.trailing_zeros() >= 20 => {
            (meaning, default.replacen(number, &format!("{}mb", bytes >> 20), 1))
        }
        _ => (meaning, default.to_owned()),
    }
}

#[test]
fn the_page_lists_all_options_with_their_meanings_and_defaults() {
    const PAGE: &str = "docs/server/options.md";
    let page = read(PAGE);
    let mut options = SERVER_OPTIONS.to_vec();
    options.sort_by_key(|option| option.name);
    let mut rows = String::new();
    for option in &options {
        let usage = format!("`{}`", format!("--{} {}", option.name, option.value).trim_end().replace('|', "\\|"));
        // An option keeps the link that the page gives it.
        let link = page.split_once(&format!("| [{usage}](")).and_then(|(_, rest)| rest.split_once(')'));
        let usage = link.map_or(usage.clone(), |(target, _)| format!("[{usage}]({target})"));
        let (meaning, default) = meaning_and_default(option);
        rows += &format!("| {usage} | {meaning} | {default} |\n");
    }
    assert_table(PAGE, "| option | meaning | default |\n| --- | --- | --- |\n", &rows);
}

#[test]
fn the_help_states_the_real_defaults() {
    let mut said = GivenOptions::default();
    said.parse_file("config", b"data = d").expect("a valid file");
    let defaults = Settings::read(said, |_| None, Purpose::Serve).expect("enough options");
    for (name, default) in [
        ("listen", defaults.listen.to_string()),
        ("max-clients", defaults.max_clients.to_string()),
        ("max-request", format!("{}mb", defaults.max_request_bytes >> 20)),
        ("max-buffers", format!("{}mb", defaults.max_buffer_bytes >> 20)),
    ] {
        let (_, stated) = meaning_and_default(SERVER_OPTIONS.iter().find(|it| it.name == name).expect(name));
        assert_eq!(stated.split(',').next(), Some(default.as_str()), "--{name}");
    }
}

#[test]
fn the_page_lists_all_commands_for_members() {
    let mut command = child::command(env!("CARGO_BIN_EXE_leasekv-server"));
    let help = command.args(["member", "--help"]).output().expect("it starts");
    let help = String::from_utf8_lossy(&help.stdout);
    let usages = help.lines().filter_map(|it| it.split_once("leasekv-server member "));
    let offered: Vec<_> = usages.filter_map(|(_, usage)| usage.strip_suffix(" [OPTIONS]")).collect();
    let page = read("docs/server/members.md");
    let listed = page.lines().filter_map(|it| Some(it.strip_prefix("| `")?.split_once("` |")?.0));
    assert!(offered.contains(&"list"), "{help}");
    assert_eq!(listed.collect::<Vec<_>>(), offered);
}

/// Reads a private constant from the source. `module` is a path from the server's `src`, or begins with `redis/`. The value may be a number, a
/// product or a left shift, also as the usual value of a `Budget`.
fn constant(module: &str, name: &str) -> usize {
    let source = read(&format!("leasekv-server/src/{module}.rs").replace("src/redis/", "redis/src/"));
    let (_, rest) = source.split_once(&format!("const {name}: ")).expect(name);
    let value = rest.split(['=', ';']).nth(1).expect(name);
    let value = value.trim_start_matches(" Budget { usual:").split(',').next().expect(name);
    let (factors, shift) = value.split_once("<<").unwrap_or((value, "0"));
    let number = |text: &str| text.trim().replace('_', "").parse::<usize>().expect(value);
    factors.split('*').map(number).product::<usize>() << number(shift)
}

/// The documented limits, as `[page in docs/server, expected phrase, source module, constant]`. In the phrase, `#`
/// stands for the constant's value.
#[rustfmt::skip]
const LIMITS: &[[&str; 4]] = &[
    ["commands", "relatives | #", "redis/keyspace/commands/tables", "MAX_REPEATED"],
    ["commands", "subscribed name | #", "server/session/commands/channels", "MAX_NAME_BYTES"],
    ["commands", "unread messages | #", "server/session/commands/channels", "MAX_UNREAD_BYTES"],
    ["commands", "can have # levels of tables", "redis/script/engine/values", "MAX_DEPTH"],
    ["commands", "JSON and MessagePack #.", "redis/script/msgpack", "MAX_UNPACKED_DEPTH"],
    ["commands", "up to # functions", "redis/script/functions", "MAX_FUNCTIONS"],
    ["commands", "functions and # of texts", "redis/script/functions", "MAX_BYTES"],
    ["commands", "The last # tokens", "redis/keyspace/storage/tokens", "MAX_RECENT"],
    ["commands", "as many as fit into #", "redis/keyspace/storage/tokens", "MAX_RECENT_BYTES"],
    ["commands", "a reply of up to #", "redis/keyspace/storage/tokens", "SHORT_REPLY_BYTES"],
    ["commands", "A reply over #", "redis/keyspace/storage/tokens", "MAX_REPLY_BYTES"],
    ["commands", "token has up to #", "redis/keyspace/limits", "MAX_TOKEN_BYTES"],
    ["commands", "of a stream | #", "redis/keyspace/limits", "MAX_VALUE_BYTES"],
    ["commands", "a reply | #", "redis/request_limits", "MAX_REPLY_BYTES"],
    ["commands", "tracked prefixes | #", "server/session/commands/tracking", "MAX_PREFIXES"],
    ["commands", "watches | # keys", "server/session/commands/transactions", "MAX_WATCHED_KEYS"],
    ["commands", "with # of names", "server/session/commands/transactions", "MAX_WATCHED_BYTES"],
    ["commands", "watches in a database | #", "redis/keyspace/storage/watched", "MAX_WATCHED"],
    ["monitoring", "up to # kinds of errors", "redis/statistics/mod", "MAX_ERROR_CODES"],
    ["monitoring", "the first # calls", "redis/statistics/mod", "TIMED_CALLS"],
    ["monitoring", "At most # entries", "redis/statistics/slow_log", "MAX_ENTRIES"],
    ["monitoring", "last # slow seconds", "server/session/delays", "MAX_SAMPLES"],
    ["running", "(#, or an eighth", "server/storage/disk_space", "RESERVE_BYTES"],
    ["running", "pauses while # of writes", "../../src/storage/disk/writer", "MAX_WAITING_BYTES"],
    ["../code/disk-format", "While # of batches", "../../src/storage/disk/writer", "MAX_WAITING_BYTES"],
    ["../code/disk-format", "one frame, up to #", "../../src/storage/disk/writer", "MAX_GROUP_COMMIT_BYTES"],
    ["members", "up to # members", "../../src/consensus/members", "MAX_MEMBERS"],
    ["members", "can use # IDs", "../../src/consensus/server/configuration", "MAX_IDS"],
];

#[test]
fn the_pages_state_the_real_limits() {
    for [page, phrase, module, name] in LIMITS {
        let format = if name.ends_with("BYTES") { format_size } else { format_count };
        let phrase = phrase.replace('#', &format(constant(module, name)));
        let text = read(&format!("docs/server/{page}.md"));
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(text.contains(&phrase), "docs/server/{page}.md must say: {phrase}");
    }
}
