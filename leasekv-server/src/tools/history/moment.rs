//! Parses the values of `--since` and `--until`: the [`Position`] of a request, `now`, or a time.
//!
//! A time is in RFC 3339, `@` with a Unix time, relative as in `10 minutes ago`, or `[DAY] [TIME OF DAY] ZONE`. A wrong
//! guess would restore the wrong data, so an ambiguous value is rejected. Examples are a time without a zone, and a
//! local time that occurs twice when daylight saving time ends.

use std::fmt;

use jiff::civil::{Date, Time};
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp, ZonedDateTime};

use super::requests::Position;
use crate::redaction::shown;
use crate::server::process::machine;
use leasekv::text::excerpt;

const EXPECTED: &str = "expected an index such as 1042 or 1042.3, or a time such as 2030-01-31T14:05:00Z, \
                        '2030-01-31 15:05 +01:00', '14:05 UTC', 'yesterday 3pm local' or '10 minutes ago'";
const ZONES: &str = "UTC, local, an offset such as +01:00, or a name such as Europe/Berlin";
const TIMES_OF_DAY: [&str; 4] = ["%H:%M", "%H:%M:%S%.f", "%I %p", "%I:%M %p"];

/// A Unix time in milliseconds. It is shown like `2030-01-31T14:05:00.000Z`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct UnixTime(pub u64);

impl UnixTime {
    /// The value that stands for an unknown time. An entry has it if no entry up to it carries a wall-clock time.
    pub(super) const NONE: UnixTime = UnixTime(0);

    pub(super) fn now() -> UnixTime {
        UnixTime(machine::unix_time().as_millis() as u64)
    }

    fn timestamp(self) -> Option<Timestamp> {
        Timestamp::from_millisecond(self.0.try_into().ok()?).ok()
    }
}

impl fmt::Display for UnixTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.timestamp() {
            Some(time) => write!(f, "{time:.3}"),
            None => write!(f, "@{}", self.0 / 1_000),
        }
    }
}

/// A point in a member's log, as given in `--since` or `--until`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Moment {
    Request(Position),
    Time(UnixTime),
    /// The end of the log.
    Now,
}

impl Moment {
    /// Advice for a moment that the history lacks, if it was probably meant as a Unix time.
    pub(super) fn advice(self) -> &'static str {
        match self {
            Moment::Request(Position { index, .. }) if index.0 >= 1_000_000_000 => ". A Unix time needs an @ before it",
            _ => "",
        }
    }

    /// Parses the value of the option `name`. Relative and local times use this machine's clock and time zone.
    pub(super) fn read(name: &str, text: &str) -> Result<Moment, String> {
        let now = UnixTime::now().timestamp().unwrap_or_default();
        let parsed = Moment::parse(text, now, TimeZone::try_system().ok().as_ref());
        parsed.map_err(|problem| format!("--{name} {:?}: {problem}", excerpt(&shown(text), 80)))
    }

    fn parse(text: &str, now: Timestamp, local: Option<&TimeZone>) -> Result<Moment, String> {
        // Lines of the server's log begin with `[` and the time, and operators may copy both.
        let text = text.trim().trim_start_matches('[').to_lowercase();
        // `00:00:00` is a span too, but means a time of day.
        let is_past = |span: &Span| span.is_negative() || text.ends_with("ago");
        let time = if text == "now" {
            return Ok(Moment::Now);
        } else if text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
            return Position::parse(&text).map(Moment::Request).ok_or_else(|| EXPECTED.to_owned());
        } else if let Some(seconds) = text.strip_prefix('@') {
            read_unix_time(seconds)
        } else if let Some(span) = text.parse::<Span>().ok().filter(is_past) {
            now.to_zoned_datetime(TimeZone::UTC).checked_add(span).ok().map(|time| time.timestamp())
        } else if let Ok(time) = text.parse() {
            if text.contains('[') && text.parse::<ZonedDateTime>().is_err() && !jiff::tz::db().is_definitively_empty() {
                return Err(
                    "the time zone in brackets is unknown on this machine, or does not match the offset".to_owned()
                );
            }
            Some(time)
        } else {
            Some(read_zoned(&text, now, local)?)
        };
        Ok(Moment::Time(UnixTime(time.ok_or(EXPECTED)?.as_millisecond().try_into().unwrap_or(0))))
    }
}

