//! The first line of a script, such as `#!lua flags=no-writes`.

use std::borrow::Cow;

use crate::errors::Error;

/// The flags that Redis knows. Except for `no-writes`, they have no effect here. The log and snapshots depend on
/// their order.
pub(super) const FLAGS: [&str; 5] = ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];

/// A script's write permissions, parsed from its `#!` line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Flags {
    /// Whether the script is allowed to write. Only the flag `no-writes` forbids it.
    pub(super) allows_writes: bool,
    /// Whether the script declares that it may write, by having a `#!lua` line without `no-writes`. `EVAL_RO` refuses
    /// such a script.
    pub(super) declares_writes: bool,
}

/// Parses a script's `#!` line. Returns the flags, and the script with that line left empty.
///
/// # Errors
/// If the line is invalid. The error messages match those of Redis.
pub(super) fn parse(text: &[u8]) -> Result<(Flags, Cow<'_, [u8]>), Error> {
    if !text.starts_with(b"#!") {
        let flags = Flags { allows_writes: true, declares_writes: false };
        return Ok((flags, Cow::Borrowed(text)));
    }
    let end = text.iter().position(|&byte| byte == b'\n');
    let end = end.ok_or(Error::constant("ERR Invalid script shebang"))?;
    let line = String::from_utf8_lossy(&text[..end]);
    let mut words = line.split_ascii_whitespace();
    let engine = words.next().unwrap_or_default();
    if engine != "#!lua" {
        return Err(Error::new(format!("ERR Unexpected engine in script shebang: {engine}")));
    }
    let mut allows_writes = true;
    for word in words {
        let Some(flags) = word.strip_prefix("flags=") else {
            return Err(Error::new(format!("ERR Unknown lua shebang option: {word}")));
        };
        for flag in flags.split(',').filter(|flag| !flag.is_empty()) {
            if !FLAGS.contains(&flag) {
                return Err(Error::new(format!("ERR Unexpected flag in script shebang: {flag}")));
            }
            allows_writes &= flag != "no-writes";
        }
    }
    let flags = Flags { allows_writes, declares_writes: allows_writes };
    Ok((flags, Cow::Borrowed(&text[end..])))
}
