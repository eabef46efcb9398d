//! The replica's log: what `RUST_LOG` selects, and the form of a line. The bench uses both for the replicas inside it.

use std::fmt::{self, Write as _};
use std::io::Write as _;

use log::{Level, LevelFilter, Record};

use crate::text::abridged;

const VARIABLE: &str = "RUST_LOG";
/// The bench sets this variable if it has given the [warning](Filter::warning), so that not every replica repeats it.
pub const WARNED_VARIABLE: &str = "LEASEKV_LOG_WARNED";

/// The most bytes that are shown of a warning or an error. Some repeat a text or a list from a datagram.
const SHOWN_WARNING_BYTES: usize = 500;

/// The modules that log. The test `architecture` compares the replica's with the code.
const TARGETS: &[&str] = &[
    "leasekv::consensus::compaction",
    "leasekv::consensus::core",
    "leasekv::consensus::handlers",
    "leasekv::consensus::lease",
    "leasekv::consensus::node",
    "leasekv::consensus::replication::forwarding",
    "leasekv::consensus::replication::installing",
    "leasekv::consensus::replication::replicator",
    "leasekv::consensus::replication::storing",
    "leasekv::consensus::role::candidate",
    "leasekv::consensus::role::follower",
    "leasekv::consensus::role::leader",
    "leasekv::consensus::role::voter",
    "leasekv::consensus::server::catching_up",
    "leasekv::consensus::server::handover",
    "leasekv::course::directory",
    "leasekv::course::event_loop",
    "leasekv::course::mailbox",
    "leasekv::disk::writer",
    "leasekv::kv::long_waits",
    "leasekv::kv::replies::answers",
    "leasekv::kv::replies::proposed",
    "leasekv::kv::service",
    "leasekv::kv::store",
    "leasekv::replica",
    "leasekv::routes",
    "leasekv::routes::silence",
    "leasekv::routes::unanswered",
    "leasekv::stored::opening",
    "leasekv_sim::drivers::virtual_time::speaker",
    "leasekv_sim::network",
    "mio::poll",
];

/// The value of `RUST_LOG`: directives such as `info` or `leasekv::kv=debug` with commas between them, and optionally
/// `/` and a text that a line must contain.
///
/// `env_logger` takes every unknown word for the name of a module, so a typing error would silently select nothing.
#[derive(Clone, Debug)]
pub struct Filter(String);

impl Filter {
    pub fn from_env() -> Filter {
        Filter(std::env::var_os(VARIABLE).unwrap_or_default().to_string_lossy().into_owned())
    }

    /// Whether the user asks for any log, even if by a directive that this replica does not know.
    pub fn is_on(&self) -> bool {
        self.directives().any(|it| parse(it).is_none_or(|(_, level)| level != LevelFilter::Off))
    }

    /// One line about the first directive that names no known level or module, if there is one.
    pub fn warning(&self) -> Option<String> {
        let unknown = self.directives().find(|it| !is_known(it))?;
        Some(format!(
            "{VARIABLE}: \"{}\" is unknown. Give a level (error, warn, info, debug, trace), or a module that logs, \
             with the prefix leasekv::, as in leasekv::consensus=debug",
            unknown.escape_default()
        ))
    }

    /// The value without the directives that `env_logger` cannot read. Unknown modules stay, because someone who
    /// debugs may just have added a module's first line of log.
    pub fn valid(&self) -> String {
        let valid: Vec<&str> = self.directives().filter(|it| parse(it).is_some()).collect();
        if valid.is_empty() { "off".to_owned() } else { valid.join(",") + self.split().1 }
    }

    fn directives(&self) -> impl Iterator<Item = &str> {
        self.split().0.split(',').map(str::trim).filter(|it| !it.is_empty())
    }

    /// The directives, and the rest from `/` on. A misplaced `/` stays in its directive, and makes that invalid.
    fn split(&self) -> (&str, &str) {
        let slash = self.0.find('/').filter(|&at| at > 0 && self.0.rfind('/') == Some(at));
        self.0.split_at(slash.unwrap_or(self.0.len()))
    }
}

