//! Parses Redis' ACL file: a line `user NAME RULE...` for each user.
//!
//! Messages give the position of a word, and quote only known names. Any other word may be a part of a password.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::lacking::is_lacking;
use super::users::{DEFAULT_USER, User, Users, hash};
use super::{Access, CATEGORIES, Commands, Rights};
use crate::{find, inline, table};

/// The limit of a line, and so of the rights that travel with a script.
pub const MAX_LINE_BYTES: usize = 8 << 10;

impl Users {
    /// Returns the users and the warnings, or the first mistake.
    pub fn parse(text: &str) -> Result<(Users, Vec<String>), String> {
        let (mut users, mut warnings) = (BTreeMap::new(), Vec::new());
        let lines = text.lines().flat_map(|line| line.trim_end_matches('\r').split('\r')).map(str::trim);
        for (line, number) in lines.zip(1..).filter(|(line, _)| !line.is_empty() && !line.starts_with('#')) {
            let warn = |warning| warnings.push(format!("line {number}: {warning}"));
            let user = parse_user(line, warn).map_err(|problem| format!("line {number}: {problem}"))?;
            if users.insert(user.name().to_owned(), Arc::new(user)).is_some() {
                return Err(format!("line {number}: this user has an earlier line"));
            }
        }
        match users.contains_key(DEFAULT_USER) {
            true => Ok((Users(users), warnings)),
            false => {
                Err("there is no line for the user default. Add `user default off`, or `user default on ~* &* +@all` \
                          to keep the logins without a name"
                    .to_owned())
            }
        }
    }
}

fn parse_user(line: &str, mut warn: impl FnMut(String)) -> Result<User, String> {
    if line.len() > MAX_LINE_BYTES {
        return Err(format!("it has more than {MAX_LINE_BYTES} bytes"));
    }
    let line = unquoted(line).unwrap_or_else(|| line.to_owned());
    // Such a character could join a denial to the pattern before it.
    if line.contains(is_invisible) {
        return Err("it has an invisible character, such as a non-breaking space".to_owned());
    }
    let mut words = line.split_whitespace();
    let name = match (words.next(), words.next()) {
        (Some(first), Some(name))
            if first.eq_ignore_ascii_case("user") && !name.contains('>') && !name.starts_with('#') =>
        {
            name
        }
        _ => {
            return Err(
                "expected `user NAME RULE...`. A comment must begin with #, and roles are not supported".to_owned()
            );
        }
    };
    let mut draft = Draft::default();
    for (rule, position) in words.zip(3..) {
        let placed = |text| format!("word {position}: {text}");
        draft.apply(rule).map_err(placed)?;
        draft.warning.take().map(placed).into_iter().for_each(&mut warn);
    }
    let Draft { rights, is_enabled, passwords, has_nopass, .. } = draft;
    if is_enabled.is_none() && !passwords.is_empty() {
        warn("this user cannot log in: it needs the rule on".to_owned());
    }
    let is_enabled = is_enabled.unwrap_or(false);
    if is_enabled && passwords.is_empty() {
        match name {
            DEFAULT_USER if has_nopass => {
                warn("nopass is ignored: user default still needs its port's password".to_owned())
            }
            DEFAULT_USER => {}
            _ => warn("this user cannot log in: it needs >PASSWORD, and nopass is ignored".to_owned()),
        }
    }
    Ok(User { rights: Arc::new(Rights { user: name.to_owned(), ..rights }), is_enabled, passwords })
}

/// Whether a password is a variable that a shell or a template engine was meant to replace, such as `${PASSWORD}`, or
/// what such tools print for a missing value.
pub fn is_placeholder(password: &str) -> bool {
    let text = password.trim_matches(['"', '\'']);
    let is_between = |(open, close): &(&str, &str)| text.starts_with(open) && text.ends_with(close);
    let is_snake_case =
        |name: &str| name.contains('_') && name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_');
    let is_variable = |name: &str| name.bytes().all(|it| it.is_ascii_uppercase()) || is_snake_case(name);
    // A generated password can begin and end with any mark, but unlike a name, it mixes digits and both cases.
    let is_mixed = [char::is_numeric, char::is_uppercase, char::is_lowercase].into_iter().all(|is| text.contains(is));
    let is_marked = [("{", "}"), ("<", ">"), ("[", "]"), ("%", "%")].iter().any(is_between)
        || text.strip_prefix('$').is_some_and(is_variable);
    [("${", "}"), ("$(", ")"), ("{{", "}}")].iter().any(is_between)
        || ["null", "None", "nil", "undefined"].contains(&text)
        || is_marked && !is_mixed
}