/// Parses Unix seconds with an optional fraction, as `MONITOR` prints them. jiff's `%s%.f` would drop the fraction.
fn read_unix_time(text: &str) -> Option<Timestamp> {
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let is_number = |digits: &str| !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    let ms = format!("{seconds}{fraction:0<3.3}").parse().ok().filter(|_| is_number(seconds) && is_number(fraction))?;
    Timestamp::from_millisecond(ms).ok()
}

/// The day that is given before a time of day.
enum Day {
    Date(Date),
    Today,
    Yesterday,
    /// No day is given, which means the last one that has had this time.
    Latest,
}

/// Parses `[DAY] [TIME OF DAY]`. A day begins at midnight.
fn read_civil(text: &str) -> Option<(Day, Time)> {
    let (first, rest) = text.split_once(' ').unwrap_or((text, ""));
    let (day, time) = match first {
        "today" => (Day::Today, rest),
        "yesterday" => (Day::Yesterday, rest),
        _ if first.contains('-') => {
            let (date, time) = text.split_once([' ', 't']).unwrap_or((text, ""));
            (Day::Date(date.parse().ok()?), time)
        }
        _ => (Day::Latest, text),
    };
    let parsed = TIMES_OF_DAY.iter().find_map(|format| Time::strptime(format, time.trim()).ok());
    Some((day, parsed.or(time.is_empty().then(Time::midnight))?))
}

