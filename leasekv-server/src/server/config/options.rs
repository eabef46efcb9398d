//! Reads the server's options from the command line and the config file.
//!
//! An option can be set in either place: as `--listen 127.0.0.1:7001`, or as `listen = 127.0.0.1:7001`. The command
//! line takes precedence. Interpreting the values is left to the caller.

use std::collections::BTreeMap;

use leasekv::text;

/// The definition of an option: its name and its texts for `--help`.
#[derive(Clone, Copy, Debug)]
pub struct OptionSpec {
    /// The option's name, without the leading `--`.
    pub name: &'static str,
    /// The placeholder for the value in `--help`, such as `IP:PORT`. Empty for a flag. A flag is written as `--name` on
    /// the command line, and as `name = yes` or `name = no` in the config file.
    pub value: &'static str,
    /// The description of the option in `--help`. It may have several lines.
    pub help: &'static str,
}

const fn option(name: &'static str, value: &'static str, help: &'static str) -> OptionSpec {
    OptionSpec { name, value, help }
}

/// All options that are allowed both on the command line and in the config file.
#[rustfmt::skip]
pub const SERVER_OPTIONS: &[OptionSpec] = &[
    option("id", "ID", "this member's ID, one to four hexadecimal digits\n[default: the ID in --data; else 1, or an unused one with --join]"),
    option("listen", "IP:PORT", "where clients and the other members connect [default: 127.0.0.1:6379]"),
    option("peers", "ID=HOST:PORT,...", "the other members of a new cluster. If this one is among them,\nits address is the one that is sent to clients"),
    option("join", "HOST:PORT,...", "if --data is empty, join the cluster of these members, at first without a vote"),
    option("learner", "", "this member is meant to stay without a vote, so /ready does not wait for one"),
    option("advertise", "HOST:PORT", "the address of this member for clients and other members [default: --listen]"),
    option("data", "DIR", "the directory for all data (needed)"),
    option("password-file", "FILE", "the file with the password for clients and members;\nor set the variable LEASEKV_PASSWORD"),
    option("insecure", "", "allow connections from other machines without a password"),
    option("tls-cert", "FILE", "this server's certificate, then those of its issuers (PEM). Clients and\nmembers must use TLS then"),
    option("tls-key", "FILE", "the key of this server's certificate (PEM)"),
    option("tls-ca", "FILE", "the authorities for the members' certificates (PEM)"),
    option("http", "IP:PORT", "where /metrics, /live and /ready are"),
    option("cluster", "HEX", "the cluster's ID, up to 32 hexadecimal digits [default: from the members' IDs]"),
    option("max-clients", "N", "the most clients at a time [default: 10000]"),
    option("max-request", "BYTES", "the longest request [default: 16777216]"),
    option("max-request-time", "SECONDS", "the longest that one script, transaction or costly command may run;\nthen it fails and changes nothing [default: 20]"),
    option("max-outcome", "BYTES", "the most that one script or transaction may write to the log;\nthen it fails and changes nothing [default: 512mb]"),
    option("max-buffers", "BYTES", "the memory for unfinished requests of all clients, and as much again\nfor replies that they have not read [default: 268435456, or less\nwith a smaller --max-memory]"),
    option("max-memory", "BYTES", "refuse writes that need memory while the keys take more, such as 2gb\n[default: 0, no limit]"),
    option("disk-reserve", "BYTES", "refuse writes that need room while the disk has less than this and the next\nsnapshot [default: 128mb, or an eighth of a smaller disk]"),
    option("hold-version", "", "keep the cluster's present data format, so that all members can go back to\nthe previous release; one member with this option is enough"),
    option("end-with-parent", "", "stop when the parent process has ended (Linux)"),
];

/// The option of `--dump` and `member recover` that may be repeated. Its values are joined with commas.
pub const SKIP_ENTRY: OptionSpec = option(
    "skip-entry",
    "INDEX",
    "with --dump or recover: drop the requests in this entry of the log; may be repeated",
);