fn is_invisible(character: char) -> bool {
    match character {
        ' ' | '\t' => false,
        '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}' => true,
        _ => character.is_control() || character.is_whitespace(),
    }
}

/// The text of a line such as `1) "user default off"`, as `redis-cli` prints it to a terminal.
fn unquoted(line: &str) -> Option<String> {
    let quoted = line.trim_start_matches(|it: char| it.is_ascii_digit() || matches!(it, ')' | ' '));
    let (mut text, mut words) = (Vec::new(), Vec::new());
    let is_one_word =
        quoted.starts_with('"') && inline::split(quoted.as_bytes(), &mut text, &mut words) && words.len() == 1;
    String::from_utf8(text).ok().filter(|_| is_one_word)
}

/// A user whose rules are being applied.
#[derive(Default)]
struct Draft {
    rights: Rights,
    /// `None` without `on` and `off`.
    is_enabled: Option<bool>,
    passwords: Vec<String>,
    has_nopass: bool,
    /// The warning on the last rule.
    warning: Option<String>,
}

impl Draft {
    fn apply(&mut self, rule: &str) -> Result<(), String> {
        if rule.ends_with(['"', '\'']) || rule.starts_with(['~', '%', '&']) && rule.contains(',') {
            self.warning = Some("quotes and commas count as a part of it; only spaces separate rules".to_owned());
        }
        match rule.split_at_checked(1).unwrap_or_default() {
            (">", "") => return Err("expected a password right after >".to_owned()),
            (">", password) if is_placeholder(password) => {
                return Err("this looks like a variable that was not expanded; put in the password itself".to_owned());
            }
            ("~" | "%" | "&", pattern) if pattern.contains(",-") || pattern.contains(";-") => {
                return Err("only spaces separate rules, so this denies nothing. In a pattern, write [-]".to_owned());
            }
            (">", password) => self.passwords.push(hash(password.as_bytes())),
            ("#", digits) => self.passwords.push(parse_hash(digits)?),
            ("<", password) => self.remove_password(&hash(password.as_bytes()))?,
            ("!", digits) => self.remove_password(&parse_hash(digits)?)?,
            ("~", pattern) => self.add_keys(Access::ALL, pattern)?,
            ("%", rest) => {
                let (letters, pattern) = rest.split_once('~').unwrap_or_default();
                match &*letters.to_ascii_uppercase() {
                    "R" => self.add_keys(Access::READ, pattern)?,
                    "W" => self.add_keys(Access::WRITE, pattern)?,
                    "RW" | "WR" => self.add_keys(Access::ALL, pattern)?,
                    _ => return Err("expected %R~PATTERN, %W~PATTERN or %RW~PATTERN".to_owned()),
                }
            }
            ("&", pattern) if pattern != "*" && self.rights.has_all_channels() => {
                return Err("a pattern after &* restricts nothing; remove one of them".to_owned());
            }
            ("&", pattern) => self.rights.channels.push(pattern.to_owned()),
            (sign @ ("+" | "-"), name) => self.add_commands(sign == "+", &name.to_ascii_lowercase())?,
            ("(", _) => return Err("selectors in parentheses are not supported; make a user for each".to_owned()),
            _ => self.apply_keyword(&rule.to_ascii_lowercase())?,
        }
        Ok(())
    }

