//! Checks the reference pages in `docs/` against the server: commands, options and limits.

use std::collections::BTreeMap;
use std::{env, fs};

use leasekv_server::redis::table;
use leasekv_server::server::config::options::{GivenOptions, SERVER_OPTIONS};
use leasekv_server::server::config::settings::{Purpose, Settings};

use crate::child;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/server/commands.md");
const TABLE_HEADER: &str = "| group | commands |\n| --- | --- |\n";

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
    let page = fs::read_to_string(PAGE).expect("the page");
    let (before, rest) = page.split_once(TABLE_HEADER).expect("the table");
    let (present, after) = rest.split_at(rest.find("\n\n").expect("its end") + 1);
    match env::var_os("UPDATE_GOLDENFILES") {
        Some(_) => fs::write(PAGE, [before, TABLE_HEADER, &rows, after].concat()).expect("a writable page"),
        None => assert_eq!(present, rows, "run this test with UPDATE_GOLDENFILES=1"),
    }
}

/// Reads a file, given by its path in the repository.
fn read(path: &str) -> String {
    fs::read_to_string(format!("{}/../{path}", env!("CARGO_MANIFEST_DIR"))).expect(path)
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

/// Returns the description of an option in `docs/server/running.md`. The option must have exactly one row there.
fn description(option: &str) -> String {
    let page = read("docs/server/running.md");
    let rows = page.lines().filter_map(|it| it.strip_prefix("| ")?.split_once(" | "));
    let rows: Vec<_> = rows.filter(|it| it.0.split(['`', ' ']).any(|it| it == format!("--{option}"))).collect();
    assert_eq!(rows.len(), 1, "docs/server/running.md: the rows of --{option}");
    rows[0].1.to_owned()
}

#[test]
fn the_page_lists_all_options_with_their_defaults() {
    let described: BTreeMap<_, _> = SERVER_OPTIONS.iter().map(|it| (it.name, description(it.name))).collect();
    let mut said = GivenOptions::default();
    said.parse_file("config", b"data = d").expect("a valid file");
    let defaults = Settings::read(said, |_| None, Purpose::Serve).expect("enough options");
    for (option, default) in [
        ("listen", defaults.listen.to_string()),
        ("max-clients", format_count(defaults.max_clients)),
        ("max-request", format_size(defaults.max_request_bytes)),
        ("max-buffers", format_size(defaults.max_buffer_bytes)),
    ] {
        let is_stated = described[option].contains(&format!("({default})"));
        assert!(is_stated, "docs/server/running.md: --{option} defaults to {default}");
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

/// Reads a private constant from the source. `module` is a path from the server's `src`. The value may be a number, a
/// product or a left shift.
fn constant(module: &str, name: &str) -> usize {
    let source = read(&format!("leasekv-server/src/{module}.rs"));
    let (_, rest) = source.split_once(&format!("const {name}: ")).expect(name);
    let value = rest.split(['=', ';']).nth(1).expect(name);
    let (factors, shift) = value.split_once("<<").unwrap_or((value, "0"));
    let number = |text: &str| text.trim().replace('_', "").parse::<usize>().expect(value);
    factors.split('*').map(number).product::<usize>() << number(shift)
}

/// The documented limits, as `[page in docs/server, expected phrase, source module, constant]`. In the phrase, `#`
/// stands for the constant's value.
#[rustfmt::skip]
const LIMITS: &[[&str; 4]] = &[
    ["guarantees", "relatives | #", "redis/keyspace/commands/tables", "MAX_REPEATED"],
    ["guarantees", "subscribed name | #", "server/session/commands/channels", "MAX_NAME_BYTES"],
    ["guarantees", "unread messages | #", "server/session/commands/channels", "MAX_UNREAD_BYTES"],
    ["earlier-releases", "stopped after # steps", "redis/script/frozen/budget", "MAX_STEPS"],
    ["earlier-releases", "for instructions, up to #", "redis/script/frozen/budget", "MAX_CREDIT"],
    ["commands", "can have # levels of tables", "redis/script/replies", "MAX_DEPTH"],
    ["commands", "JSON and MessagePack #.", "redis/script/msgpack", "MAX_UNPACKED_DEPTH"],
    ["commands", "up to # functions", "redis/script/functions", "MAX_FUNCTIONS"],
    ["commands", "functions and # of texts", "redis/script/functions", "MAX_BYTES"],
    ["guarantees", "the last # tokens", "redis/keyspace/storage/tokens", "MAX_TOKENS"],
    ["guarantees", "replies take more than #", "redis/keyspace/storage/tokens", "MAX_BYTES"],
    ["guarantees", "reply was longer than #", "redis/keyspace/storage/tokens", "MAX_REPLY_BYTES"],
    ["guarantees", "token has up to #", "redis/keyspace/limits", "MAX_TOKEN_BYTES"],
    ["guarantees", "of a stream | #", "redis/keyspace/limits", "MAX_VALUE_BYTES"],
    ["guarantees", "a reply | #", "redis/request_limits", "MAX_REPLY_BYTES"],
    ["guarantees", "tracked prefixes | #", "server/session/commands/tracking", "MAX_PREFIXES"],
    ["guarantees", "watches | # keys", "server/session/commands/transactions", "MAX_WATCHED_KEYS"],
    ["guarantees", "with # of names", "server/session/commands/transactions", "MAX_WATCHED_BYTES"],
    ["guarantees", "watches in a database | #", "redis/keyspace/storage/watched", "MAX_WATCHED"],
    ["monitoring", "up to # kinds of errors", "redis/statistics/mod", "MAX_ERROR_CODES"],
    ["monitoring", "the first # calls", "redis/statistics/mod", "TIMED_CALLS"],
    ["monitoring", "At most # entries", "redis/statistics/slow_log", "MAX_ENTRIES"],
    ["monitoring", "last # slow seconds", "server/session/delays", "MAX_SAMPLES"],
    ["locks", "at most # tokens", "redis/keyspace/storage/tokens", "MAX_TOKENS"],
    ["running", "(#, or an eighth", "server/storage/disk_space", "RESERVE_BYTES"],
    ["running", "pauses while # of writes", "../../src/storage/disk/writer", "MAX_WAITING_BYTES"],
    ["disk", "While # of batches", "../../src/storage/disk/writer", "MAX_WAITING_BYTES"],
    ["disk", "one frame, up to #", "../../src/storage/disk/writer", "MAX_GROUP_COMMIT_BYTES"],
    ["members", "up to # members", "../../src/consensus/members", "MAX_MEMBERS"],
    ["members", "can use # IDs", "../../src/consensus/configuration", "MAX_IDS"],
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