/// The options that the user has set, as a map from name to `(value, origin)`. Error messages use the origin to say
/// where the option was set.
#[derive(Debug, Default)]
pub struct GivenOptions(BTreeMap<&'static str, (String, String)>);

impl GivenOptions {
    /// Parses a command line, and stores the server's options in `self`. The options listed in `others` are accepted
    /// too, but are returned instead of stored.
    ///
    /// # Errors
    ///
    /// If an option is unknown, is given twice, or lacks its value.
    pub fn parse_arguments(
        &mut self,
        arguments: impl Iterator<Item = String>,
        others: &'static [OptionSpec],
    ) -> Result<BTreeMap<&'static str, String>, String> {
        let mut arguments = arguments;
        let mut found = BTreeMap::new();
        while let Some(argument) = arguments.next() {
            let said = argument.strip_prefix("--");
            let said = said.ok_or_else(|| format!("{argument}: expected --WORD; see --help"))?;
            let (name, inline_value) = match said.split_once('=') {
                Some((name, value)) => (name, Some(value.to_owned())),
                None => (said, None),
            };
            let word = SERVER_OPTIONS.iter().chain(others).find(|word| word.name == name);
            let word = word.ok_or_else(|| format!("--{name}: there is no such word; see --help"))?;
            let value = match (word.value, inline_value) {
                ("", None) => "yes".to_owned(),
                ("", Some(_)) => {
                    return Err(format!("{argument}: expected nothing behind --{name}"));
                }
                (_, Some(value)) => value,
                (value, None) => {
                    let next = arguments.next();
                    next.ok_or_else(|| format!("--{name}: expected {value} behind it"))?
                }
            };
            match others.iter().any(|other| other.name == name) {
                true if name == SKIP_ENTRY.name && found.contains_key(name) => {
                    found.insert(word.name, format!("{},{value}", found[name]));
                }
                true if name == "check-backup" && found.contains_key(name) => {
                    return Err(format!("--{name}: said twice"));
                }
                true => drop(found.insert(word.name, value)),
                false => self.insert(word, value, format!("--{name}"))?,
            }
        }
        Ok(found)
    }

    /// Parses a config file. Options from the command line take precedence.
    ///
    /// # Errors
    ///
    /// If a line is not of the form `name = value`, or if an option is unknown or given twice. The message names the
    /// file and the line.
    pub fn parse_file(&mut self, file: &str, bytes: &[u8]) -> Result<(), String> {
        let text = text::decode(bytes).map_err(|problem| format!("{file}: {problem}"))?;
        let mut here = GivenOptions::default();
        let lines = text.lines().flat_map(|line| line.trim_end_matches('\r').split('\r'));
        for (line, number) in lines.zip(1..) {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let origin = format!("{file}:{number}");
            let pair = line.split_once('=');
            let (name, value) = pair.ok_or_else(|| format!("{origin}: {line}: expected WORD = VALUE"))?;
            let name = name.trim();
            let word = SERVER_OPTIONS.iter().find(|word| word.name == name);
            let word = word.ok_or_else(|| format!("{origin}: {name}: there is no such word"))?;
            let origin = format!("{origin}: {name}");
            let value = without_comment(value.trim())
                .ok_or_else(|| format!("{origin} {}: expected a value, or one in quotes", value.trim()))?;
            here.insert(word, value.to_owned(), origin)?;
        }
        for (name, said) in here.0 {
            self.0.entry(name).or_insert(said);
        }
        Ok(())
    }

    fn insert(&mut self, word: &OptionSpec, value: String, origin: String) -> Result<(), String> {
        match self.0.insert(word.name, (value, origin)) {
            None => Ok(()),
            Some(_) => Err(format!("{}: said twice", self.0[word.name].1)),
        }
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
        debug_assert!(SERVER_OPTIONS.iter().any(|word| word.name == name), "{name}");
        let Some((value, origin)) = self.0.remove(name) else {
            return Ok(None);
        };
        match read(&value) {
            Some(read) => Ok(Some(read)),
            None => Err(format!("{origin} {value}: expected {expected}")),
        }
    }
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

/// Splits a command line into positional arguments and options. An option's value stays with the option. `others` lists
/// any options to recognize besides the server's own.
pub fn split_operands<'a>(arguments: &'a [String], others: &[OptionSpec]) -> (Vec<&'a str>, Vec<String>) {
    let (mut operands, mut options) = (Vec::new(), Vec::new());
    let mut arguments = arguments.iter();
    while let Some(argument) = arguments.next() {
        let Some(name) = argument.strip_prefix("--") else {
            operands.push(argument.as_str());
            continue;
        };
        options.push(argument.clone());
        if SERVER_OPTIONS.iter().chain(others).any(|word| word.name == name && !word.value.is_empty()) {
            options.extend(arguments.next().cloned());
        }
    }
    (operands, options)
}