    fn apply_keyword(&mut self, keyword: &str) -> Result<(), String> {
        match keyword {
            "on" | "off" => self.is_enabled = Some(keyword == "on"),
            "nopass" | "resetpass" => (self.passwords, self.has_nopass) = (Vec::new(), keyword == "nopass"),
            "allkeys" => self.apply("~*")?,
            "allchannels" => self.apply("&*")?,
            "allcommands" => self.apply("+@all")?,
            "nocommands" => self.apply("-@all")?,
            "resetkeys" => self.rights.keys.clear(),
            "resetchannels" => self.rights.channels.clear(),
            "reset" => *self = Draft::default(),
            "sanitize-payload" | "skip-sanitize-payload" | "clearselectors" | "alldbs" => {}
            _ if keyword == "resetdbs" || keyword.starts_with("db=") => {
                return Err("db= and resetdbs are not supported: patterns cover all databases".to_owned());
            }
            _ => {
                return Err(
                    "unknown rule; expected one such as on, >PASSWORD, ~KEYS, &CHANNELS, +COMMAND or -@CATEGORY, \
                            without quotes"
                        .to_owned(),
                );
            }
        }
        Ok(())
    }

    fn remove_password(&mut self, hash: &str) -> Result<(), String> {
        match self.passwords.extract_if(.., |it| it == hash).count() {
            0 => Err("it removes a password that the user does not have".to_owned()),
            _ => Ok(()),
        }
    }

    fn add_keys(&mut self, access: Access, pattern: &str) -> Result<(), String> {
        if (access, pattern) != (Access::ALL, "*") && self.rights.has_all_keys(Access::ALL) {
            return Err("a pattern after ~* restricts nothing; remove one of them".to_owned());
        }
        match self.rights.keys.iter_mut().find(|(_, earlier)| earlier == pattern) {
            Some((earlier, _)) => *earlier = earlier.with(access),
            None => self.rights.keys.push((access, pattern.to_owned())),
        }
        Ok(())
    }

    fn add_commands(&mut self, is_granted: bool, name: &str) -> Result<(), String> {
        let rules = &mut self.rights.commands;
        let parent = name.rsplit_once('|').and_then(|(command, _)| find(command.as_bytes()));
        if name == "@all" {
            if is_granted && rules.iter().any(|(is_granted, _)| !is_granted) {
                return Err("+@all undoes the denials before it; put it first".to_owned());
            }
            *rules = Vec::from_iter(is_granted.then_some((true, Commands::All)));
        } else if let Some(position) = CATEGORIES.iter().position(|it| name.strip_prefix('@') == Some(it)) {
            rules.push((is_granted, Commands::Category(position)));
        } else if find(name.as_bytes()).is_some() {
            rules.push((is_granted, Commands::Named(name.to_owned())));
        } else if let Some(parent) = parent.filter(|it| it.subcommands().next().is_none()) {
            return Err(format!("rights on the first argument of {} are not supported", parent.name));
        } else if is_lacking(name) {
            self.warning = is_granted.then(|| format!("+{name} grants nothing, because this server lacks it"));
        } else if is_granted {
            self.warning = Some(format!("an unknown command or category grants nothing{}", suggestion('+', name)));
        } else {
            return Err(format!("it denies an unknown command or category{}", suggestion('-', name)));
        }
        Ok(())
    }
}

fn parse_hash(digits: &str) -> Result<String, String> {
    match digits.len() == 64 && digits.bytes().all(|it| it.is_ascii_hexdigit()) {
        true => Ok(digits.to_ascii_lowercase()),
        false => Err("expected the 64 hexadecimal digits of a SHA-256. A comment needs a line of its own".to_owned()),
    }
}

fn suggestion(sign: char, typed: &str) -> String {
    let categories = CATEGORIES.iter().chain(&["all"]).map(|name| format!("@{name}"));
    let known = table::all().iter().map(|spec| spec.name.to_owned()).chain(categories);
    let near =
        known.filter(|name| name.len().abs_diff(typed.len()) <= 2).map(|it| (strsim::osa_distance(typed, &it), it));
    near.min()
        .filter(|(edits, _)| *edits <= 2)
        .map(|(_, name)| format!("; did you mean {sign}{name}?"))
        .unwrap_or_default()
}