/// Reads a directive as `env_logger` does: the prefix of the modules, and their level. `None` if it is invalid.
fn parse(directive: &str) -> Option<(&str, LevelFilter)> {
    match directive.split_once('=') {
        _ if directive.contains('/') => None,
        None => Some(directive.parse().map_or((directive, LevelFilter::Trace), |level| ("", level))),
        Some((prefix, "")) => Some((prefix, LevelFilter::Trace)),
        Some((prefix, level)) => Some((prefix, level.trim().parse().ok()?)),
    }
}

fn is_known(directive: &str) -> bool {
    parse(directive)
        .is_some_and(|(prefix, level)| level == LevelFilter::Off || TARGETS.iter().any(|it| it.starts_with(prefix)))
}

/// Writes the log to stderr from now on. The simulator adds the time and the replica's ID to each line.
pub(super) fn start(filter: &Filter) {
    env_logger::Builder::new()
        .parse_filters(&filter.valid())
        .format(|to, record| writeln!(to, "{}", line(record)))
        .init();
}

/// Formats a record as one line of printable ASCII, with escapes such as `\u{e9}` for all else. The course's simulator
/// decodes a replica's output in pieces of 1,500 bytes, and crashes if one ends inside a character.
///
/// A long warning or error loses its middle.
pub fn line(record: &Record<'_>) -> impl fmt::Display {
    let whole = fmt::from_fn(move |to| write!(Ascii(to), "[{:<5}] {}", record.level(), record.args()));
    fmt::from_fn(move |to| match record.level() {
        Level::Error | Level::Warn => to.write_str(&abridged(&whole.to_string(), SHOWN_WARNING_BYTES)),
        Level::Info | Level::Debug | Level::Trace => write!(to, "{whole}"),
    })
}

struct Ascii<W>(W);

impl<W: fmt::Write> fmt::Write for Ascii<W> {
    fn write_str(&mut self, mut text: &str) -> fmt::Result {
        while let Some((at, other)) = text.char_indices().find(|(_, it)| !matches!(it, ' '..='~')) {
            write!(self.0, "{}{}", &text[..at], other.escape_default())?;
            text = &text[at + other.len_utf8()..];
        }
        self.0.write_str(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_and_errors_are_cut_after_500_bytes() {
        let shown = |level, text: &str| {
            line(&Record::builder().level(level).args(format_args!("key {text} is wrong")).build()).to_string()
        };
        for level in [Level::Warn, Level::Error] {
            let whole = shown(level, &"a".repeat(479));
            assert_eq!((whole.len(), whole.contains("...")), (500, false));
            for text in ["a".repeat(480), "😀".repeat(15_000)] {
                let cut = shown(level, &text);
                assert!(cut.len() == 503 && cut.contains("] key ") && cut.ends_with(" is wrong"), "{cut}");
            }
        }
        assert!(shown(Level::Trace, &"a".repeat(60_000)).len() > 60_000);
    }

    #[test]
    fn valid_filters_are_kept() {
        for text in ["off", "INFO", "leasekv", "leasekv::kv=", "info,leasekv::routes=debug", "debug/a,b", "info,x=off"]
        {
            let filter = Filter(text.to_owned());
            assert_eq!((filter.warning(), &*filter.valid(), filter.is_on()), (None, text, text != "off"));
        }
    }

    #[test]
    fn an_invalid_directive_is_named_and_the_others_still_apply() {
        for wrong in ["leasekv=verbose", "leasekv=info=debug", "debug/a/b"] {
            for (text, valid) in [(wrong.to_owned(), "off"), (format!("info, {wrong}"), "info")] {
                let filter = Filter(text);
                assert!(filter.warning().expect(wrong).contains(&format!("{wrong:?}")));
                assert_eq!((&*filter.valid(), filter.is_on()), (valid, true));
            }
        }
    }

    #[test]
    fn an_unknown_module_is_named_but_still_selected() {
        for wrong in ["inf", "1", "consensus=debug", "leasekv::kv::reed"] {
            for text in [wrong.to_owned(), format!("info,{wrong}")] {
                let filter = Filter(text.clone());
                assert!(filter.warning().expect(wrong).contains(&format!("{wrong:?}")));
                assert_eq!((filter.valid(), filter.is_on()), (text, true));
            }
        }
    }
}