/// Formats a list of options for `--help`.
pub fn help(options: &[OptionSpec]) -> String {
    let mut text = String::new();
    for word in options {
        let said = format!("--{} {}", word.name, word.value);
        let mut lines = word.help.lines();
        let first = lines.next().unwrap_or_default();
        text += &format!("  {said:<26} {first}\n");
        for line in lines {
            text += &format!("  {:<26} {line}\n", "");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(arguments: &[&str]) -> Result<GivenOptions, String> {
        let mut said = GivenOptions::default();
        let arguments = arguments.iter().map(|&argument| argument.to_owned());
        said.parse_arguments(arguments, &[])?;
        Ok(said)
    }

    fn text(value: &str) -> Option<String> {
        Some(value.to_owned())
    }

    #[test]
    fn the_command_line_counts_before_the_file() {
        let mut said = said(&["--id", "2", "--data=a=b", "--insecure"]).expect("sound");
        let file = "# a comment\n\n id = 3\nhttp = 127.0.0.1:80\n";
        said.parse_file("a.conf", file.as_bytes()).expect("sound");
        let mut take = |name| said.take(name, "", text).expect("it is understood");
        assert_eq!(take("id").as_deref(), Some("2"));
        assert_eq!(take("data").as_deref(), Some("a=b"));
        assert_eq!(take("insecure").as_deref(), Some("yes"));
        assert_eq!(take("http").as_deref(), Some("127.0.0.1:80"));
        assert_eq!(take("listen"), None);
    }

    #[test]
    fn files_are_read_as_editors_save_them() {
        let file = "\u{feff}id = \"1\"\r\ndata = /a#b 'c'  # where\r\nhttp = '# \"' # none\r\npeers=\t#\r\n";
        let mut said = GivenOptions::default();
        said.parse_file("a.conf", file.as_bytes()).expect("sound");
        let mut take = |name| said.take(name, "", text).expect("it is understood");
        assert_eq!(take("id").as_deref(), Some("1"));
        assert_eq!(take("data").as_deref(), Some("/a#b 'c'"));
        assert_eq!(take("http").as_deref(), Some("# \""));
        assert_eq!(take("peers").as_deref(), Some(""));
        let utf16: Vec<u8> = "\u{feff}id = 1".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for (bytes, expected) in [
            (&utf16[..], "a.conf: saved as UTF-16; save it as UTF-8"),
            (&utf16[2..], "a.conf: saved as UTF-16; save it as UTF-8"),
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
            assert!(problem.expect_err("a mistake").starts_with("a.conf:4: port: "));
        }
    }

    #[test]
    fn each_mistake_is_named_with_its_place() {
        let cases: [(&[&str], &str); 6] = [
            (&["7001"], "7001: expected --WORD; see --help"),
            (&["--port", "1"], "--port: there is no such word; see --help"),
            (&["--id"], "--id: expected ID behind it"),
            (&["--insecure=no"], "--insecure=no: expected nothing behind --insecure"),
            (&["--id", "1", "--id", "2"], "--id: said twice"),
            (&["-i"], "-i: expected --WORD; see --help"),
        ];
        for (arguments, expected) in cases {
            assert_eq!(said(arguments).expect_err("a mistake"), expected);
        }
        let mut said = said(&["--id", "x"]).expect("each has a value");
        let cases = [
            ("id = 1\nid 2", "a.conf:2: id 2: expected WORD = VALUE"),
            ("port = 1", "a.conf:1: port: there is no such word"),
            ("id = 1\nid = 2", "a.conf:2: id: said twice"),
            ("id = \"1", "a.conf:1: id \"1: expected a value, or one in quotes"),
            ("id = '1' 2", "a.conf:1: id '1' 2: expected a value, or one in quotes"),
        ];
        for (file, expected) in cases {
            assert_eq!(said.parse_file("a.conf", file.as_bytes()).expect_err("a mistake"), expected);
        }
        let problem = said.take("id", "a number", |value| value.parse::<u8>().ok());
        assert_eq!(problem, Err("--id x: expected a number".to_owned()));
    }
}
