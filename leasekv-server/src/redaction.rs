//! Keeps passwords out of the errors that quote an argument, or a value of the config file.
//!
//! Users paste whatever their client library takes: a URL, `HOST:PORT,password=…`, `HOST:PORT:PASSWORD`, JSON, or the
//! options of `redis-cli`. No list of such syntaxes is complete. So [`shown`] quotes a text only if it has the shape of
//! a value that some option takes, and otherwise none of it. A password that is a plain word cannot be told from a
//! mistyped value, and is withheld only where a password is likely: see [`shown_password_file`].

use std::path::Path;

use leasekv::text::printable;

const REDACTED: &str = "(redacted)";
/// The endings of the names under which connection strings and config files give a password.
const PASSWORD_NAMES: [&str; 7] = ["password", "passwd", "pass", "pwd", "auth", "secret", "token"];

/// Formats a user's text for an error message: without control characters, visible even if it is empty, and withheld if
/// it may hold a password.
pub(crate) fn shown(text: &str) -> String {
    match text {
        "" => "\"\"".to_owned(),
        _ if has_login(text) || !is_explicit_path(text) && !has_shape_of_value(text) => REDACTED.to_owned(),
        _ => printable(text),
    }
}

/// Formats the value of an option such as `--password-file`, which users also give the password itself.
pub(crate) fn shown_password_file(path: &Path) -> String {
    let text = path.to_string_lossy();
    if is_explicit_path(&text) || path.symlink_metadata().is_ok() { printable(&text) } else { REDACTED.to_owned() }
}

/// Refuses a URL, a connection string or a secret in place of a path, unless that path exists. Later messages can then
/// show paths as they are.
pub(crate) fn check_path(text: &str) -> Result<(), &'static str> {
    let is_connection_string = text.split_once(':').is_some_and(|(host, rest)| {
        let (port, after) = split_word(rest);
        let is_port = (4..=5).contains(&port.len()) && port.bytes().all(|it| it.is_ascii_digit());
        !host.contains('/')
            && (rest.starts_with("//") || rest.contains('@') || is_port && after.starts_with([',', ';', ':', ' ', '?']))
    });
    match (is_connection_string || names_password(text)) && !Path::new(text).exists() {
        true => Err("expected a path, not a URL, a connection string or a secret"),
        false => Ok(()),
    }
}

fn is_explicit_path(text: &str) -> bool {
    ["/", "./", "../", "~/"].iter().any(|start| text.starts_with(start))
}

fn has_login(text: &str) -> bool {
    text.contains("://") || names_password(text) || text.rsplit_once('@').is_some_and(|(front, _)| front.contains(':'))
}

/// Whether a text announces a secret, as `password=`, `"pwd":`, `requirepass `, `-a `, an ACL's ` >` and PEM do.
fn names_password(text: &str) -> bool {
    let text = format!(" {}", text.to_lowercase());
    let mut rests = PASSWORD_NAMES.iter().flat_map(|name| text.split(name).skip(1));
    rests.any(|rest| ["=", " =", ": ", "\":", "':"].iter().any(|sign| rest.starts_with(sign)))
        || ["requirepass ", "masterauth ", " -a ", " --pass ", " >", "-----begin"]
            .iter()
            .any(|sign| text.contains(sign))
}

/// Whether each separator in a text stands where it would in an address, a list of `ID=HOST:PORT`, or a time.
fn has_shape_of_value(text: &str) -> bool {
    let is_short_hex = |word: &str| word.len() <= 4 && word.bytes().all(|it| it.is_ascii_hexdigit());
    text.char_indices().all(|(at, character)| {
        let (before, after) = (&text[..at], &text[at + character.len_utf8()..]);
        match character {
            '@' => at == 0,
            '=' => before.rsplit([',', ' ']).next().is_some_and(is_short_hex),
            ':' => match split_word(after) {
                // Only another address may follow a port.
                (port, rest) if port.len() > 2 && port.bytes().all(|it| it.is_ascii_digit()) => {
                    port.len() <= 5
                        && (rest.is_empty() || rest.starts_with([',', ']', '"', '\'']) || rest.starts_with("::"))
                }
                // A group of an IPv6 address, or minutes and seconds as in `14:05:00Z` and `3:05pm`.
                (word, _) => is_short_hex(word) || word.len() <= 4 && word.starts_with(|it: char| it.is_ascii_digit()),
            },
            _ => !";?&{".contains(character),
        }
    })
}

/// Splits a text before its first separator.
fn split_word(text: &str) -> (&str, &str) {
    text.split_at(text.find(|it| ",;:.?/[]+-\"' ".contains(it)).unwrap_or(text.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONNECTION_STRINGS: [&str; 13] = [
        "redis://app:hunter2@host:6379/0",
        ":hunter2@host",
        "host:6379,password=hunter2,ssl=True",
        "host,Password=hunter2@x",
        "/run/redis.sock,password=hunter2",
        "Server=host;Pwd=hunter2",
        "host=host port=6379 password = hunter2",
        "host:6379:hunter2",
        "host:6379 hunter2",
        "host:6379?p=hunter2",
        r#"{"host": "host", "password": "hunter2"}"#,
        "-h host -a hunter2",
        "user app on >hunter2",
    ];

    #[test]
    fn a_connection_string_is_neither_shown_nor_taken_for_a_path() {
        for text in CONNECTION_STRINGS {
            assert_eq!((shown(text), check_path(text).is_err()), ("(redacted)".to_owned(), true), "{text}");
        }
        for text in ["hunter2@host:6379", "app:hunter2", "app:!hunter2", "host:6379/hunter2", "host,p=hunter2"] {
            assert_eq!(shown(text), "(redacted)", "{text}");
        }
    }

    #[test]
    fn a_mistyped_value_is_shown() {
        let values = "localhost:7001|10.0.0.1:70001|a:7001,b,c:7001|[fe80::1]:7001|2=b:1,2=c:1|1.5 xb|--requirepass|@12x|\
            14:05 CET|2030-01-31T14:05:00.123|3:05pm|backup-2030-01-31T02:00:00Z.resp|/mnt/a=b;c|é";
        values.split('|').for_each(|text| assert_eq!(shown(text), text));
        for path in ["a=b", "12:00", "backup-02:00:00Z", "/etc/leasekv/password", "secrets/auth/token", "auth service"]
        {
            assert_eq!(check_path(path), Ok(()), "{path}");
        }
    }

    #[test]
    fn a_password_file_is_named_only_if_it_is_surely_a_path() {
        let shown = ["/none/such", "./none", "Cargo.toml", "hunter2", "a/b+c="].map(Path::new).map(shown_password_file);
        assert_eq!(shown, ["/none/such", "./none", "Cargo.toml", "(redacted)", "(redacted)"]);
    }
}
