//! Redis' numbered databases, and how the server tracks which database a request is for.
//!
//! The server adds a prefix to the request: in database 1, `SET key value` becomes `#1 SET key value`. The prefix is
//! kept in queues, in the log and in snapshots. Database 0 has no prefix, for compatibility with versions that have
//! only one database. Clients cannot forge a prefix, because no command begins with `#`.

use super::errors::Error;
use super::number::integer;
use super::packed::Args;

/// The number of databases, which is also Redis' default.
pub const DATABASES: usize = 16;

/// The prefixes that tag a request with its database, as in `#1 GET key`. Database 0 has no prefix.
const PREFIXES: [&str; DATABASES] =
    ["", "#1", "#2", "#3", "#4", "#5", "#6", "#7", "#8", "#9", "#10", "#11", "#12", "#13", "#14", "#15"];

/// Reads the argument of `SELECT`.
///
/// # Errors
///
/// If it is not the number of a database.
pub fn parse_number(arg: &[u8]) -> Result<usize, Error> {
    let number = i32::try_from(integer(arg).ok_or(Error::NOT_INTEGER)?)
        .map_err(|_| Error::constant("ERR value is out of range, value must between -2147483648 and 2147483647"))?;
    let database = usize::try_from(number).ok().filter(|it| *it < DATABASES);
    database.ok_or(Error::constant("ERR DB index is out of range"))
}

/// Tags a request with its database. For database 1, `GET key` becomes `#1 GET key`.
///
/// # Panics
///
/// If the database does not exist.
pub fn with_prefix<'a>(database: usize, args: &[&'a [u8]]) -> Args<'a> {
    let prefix = (database > 0).then_some(PREFIXES[database].as_bytes());
    prefix.into_iter().chain(args.iter().copied()).collect()
}

/// Splits off the prefix with which the server marks a request's database: `#1 GET key` gives 1 and `GET key`. A
/// request without a prefix is for database 0.
///
/// An invalid prefix, or one with no command after it, is not removed. The request then fails as an unknown command.
pub fn split_prefix<'a, 'b>(args: &'a [&'b [u8]]) -> (usize, &'a [&'b [u8]]) {
    match args {
        [prefix @ [b'#', ..], rest @ ..] if !rest.is_empty() => {
            let found = PREFIXES.iter().position(|it| it.as_bytes() == *prefix);
            found.map_or((0, args), |database| (database, rest))
        }
        _ => (0, args),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_comes_back_with_its_database() {
        let request: &[&[u8]] = &[b"get", b"#1"];
        for database in 0..DATABASES {
            let prefixed = with_prefix(database, request);
            assert_eq!(split_prefix(&prefixed), (database, request));
        }
        for wrong in ["#", "#0", "#01", "#16", "#day"] {
            let request: &[&[u8]] = &[wrong.as_bytes(), b"get", b"a"];
            assert_eq!(split_prefix(request), (0, request));
        }
        assert_eq!(split_prefix(&[b"#1"]), (0, &[&b"#1"[..]][..]));
    }
}
