//! Error replies. Clients match on the text of errors, so we use Redis' exact wording wherever it exists.

use std::borrow::Cow;
use std::fmt;

/// The maximum number of bytes that the error for an unknown command quotes from the command's name. The same limit
/// applies to all of its arguments together.
const MAX_QUOTED_BYTES: usize = 128;

/// The text of an error reply: a code in capital letters, a space and a sentence, without line ends.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Error(Cow<'static, [u8]>);

impl Error {
    pub const SYNTAX: Error = Error::constant("ERR syntax error");
    /// The error for an argument or a stored value that is not a signed 64-bit integer.
    pub const NOT_INTEGER: Error = Error::constant("ERR value is not an integer or out of range");
    /// The error for a key that holds the wrong type, such as `LPUSH` on a string.
    pub(crate) const WRONG_TYPE: Error =
        Error::constant("WRONGTYPE Operation against a key holding the wrong kind of value");

    /// The error for a client that has not sent the password yet.
    pub const NO_AUTH: Error = Error::constant("NOAUTH Authentication required.");
    /// The error for a request that cannot be served or redirected, usually because no leader was found in time.
    pub const CLUSTER_DOWN: Error = Error::constant("CLUSTERDOWN The cluster is down");
    /// The reply to a read on a `READONLY` connection if this member's data is too stale.
    pub const LOADING: Error = Error::constant("LOADING Redis is loading the dataset in memory");

    /// The error for a write that is refused because the keys take too much memory.
    pub(crate) const MEMORY_FULL: Error = Error::constant("OOM command not allowed when used memory > 'maxmemory'.");
    /// The error for a write that is refused for lack of disk space.
    pub const DISK_FULL: Error = Error::constant("MISCONF Errors writing to the AOF file: No space left on device");
    /// The error for a flush that `--refuse-flush` forbids.
    pub const FLUSH_REFUSED: Error =
        Error::constant("ERR FLUSHALL and FLUSHDB are refused, because the server runs with --refuse-flush");

    /// Creates an error from a constant text, which must not have line ends.
    pub const fn constant(text: &'static str) -> Error {
        Error(Cow::Borrowed(text.as_bytes()))
    }

    /// Creates an error from any text. Line ends are replaced by spaces, because they would end the reply.
    pub fn new(text: impl Into<Vec<u8>>) -> Error {
        let mut text = text.into();
        while matches!(text.last(), Some(b'\r' | b'\n')) {
            text.pop();
        }
        for byte in &mut text {
            if matches!(byte, b'\r' | b'\n') {
                *byte = b' ';
            }
        }
        Error(Cow::Owned(text))
    }

    /// Creates the error for an unknown command. `args` is the whole request, which must not be empty.
    pub fn unknown_command(args: &[&[u8]]) -> Error {
        let mut text = b"ERR unknown command '".to_vec();
        text.extend_from_slice(truncated(args[0], MAX_QUOTED_BYTES));
        text.extend_from_slice(b"', with args beginning with: ");
        let start = text.len();
        for arg in &args[1..] {
            let bytes = text.len() - start;
            if bytes >= MAX_QUOTED_BYTES {
                break;
            }
            text.push(b'\'');
            text.extend_from_slice(truncated(arg, MAX_QUOTED_BYTES - bytes));
            text.extend_from_slice(b"' ");
        }
        Error::new(text)
    }

    /// Creates the error for an unknown subcommand. `args[0]` is the command, and `args[1]` is the subcommand.
    pub(crate) fn unknown_subcommand(args: &[&[u8]]) -> Error {
        let mut text = b"ERR unknown subcommand '".to_vec();
        text.extend_from_slice(truncated(args[1], MAX_QUOTED_BYTES));
        text.extend_from_slice(b"'. Try ");
        text.extend(truncated(args[0], usize::MAX).to_ascii_uppercase());
        text.extend_from_slice(b" HELP.");
        Error::new(text)
    }

    /// Creates the error for too few or too many arguments. For a subcommand, `name` has the form `client|setname`.
    pub fn wrong_arity(name: &str) -> Error {
        Error::new(format!("ERR wrong number of arguments for '{name}' command"))
    }

    /// Like [`wrong_arity`](Self::wrong_arity), with the command's name from its request.
    pub(super) fn wrong_arity_of(args: &[&[u8]]) -> Error {
        Error::wrong_arity(&String::from_utf8_lossy(args[0]).to_lowercase())
    }

    /// Creates the error for a subcommand with invalid arguments. `args` is the whole request.
    pub fn wrong_subcommand(args: &[&[u8]]) -> Error {
        Error::from_template(
            "ERR unknown subcommand or wrong number of arguments for '%'. Try % HELP.",
            &[args[1], &args[0].to_ascii_uppercase()],
        )
    }

    /// Creates an error from a template, replacing each `%` by the next of `words`.
    pub fn from_template(text: &str, words: &[&[u8]]) -> Error {
        let words = words.iter().map(|word| truncated(word, 8 * MAX_QUOTED_BYTES)).chain([&b""[..]]);
        Error::new(
            text.split('%').zip(words).flat_map(|(part, word)| [part.as_bytes(), word]).collect::<Vec<_>>().concat(),
        )
    }

    /// Creates the error for an expiry time that is not positive or out of range. `name` is the name of the command.
    pub(crate) fn invalid_expire_time(name: &str) -> Error {
        Error::new(format!("ERR invalid expire time in '{name}' command"))
    }

    /// Creates a `MOVED` error, which redirects the client to `address`. As in Redis, an IPv6 address has no brackets,
    /// because clients simply split the address at the last colon.
    pub fn moved(slot: u16, address: &str) -> Error {
        let address = address.replace(['[', ']'], "");
        Error::new(format!("MOVED {slot} {address}"))
    }

    /// Returns the error message without its RESP framing: no leading `-` and no trailing CRLF.
    pub fn text(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(&self.0))
    }
}

impl std::error::Error for Error {}

/// Shortens `text` to at most `max_bytes`, for quoting in an error message. As in Redis, a zero byte ends the text.
fn truncated(text: &[u8], max_bytes: usize) -> &[u8] {
    let end = text.iter().position(|&byte| byte == 0);
    &text[..end.unwrap_or(text.len()).min(max_bytes)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_have_no_brackets_where_clients_look_for_the_last_colon() {
        let moved = |address| Error::moved(7, address).to_string();
        assert_eq!(moved("[::1]:7001"), "MOVED 7 ::1:7001");
        assert_eq!(moved("a.example:7001"), "MOVED 7 a.example:7001");
    }
}
