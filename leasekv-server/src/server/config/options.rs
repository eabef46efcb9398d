//! The server's options, and the format of the config file.
//!
//! An option can be set in either place: as `--listen 127.0.0.1:7001`, or as `listen = 127.0.0.1:7001`. The command
//! line takes precedence. Interpreting the values is left to the caller.

use std::collections::BTreeMap;
use std::path::Path;

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};

use super::values::{lacks_unit, read_bytes};
pub(crate) use crate::redaction::{check_path, shown};
use leasekv::text;

/// The definition of an option: its name and its texts for `--help`.
#[derive(Clone, Copy, Debug)]
pub struct OptionSpec {
    /// The option's name, without the leading `--`.
    pub name: &'static str,
    /// The placeholder for the value in `--help`, such as `IP:PORT`. Empty for a flag. A flag is written as `--name` on
    /// the command line, and as `name = yes` or `name = no` in the config file.
    pub value: &'static str,
    /// The description of the option in `--help`.
    pub help: &'static str,
}

impl OptionSpec {
    /// Whether the value is a list. Only such an option may be repeated on the command line.
    fn is_list(&self) -> bool {
        self.value.ends_with(",...")
    }
}

const fn option(name: &'static str, value: &'static str, help: &'static str) -> OptionSpec {
    OptionSpec { name, value, help }
}

/// All options that are allowed both on the command line and in the config file.
#[rustfmt::skip]
pub const SERVER_OPTIONS: &[OptionSpec] = &[
    option("id", "ID", "This member's ID, one to four hexadecimal digits [default: the ID in --data; else 1, or an unused one with --join]"),
    option("listen", "IP:PORT", "The cluster port, for other members, operators, and cluster and Sentinel clients; a single server serves any client here [default: 127.0.0.1:6379]"),
    option("listen-standalone", "IP:PORT", "The standalone port, for applications; here every member looks like one ordinary Redis server and hides failovers"),
    option("peers", "ID=HOST:PORT,...", "The other members of a new cluster, which forms once all of them run. If this member is listed too, clients are sent the address given here. --members is simpler"),
    option("join", "HOST:PORT,...", "If --data is empty, join the cluster of these members, at first without a vote"),
    option("members", "HOST:PORT,...", "All voters of the cluster; use the same list everywhere, instead of --id, --peers and --join. If --data is empty, join their cluster and replace any member that had this address; if none of them has data, bootstrap a new cluster"),
    option("learner", "", "This member is meant to stay without a vote, so /ready does not require one"),
    option("advertise", "HOST:PORT", "The address at which clients and other members reach this member [default: --listen]"),
    option("data", "DIR", "The directory for all data; a server requires it"),
    option("password-file", "FILE", "The file with the password for clients and members, read again on SIGHUP; or set the variable LEASEKV_PASSWORD"),
    option("second-password-file", "FILE", "The file with a second accepted password, for password rotation. It may be empty, and is read again on SIGHUP; or set the variable LEASEKV_SECOND_PASSWORD"),
    option("standalone-password-file", "FILE", "The file with the password for --listen-standalone, read again on SIGHUP; or set the variable LEASEKV_STANDALONE_PASSWORD. A single server without another password asks for it at --listen too [default: the password of --listen]"),
    option("users-file", "FILE", "The file with named users and their permissions, in the syntax of Redis' ACL file, read again on SIGHUP; set this on all members"),
    option("reload-on-change", "", "Reload the files with passwords, users and certificates when they change, as SIGHUP does"),
    option("insecure", "", "Allow a port without a password, even if other machines can reach it or only the standalone port has one"),
    option("tls-cert", "FILE", "This server's certificate chain (PEM). Clients and members must then use TLS"),
    option("tls-key", "FILE", "The private key of this server's certificate (PEM)"),
    option("tls-ca", "FILE", "The certificate authorities that sign the members' certificates (PEM)"),
    option("http", "IP:PORT", "Serve /metrics, /live and /ready on this address"),
    option("cluster", "HEX", "The cluster's ID, up to 32 hexadecimal digits [default: derived from the members' IDs]"),
    option("max-clients", "N", "The maximum number of connected clients [default: 10000]"),
    option("max-request", "BYTES", "The maximum size of a request [default: 16777216]"),
    option("max-request-time", "SECONDS", "The time limit for one script, transaction or expensive command; beyond it, the request fails and changes nothing [default: 20]"),
    option("max-outcome", "BYTES", "The most that one script or transaction may write to the log; beyond it, the request fails and changes nothing [default: 512mb]"),
    option("refuse-flush", "", "Refuse FLUSHALL and FLUSHDB, also in transactions and scripts; set this on all members"),
    option("max-buffers", "BYTES", "The memory limit for all clients' unfinished requests, and separately for their unread replies [default: 268435456, or with --max-memory a sixth of the process's memory limit if that is less]"),
    option("max-memory", "BYTES", "Refuse writes that need memory while the keys use more than this, such as 2gb; 0 for no limit [default: half of the process's memory limit, or of the machine's memory]"),
    option("disk-reserve", "BYTES", "Refuse writes that need space while the free disk space is less than this plus the next snapshot [default: 128mb, or an eighth of a smaller disk]"),
    option("keep-history", "TIME", "Keep old snapshots and log files for this long, such as 90m, 24h or 7d, for point-in-time recovery with --dump --until; 0 keeps none [default: 24h]"),
    option("max-history", "BYTES", "The size limit for the history (--keep-history), not counting its oldest snapshot and log; 0 keeps no old files. A full disk also shortens the history [default: 4gb, or four times the largest snapshot in it]"),
    option("reads", "quorum|lease", "How a leader makes sure that a read is current. With quorum, it asks a majority. With lease, it saves that round trip, and trusts the clocks [default: quorum]"),
    option("hold-version", "", "Postpone the format upgrade, so that all members can be downgraded to the previous release; one member with this option is enough"),
    option("end-with-parent", "", "Stop when the parent process exits (Linux)"),
];