/// Parses `[DAY] [TIME OF DAY] ZONE`.
fn read_zoned(text: &str, now: Timestamp, local: Option<&TimeZone>) -> Result<Timestamp, String> {
    if read_civil(text).is_some() {
        return Err(format!("the time has no zone: add {ZONES}"));
    }
    let (civil, name) = text.rsplit_once(' ').ok_or(EXPECTED)?;
    let (day, time) = read_civil(civil).ok_or(EXPECTED)?;
    let zone = match name {
        "utc" => Some(TimeZone::UTC),
        "local" => local.cloned(),
        // An abbreviation such as IST has several meanings.
        _ if name.starts_with(['+', '-']) || name.contains('/') => DateTimeParser::new().parse_time_zone(name).ok(),
        _ => None,
    };
    let zone = zone.ok_or_else(|| format!("the time zone is unknown here, or ambiguous. Give {ZONES}"))?;
    let today = zone.to_datetime(now).date();
    let date = match day {
        Day::Date(date) => date,
        Day::Today => today,
        Day::Latest if zone.to_timestamp(today.to_datetime(time)).is_ok_and(|first| first <= now) => today,
        Day::Latest | Day::Yesterday => today.yesterday().map_err(|_| EXPECTED)?,
    };
    let civil = zone.to_ambiguous_timestamp(date.to_datetime(time));
    if civil.is_ambiguous() {
        return Err("that local time is ambiguous or does not exist, because the clocks were changed: give an offset such as +01:00".to_owned());
    }
    civil.unambiguous().map_err(|_| EXPECTED.to_owned())
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use leasekv::consensus::Index;

    /// Parses a moment at 14:30 UTC on Thursday, 31 January 2030, on a machine in central Europe.
    fn parse(text: &str) -> Result<Moment, String> {
        let local = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").expect("a zone");
        Moment::parse(text, "2030-01-31T14:30:00Z".parse().expect("a time"), Some(&local))
    }

    fn shown(text: &str) -> String {
        match parse(text) {
            Ok(Moment::Time(stamp)) => stamp.to_string(),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn one_time_can_be_typed_in_many_ways() {
        for text in [
            "2030-01-31T14:05:00.000Z",
            "[2030-01-31T14:05:00Z",
            "2030-01-31t14:05z",
            "2030-01-31T15:05:00,000400+01:00",
            "2030-01-31T15:05+01:00[Europe/Berlin]",
            " 2030-01-31 14:05 UTC ",
            "2030-01-31T14:05 utc",
            "2030-01-31 15:05 +01:00",
            "2030-01-31 15:05:00 +0100",
            "2030-01-31 9:05 -05",
            "2030-01-31 10:35 -03:30",
            "2030-01-31 13:20 -0045",
            "14:05 UTC",
            "14:05:00.000 UTC",
            "15:05 local",
            "2:05 PM UTC",
            "today 3:05pm local",
            "25 minutes ago",
            "25min ago",
            "-25m",
            "@1896098700",
            "@1896098700.0004",
        ] {
            assert_eq!(shown(text), "2030-01-31T14:05:00.000Z", "{text}");
        }
    }

    #[test]
    fn what_is_left_out_means_the_last_such_time() {
        for (text, expected) in [
            ("14:31 UTC", "2030-01-30T14:31"),
            ("yesterday 1:00 UTC", "2030-01-30T01:00"),
            ("02:10 UTC", "2030-01-31T02:10"),
            ("yesterday 3pm local", "2030-01-30T14:00"),
            ("12am UTC", "2030-01-31T00:00"),
            ("2029-07-01 12:00 local", "2029-07-01T10:00"),
            ("2030-01-31 local", "2030-01-30T23:00"),
            ("0s ago", "2030-01-31T14:30"),
            ("1 hour ago", "2030-01-31T13:30"),
            ("1 day 2h ago", "2030-01-30T12:30"),
        ] {
            assert_eq!(shown(text), format!("{expected}:00.000Z"), "{text}");
        }
        let request = |request| Ok(Moment::Request(Position { index: Index(1405), request }));
        assert_eq!(["1405", "1405.20", "Now"].map(parse), [request(0), request(20), Ok(Moment::Now)]);
    }

    #[test]
    fn a_fraction_of_a_second_counts_in_every_form() {
        for text in
            ["@1896098700.076230", "@1896098700.076", "2030-01-31T14:05:00.0769Z", "14:05:00.076 UTC", "1499.924s ago"]
        {
            assert_eq!(shown(text), "2030-01-31T14:05:00.076Z", "{text}");
        }
        assert_eq!(shown("@1896098700.5"), "2030-01-31T14:05:00.500Z");
        for text in
            ["@", "@.5", "@1896098700.", "@1896098700.5.5", "@1896098700.076x", "@1896098700,5", "@1896098700076"]
        {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_time_in_the_hour_that_is_being_repeated_is_not_yesterdays() {
        let local = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").expect("a zone");
        let parse = |text| Moment::parse(text, "2029-10-28T02:10+01:00".parse().expect("a time"), Some(&local));
        assert!(parse("02:30 local").is_err_and(|problem| problem.contains("clocks were changed")));
    }

    #[test]
    fn names_of_zones_count_if_the_machine_knows_them() {
        let is_known = TimeZone::get("America/Chicago").is_ok();
        assert_eq!(parse("8:05 America/Chicago") == parse("14:05 UTC"), is_known);
        assert_eq!(parse("2030-01-31T15:05+01:00[America/Chicago]").is_err(), is_known);
    }

    #[test]
    fn nothing_is_guessed() {
        for (text, reason) in [
            ("2030-01-31T14:05:00", "has no zone"),
            ("2030-01-31 14:05", "has no zone"),
            ("2030-01-31", "has no zone"),
            ("14:05", "has no zone"),
            ("00:00:00", "has no zone"),
            ("yesterday", "has no zone"),
            ("yesterday at noon UTC", "expected"),
            ("Thu Jan 31 14:05:00 UTC 2030", "expected"),
            ("14:05 CET", "unknown here"),
            ("14:05 IST", "unknown here"),
            ("14:05 CEST", "unknown here"),
            ("14:05 Mars/Olympus", "unknown here"),
            ("2029-10-28 02:30 local", "clocks were changed"),
            ("2029-03-25 02:30 local", "clocks were changed"),
            ("2030-02-30 14:05 UTC", "expected"),
            ("01/02/2030 14:05 UTC", "expected"),
            ("14:05 UTC +1", "expected"),
            ("14:05 pm UTC", "expected"),
            ("24:05 UTC", "expected"),
            ("10m", "expected"),
            ("-5", "expected"),
            ("0", "expected"),
            ("", "expected"),
            ("99999999999999999999", "expected"),
        ] {
            assert!(parse(text).is_err_and(|problem| problem.contains(reason)), "{text}: {:?}", parse(text));
        }
    }

    #[test]
    fn printed_times_are_read_back_and_no_text_panics() {
        let pieces: Vec<&str> =
            "0|1|12|9999|2030-01-31|14:05|:|-|+|/|.|,|T|Z| | | |@|ago|y|pm|jan|local|utc|yesterday|é"
                .split('|')
                .collect();
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..5_000 {
            let stamp = UnixTime(rng.random_range(0..1 << 42));
            assert_eq!(parse(&stamp.to_string()), Ok(Moment::Time(stamp)));
            let count = rng.random_range(1..8);
            let text: String = (0..count).map(|_| pieces[rng.random_range(0..pieces.len())]).collect();
            if let Ok(Moment::Time(stamp)) = parse(&text) {
                assert_eq!(parse(&stamp.to_string()), Ok(Moment::Time(stamp)), "{text}");
            }
        }
    }
}
