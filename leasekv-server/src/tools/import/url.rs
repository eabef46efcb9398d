//! Parses the URL of the Redis that an import copies: `redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE]`, or
//! `rediss://` for TLS.

use std::fmt;

use percent_encoding::percent_decode_str;

use crate::server::config::settings::read_address;

const DEFAULT_PORT: u16 = 6379;

/// The parts of a URL. Its debug output has only the address.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Url {
    /// "host:port"
    pub address: String,
    pub has_tls: bool,
    /// Empty for the default user.
    pub user: Vec<u8>,
    pub password: Option<Vec<u8>>,
    pub database: Option<usize>,
}

impl fmt::Debug for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Url({})", self.address)
    }
}

impl Url {
    /// Parses a URL. `password` comes from a file or the environment, and is used if the URL has none. A single word
    /// before `@` is the user if `password` is given. Otherwise it is the password, as for `redis-cli`.
    ///
    /// # Errors
    ///
    /// An error message. It does not quote the URL, because any part of an invalid URL may be a password.
    pub(super) fn parse(text: &str, password: Option<Vec<u8>>) -> Result<Url, &'static str> {
        let (scheme, rest) = text.split_once("://").unwrap_or(("", text));
        let has_tls = match scheme.to_ascii_lowercase().as_str() {
            "redis" | "valkey" => false,
            "rediss" | "valkeys" => true,
            _ => return Err("the source's URL must begin with redis:// or rediss://"),
        };
        // Split at the last `@`, so that most passwords also work without percent-encoding.
        let (login, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        let decoded = |text| percent_decode_str(text).collect::<Vec<u8>>();
        let (user, password) = match login.split_once(':') {
            Some((user, "")) => (decoded(user), password),
            Some((user, own)) => (decoded(user), Some(decoded(own))),
            None if login.is_empty() || password.is_some() => (decoded(login), password),
            None => (Vec::new(), Some(decoded(login))),
        };
        // In `HOST:PORT,password=a@b`, the end of the password would pass for the host, which messages name.
        let has_parameter =
            login.to_lowercase().split([',', ';', '?', '&']).skip(1).any(|it| it.starts_with("password="));
        if has_parameter || rest.contains(['?', '#']) {
            return Err("the source's URL cannot have parameters; `import --help` lists the options for TLS");
        }
        let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
        let database = match path {
            "" => None,
            _ => Some(path.parse().map_err(|_| "the path in the source's URL must be the number of a database")?),
        };
        let address = match host.ends_with(']') || !host.contains(':') {
            true => format!("{host}:{DEFAULT_PORT}"),
            false => host.to_owned(),
        };
        let address = read_address(&address).filter(|it| it.starts_with('[') || it.matches(':').count() == 1);
        let address = address.ok_or("the source's URL must have the form redis://[[USER]:PASSWORD@]HOST[:PORT]")?;
        Ok(Url { address: address.to_lowercase(), has_tls, user, password, database })
    }
}

#[cfg(test)]
mod tests {
    use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn the_usual_forms_are_understood() {
        for (text, other, expected) in [
            ("redis://Host", None, "host:6379 false  - None"),
            ("rediss://h:1/", None, "h:1 true  - None"),
            ("valkey://[::1]/3", None, "[::1]:6379 false  - Some(3)"),
            ("redis://:a/b@c?@[::1]:7", None, "[::1]:7 false  a/b@c? None"),
            ("redis://u%40:p%3A%zz@h", Some("other"), "h:6379 false u@ p:%zz None"),
            ("redis://word@h", None, "h:6379 false  word None"),
            ("redis://word@h", Some("other"), "h:6379 false word other None"),
            ("redis://u:@h", Some("other"), "h:6379 false u other None"),
        ] {
            let url = Url::parse(text, other.map(Vec::from)).expect(text);
            let [user, password] = [url.user, url.password.unwrap_or("-".into())].map(String::from_utf8);
            let (user, password) = (user.expect("text"), password.expect("text"));
            assert_eq!(format!("{} {} {user} {password} {:?}", url.address, url.has_tls, url.database), expected);
        }
        for text in ["http://h", "redis://", "redis://h:0", "redis://h:x", "redis://::1", "redis://h/x", "redis://h?a"]
        {
            assert!(Url::parse(text, None).is_err(), "{text}");
        }
    }

    #[test]
    fn any_encoded_password_is_decoded_and_no_text_panics() {
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..2_000 {
            let password: Vec<u8> = (0..random.random_range(1..20)).map(|_| random.random()).collect();
            let text = format!("redis://:{}@h", percent_encode(&password, NON_ALPHANUMERIC));
            assert_eq!(Url::parse(&text, None).expect("valid").password, Some(password));
            let pieces = [":", "@", "/", "[", "]", "%", "1", "h", "é"];
            let rest: String = (0..8).filter_map(|_| pieces.choose(&mut random).copied()).collect();
            let _ = Url::parse(&format!("redis://{rest}"), None);
        }
    }
}