const COMMENTS: &str = "a comment must begin with #";

/// The settings of Redis whose counterpart here has an unlike name.
const REDIS_NAMES: [(&str, &str); 9] = [
    ("dir", "data"),
    ("bind", "listen"),
    ("port", "listen"),
    ("aclfile", "users-file"),
    ("replicaof", "members"),
    ("slaveof", "members"),
    ("tls-cert-file", "tls-cert"),
    ("tls-key-file", "tls-key"),
    ("tls-ca-cert-file", "tls-ca"),
];

/// The headings in `--help`, with their options.
#[rustfmt::skip]
const GROUPS: [(&str, &[&str]); 5] = [
    ("Server", &["data", "listen-standalone", "listen", "http", "end-with-parent"]),
    ("Cluster", &["members", "advertise", "join", "learner", "id", "peers", "cluster", "reads", "hold-version"]),
    ("Security", &["password-file", "second-password-file", "standalone-password-file", "users-file", "reload-on-change", "insecure", "tls-cert", "tls-key", "tls-ca"]),
    ("Request limits", &["max-clients", "max-request", "max-request-time", "max-outcome", "refuse-flush"]),
    ("Memory and disk", &["max-buffers", "max-memory", "disk-reserve", "keep-history", "max-history"]),
];

/// The options that the user has set, as a map from name to `(value, origin)`. Error messages use the origin to say
/// where the option was set.
#[derive(Debug, Default)]
pub struct GivenOptions(BTreeMap<&'static str, (String, String)>);

/// The values remain text here, so that those of the command line and of the config file are checked by the same code.
impl Args for GivenOptions {
    fn augment_args(command: Command) -> Command {
        command.args(GROUPS.iter().flat_map(|(heading, names)| {
            names.iter().flat_map(|name| SERVER_OPTIONS.iter().find(|it| it.name == *name)).map(|option| {
                let argument = Arg::new(option.name).long(option.name).help(option.help).help_heading(*heading);
                match option.value {
                    "" => argument.action(ArgAction::SetTrue),
                    value if option.is_list() => argument.value_name(value).action(ArgAction::Append),
                    value => argument.value_name(value),
                }
            })
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        GivenOptions::augment_args(command)
    }
}

impl FromArgMatches for GivenOptions {
    fn from_arg_matches(matches: &ArgMatches) -> Result<GivenOptions, clap::Error> {
        let given = SERVER_OPTIONS.iter().filter_map(|&OptionSpec { name, value, .. }| {
            let value = match value {
                "" => matches.get_flag(name).then(|| "yes".to_owned())?,
                _ => Vec::from_iter(matches.get_many(name)?.map(String::as_str)).join(","),
            };
            Some((name, (value, format!("--{name}"))))
        });
        Ok(GivenOptions(given.collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.extend(GivenOptions::from_arg_matches(matches)?.0);
        Ok(())
    }
}

impl GivenOptions {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds the options of another part of the command line. Fails if both parts have the same one.
    pub(crate) fn add(&mut self, other: GivenOptions) -> Result<(), String> {
        other.0.into_iter().try_for_each(|(name, (value, origin))| self.insert(name, value, origin))
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// Parses a config file, and adds its options. Options that are already present, from the command line, take
    /// precedence.
    ///
    /// # Errors
    ///
    /// If a line is not of the form `name = value`, or if an option is unknown or given twice. The message names the
    /// file and the line.
    pub fn parse_file(&mut self, file: &str, bytes: &[u8]) -> Result<(), String> {
        let file = text::printable(file);
        let text = text::decode(bytes).map_err(|problem| format!("{file}: {problem}"))?;
        let mut in_file = GivenOptions::default();
        let lines = text.lines().flat_map(|line| line.trim_end_matches('\r').split('\r'));
        for (line, number) in lines.zip(1..) {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let origin = format!("{file}:{number}");
            let pair = line.split_once('=');
            // A line in Redis' syntax, such as `requirepass X`, may hold a password, which may contain `=`. So the message
            // shows no part of the line but the name of an option. A password in Base64 ends with `=`, too.
            let is_setting = |(name, value): &(&str, &str)| {
                SERVER_OPTIONS.iter().any(|spec| spec.name == *name)
                    || !name.contains(char::is_whitespace) && !value.trim_matches('=').is_empty()
            };
            let pair = pair.map(|(name, value)| (name.trim(), value));
            let (name, value) = pair
                .filter(is_setting)
                .ok_or_else(|| format!("{origin}: expected OPTION = VALUE{}", syntax_advice(line)))?;
            let spec = SERVER_OPTIONS.iter().find(|spec| spec.name == name);
            let spec = spec.ok_or_else(|| {
                format!(
                    "{origin}: unknown option {}{}",
                    shown(name),
                    start_advice(name).unwrap_or_else(|| name_advice(name))
                )
            })?;
            let origin = format!("{origin}: {name}");
            let is_quoted = value.trim().starts_with(['"', '\'']);
            let value = without_comment(value.trim()).ok_or_else(|| {
                format!("{origin} {}: a quoted value must end with its closing quote", shown(value.trim()))
            })?;
            // A path that exists is meant as it is, or at least in use: a store must not be left for an empty one.
            if !is_quoted && (value.contains(';') || value.contains(" //")) && !Path::new(value).exists() {
                return Err(format!("{origin}: {COMMENTS}. If the ; or // belongs to the value, put that in quotes"));
            }
            if matches!(spec.value, "FILE" | "DIR") {
                check_path(value).map_err(|problem| format!("{origin}: {problem}"))?;
            }
            in_file.insert(spec.name, value.to_owned(), origin)?;
        }
        for (name, given) in in_file.0 {
            self.0.entry(name).or_insert(given);
        }
        Ok(())
    }

    fn insert(&mut self, name: &'static str, value: String, origin: String) -> Result<(), String> {
        match self.0.insert(name, (value, origin)) {
            None => Ok(()),
            Some(_) => Err(format!("{} is given twice", self.0[name].1)),
        }
    }

    /// Whether the option was set on the command line, rather than in the config file or not at all.
    pub fn is_on_command_line(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|(_, origin)| origin.strip_prefix("--") == Some(name))
    }

    /// The value of an option, which stays in `self`.
    pub(super) fn value(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|(value, _)| value.as_str())
    }

    /// Returns a warning for each value that is valid but probably a mistake.
    pub fn warnings(&self) -> Vec<String> {
        let zero = self.0.get("max-outcome").filter(|(value, _)| read_bytes(value) == Some(0));
        Vec::from_iter(zero.map(|(_, origin)| {
            format!("{origin} 0 is read as 0 bytes, and not as unlimited: no script or transaction can write")
        }))
    }

    /// Like [`take`](Self::take), for a limit in bytes that is usually megabytes or more.
    pub(super) fn take_size(&mut self, name: &str) -> Result<Option<usize>, String> {
        let expected = match self.value(name).filter(|text| lacks_unit(text)) {
            Some(number) => format!("a unit. Write {number}mb or {number}gb, or {number}b if you mean bytes"),
            None => "a number of bytes, such as 512mb or 2gb".to_owned(),
        };
        self.take(name, &expected, |text| read_bytes(text).filter(|_| !lacks_unit(text)))
    }

    /// Removes an option, and returns its value as parsed by `read`. Returns `None` if the option was not given.
    ///
    /// # Errors
    ///
    /// If `read` rejects the value. The message shows the option, its value and the hint `expected`.
    pub fn take<T>(
        &mut self,
        name: &str,
        expected: &str,
        read: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, String> {
        debug_assert!(SERVER_OPTIONS.iter().any(|spec| spec.name == name), "{name}");
        let Some((value, origin)) = self.0.remove(name) else {
            return Ok(None);
        };
        match read(&value) {
            Some(read) => Ok(Some(read)),
            None => Err(format!("{origin} {}: expected {expected}", shown(&value))),
        }
    }
}

/// Returns the end of the error message for a line that is not of the form `OPTION = VALUE`.
fn syntax_advice(line: &str) -> String {
    let word = line.split(|it: char| !it.is_alphanumeric() && !"-_".contains(it)).next().unwrap_or_default();
    match (start_advice(line), intended_option(word)) {
        (Some(advice), _) => advice,
        (None, Some(name)) if name == word => format!(", but found no = after {name}"),
        (None, Some(name)) => format!("; did you mean {name} = VALUE?"),
        (None, None) => name_advice(word),
    }
}

/// Returns the end of an error message, if a line begins like a comment or a header of another file format.
fn start_advice(line: &str) -> Option<String> {
    match line.chars().next()? {
        ';' | '/' => Some(format!("; {COMMENTS}")),
        '[' => Some("; this file has no [sections]".to_owned()),
        _ => None,
    }
}

/// Returns the end of the error message for an unknown option.
fn name_advice(typed: &str) -> String {
    match typed.to_lowercase().as_str() {
        "requirepass" | "masterauth" => {
            "; put the password into a file, and name that with password-file = FILE".to_owned()
        }
        _ => intended_option(typed).map_or_default(|name| format!("; did you mean {name}?")),
    }
}

/// Returns the option that stands for a setting of Redis, or else the one that is closest to a mistyped name.
/// Returns `None` if no name is close. A name is close if its edit distance from `typed` is at most a quarter of its
/// length, or if the user typed at least four characters and the name starts with them.
fn intended_option(typed: &str) -> Option<&'static str> {
    let known = SERVER_OPTIONS.iter().map(|it| it.name);
    let typed = typed.trim_start_matches('-').to_lowercase().replace('_', "-");
    if let Some((_, name)) = REDIS_NAMES.iter().find(|(of_redis, _)| *of_redis == typed) {
        return Some(name);
    }
    let near =
        known.filter(|name| typed.len() <= 2 * name.len()).map(|name| (strsim::osa_distance(&typed, name), name));
    let is_near =
        |(edits, name): &(usize, &str)| *edits <= name.len() / 4 || typed.len() > 3 && name.starts_with(&typed);
    near.filter(is_near).min().map(|(_, name)| name)
}

/// Strips the quotes and the trailing comment from a config value: `"a b" # note` becomes `a b`. A `#` inside quotes or
/// inside a word does not start a comment. Returns `None` if the closing quote is missing, or is followed by anything
/// but a comment.
fn without_comment(text: &str) -> Option<&str> {
    let quote = text.chars().next().filter(|first| ['"', '\''].contains(first));
    let Some(quote) = quote else {
        let mut marks = text.match_indices('#').map(|(at, _)| &text[..at]);
        let comment = marks.find(|before| before.is_empty() || before.ends_with([' ', '\t']));
        return Some(comment.unwrap_or(text).trim_end());
    };
    let (value, rest) = text[1..].split_once(quote)?;
    let rest = rest.trim_start();
    (rest.is_empty() || rest.starts_with('#')).then_some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    impl GivenOptions {
        /// The options on a command line.
        pub(crate) fn of(line: &str) -> GivenOptions {
            let command = GivenOptions::augment_args(Command::new("server").no_binary_name(true));
            GivenOptions::from_arg_matches(&command.try_get_matches_from(line.split_whitespace()).expect(line))
                .expect(line)
        }
    }

    fn text(value: &str) -> Option<String> {
        Some(value.to_owned())
    }

    #[test]
    fn the_command_line_counts_before_the_file() {
        let mut given = GivenOptions::of("--id 2 --data=a=b --insecure");
        let file = "# a comment\n\n id = 3\nhttp = 127.0.0.1:80\n";
        given.parse_file("a.conf", file.as_bytes()).expect("valid");
        assert_eq!(["id", "http", "listen"].map(|name| given.is_on_command_line(name)), [true, false, false]);
        let mut take = |name| given.take(name, "", text).expect("it is understood");
        assert_eq!(take("id").as_deref(), Some("2"));
        assert_eq!(take("data").as_deref(), Some("a=b"));
        assert_eq!(take("insecure").as_deref(), Some("yes"));
        assert_eq!(take("http").as_deref(), Some("127.0.0.1:80"));
        assert_eq!(take("listen"), None);
    }

    #[test]
    fn files_are_read_as_editors_save_them() {
        let file = "\u{feff}id = \"1\"\r\ndata = /a#b 'c'  # where\r\nhttp = '# \"' # none\r\npeers=\t#\r\n";
        let mut given = GivenOptions::default();
        given.parse_file("a.conf", file.as_bytes()).expect("valid");
        let mut take = |name| given.take(name, "", text).expect("it is understood");
        assert_eq!(take("id").as_deref(), Some("1"));
        assert_eq!(take("data").as_deref(), Some("/a#b 'c'"));
        assert_eq!(take("http").as_deref(), Some("# \""));
        assert_eq!(take("peers").as_deref(), Some(""));
        let utf16: Vec<u8> = "\u{feff}id = 1".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for (bytes, expected) in [
            (&utf16[..], "a.conf: line 1: not UTF-8; save the file as UTF-8"),
            (&utf16[2..], "a.conf: line 1: it has a NUL byte; save the file as UTF-8"),
            (b"id = 1\n# f\xfcr", "a.conf: line 2: not UTF-8; save the file as UTF-8"),
        ] {
            let problem = GivenOptions::default().parse_file("a.conf", bytes);
            assert_eq!(problem.expect_err("a mistake"), expected);
        }
    }

    #[test]
    fn all_kinds_of_line_ends_are_read() {
        for end in ["\n", "\r\n", "\r", "\r\r\n"] {
            let file = ["# a comment", "", "id = 1", "port = 2", ""].join(end);
            let problem = GivenOptions::default().parse_file("a.conf", file.as_bytes());
            assert!(problem.expect_err("a mistake").starts_with("a.conf:4: unknown option port"));
        }
    }

    #[test]
    fn each_mistake_is_named_with_its_place() {
        let mut given = GivenOptions::of("--id x");
        let cases = [
            ("id = 1\nid 2", "a.conf:2: expected OPTION = VALUE, but found no = after id"),
            ("secret", "a.conf:1: expected OPTION = VALUE"),
            ("user app on >c2VjcmV0==", "a.conf:1: expected OPTION = VALUE; did you mean users-file = VALUE?"),
            ("port = 1", "a.conf:1: unknown option port; did you mean listen?"),
            ("\x1b[2J = 1", "a.conf:1: unknown option \u{fffd}[2J"),
            ("id = 1\nid = 2", "a.conf:2: id is given twice"),
            ("id = \"1", "a.conf:1: id \"1: a quoted value must end with its closing quote"),
            ("id = '1' 2", "a.conf:1: id '1' 2: a quoted value must end with its closing quote"),
        ];
        for (file, expected) in cases {
            assert_eq!(given.parse_file("a.conf", file.as_bytes()).expect_err("a mistake"), expected);
        }
        let problem = given.take("id", "a number", |value| value.parse::<u8>().ok());
        assert_eq!(problem, Err("--id x: expected a number".to_owned()));
    }
}
