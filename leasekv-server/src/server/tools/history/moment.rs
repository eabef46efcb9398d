//! Parses the values of `--since` and `--until`: a log index, `now`, or a time.
//!
//! Operators often copy a time from a log or from another program, so many formats are accepted: RFC 3339, `@` with a
//! Unix time, a relative time such as `10 minutes ago`, and free-form words such as `Thu Jan 31 14:05 UTC`. A wrong
//! guess would restore the wrong data, so an ambiguous value is rejected. Examples are a time without a zone, and a
//! local time that occurs twice when daylight saving time ends.

use std::fmt;

use jiff::civil::{Date, Time};
use jiff::tz::{Offset, TimeZone};
use jiff::{Span, Timestamp, Zoned};

use crate::server::config::values::read_duration;
use crate::server::process::machine;
use leasekv::consensus::Index;
use leasekv::text::excerpt;

const EXPECTED: &str = "expected the index of an entry, or a time such as 2030-01-31T14:05:00Z, \
                        '2030-01-31 15:05 +01:00', '14:05 UTC', '15:05 local' or '10 minutes ago'";
const ZONES: &str = "UTC, local, an offset such as +01:00, or a name such as Europe/Berlin";
const WEEKDAYS: &str = "monday tuesday wednesday thursday friday saturday sunday";
const MONTHS: &str = "january february march april may june july august september october november december";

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
    Index(Index),
    Time(UnixTime),
    /// The end of the log.
    Now,
}

impl Moment {
    /// Parses the value of the option `name`. Relative and local times use this machine's clock and time zone.
    pub(super) fn read(name: &str, text: &str) -> Result<Moment, String> {
        let now = UnixTime::now().timestamp().unwrap_or_default();
        let parsed = Moment::parse(text, now, TimeZone::try_system().ok().as_ref());
        parsed.map_err(|problem| format!("--{name} {:?}: {problem}", excerpt(text, 80)))
    }

    fn parse(text: &str, now: Timestamp, local: Option<&TimeZone>) -> Result<Moment, String> {
        // Lines of the server's log begin with `[` and the time, and operators may copy both.
        let text = text.trim().trim_start_matches('[').to_lowercase();
        let time = if text == "now" {
            return Ok(Moment::Now);
        } else if text.bytes().all(|byte| byte.is_ascii_digit()) {
            let index = text.parse().ok().filter(|index| *index > 0);
            return index.map(|index| Moment::Index(Index(index))).ok_or_else(|| EXPECTED.to_owned());
        } else if let Some(seconds) = text.strip_prefix('@') {
            Timestamp::strptime("%s%.f", seconds).ok()
        } else if let Some(duration_text) = text.strip_suffix("ago").or(text.strip_prefix('-'))
            // America/Chicago ends with "ago", too.
            && !text.contains('/')
        {
            before(now, &duration_text.trim().replace(" and ", " "))
        } else if let Ok(time) = text.parse() {
            if text.contains('[') && text.parse::<Zoned>().is_err() && !jiff::tz::db().is_definitively_empty() {
                return Err(
                    "the time zone in brackets is unknown on this machine, or does not match the offset".to_owned()
                );
            }
            Some(time)
        } else {
            Some(Fields::read(&text).ok_or(EXPECTED)?.resolve(now, local)?)
        };
        Ok(Moment::Time(UnixTime(time.ok_or(EXPECTED)?.as_millisecond().try_into().unwrap_or(0))))
    }
}

/// Subtracts a duration such as `10m`, `1 hour 30 minutes` or `a day` from `now`.
fn before(now: Timestamp, duration_text: &str) -> Option<Timestamp> {
    if let Some(duration) = read_duration(duration_text) {
        return now.checked_sub(duration).ok();
    }
    let one = duration_text.strip_prefix("a ").or(duration_text.strip_prefix("an ")).map(|unit| format!("1 {unit}"));
    let span = one.as_deref().unwrap_or(duration_text).parse::<Span>().ok().filter(|span| !span.is_negative())?;
    Some(now.to_zoned(TimeZone::UTC).checked_sub(span).ok()?.timestamp())
}

/// The fields of a free-form date and time. Its words may come in any order.
#[derive(Debug, Default)]
struct Fields<'t> {
    year: Option<i16>,
    month: Option<i8>,
    day: Option<i8>,
    /// Monday is 0.
    weekday: Option<i8>,
    days_ago: Option<i8>,
    time: Option<Time>,
    is_afternoon: Option<bool>,
    /// The time zones. Some programs print two, as in `+0100 CET`; both must then give the same instant.
    zones: Vec<&'t str>,
}

/// Sets a field. Returns `None` if it has a value already.
fn set<T>(field: &mut Option<T>, value: T) -> Option<()> {
    field.replace(value).is_none().then_some(())
}

/// The position of the name in `names` that `word` abbreviates.
fn position(names: &str, word: &str) -> Option<usize> {
    names.split(' ').position(|name| word.len() >= 3 && name.starts_with(word))
}

impl<'t> Fields<'t> {
    fn read(text: &'t str) -> Option<Fields<'t>> {
        let mut fields = Fields::default();
        let mut words = text.split_whitespace().map(|word| word.trim_end_matches([',', '.', ']'])).peekable();
        while let Some(word) = words.next() {
            match (word.parse(), words.peek()) {
                (Ok(hour), Some(&("am" | "pm" | "a.m" | "p.m"))) => fields.set_hour(hour)?,
                _ => fields.add(word)?,
            }
        }
        (fields.time.is_some() || fields.day.is_some() || fields.days_ago.is_some()).then_some(fields)
    }

    fn set_hour(&mut self, hour: i8) -> Option<()> {
        set(&mut self.time, Time::new(hour, 0, 0, 0).ok()?)
    }

    fn add(&mut self, word: &'t str) -> Option<()> {
        if let Some(month) = position(MONTHS, word) {
            return set(&mut self.month, month as i8 + 1);
        }
        if let Some(weekday) = position(WEEKDAYS, word) {
            return set(&mut self.weekday, weekday as i8);
        }
        match word {
            "" | "at" | "on" | "of" => Some(()),
            "noon" | "midnight" => self.set_hour(12).and(set(&mut self.is_afternoon, word == "noon")),
            "today" | "yesterday" => set(&mut self.days_ago, i8::from(word == "yesterday")),
            "am" | "pm" | "a.m" | "p.m" => set(&mut self.is_afternoon, word.starts_with('p')),
            _ if word.starts_with(|first: char| first.is_ascii_digit()) => self.add_numbers(word),
            _ => (self.zones.len() < 2).then(|| self.zones.push(word)),
        }
    }

    /// Adds a word that begins with a digit: a date, a time of day, a year or a day of the month. A suffix, such as the
    /// zone in `14:05z`, is parsed as a further word.
    fn add_numbers(&mut self, word: &'t str) -> Option<()> {
        let end_of = |allowed: &str| word.find(|next: char| !next.is_ascii_digit() && !allowed.contains(next));
        let split = |allowed| word.split_at(end_of(allowed).unwrap_or(word.len()));
        let (number, rest) = split("");
        match (number.len(), rest.chars().next()) {
            (4, Some('-' | '/')) => {
                let (date, rest) = split("-/");
                let [year, month, day] = date.split(['-', '/']).collect::<Vec<_>>()[..] else { return None };
                set(&mut self.year, year.parse().ok()?)?;
                set(&mut self.month, month.parse().ok()?)?;
                set(&mut self.day, day.parse().ok()?)?;
                self.add(rest.strip_prefix(['t', '_']).unwrap_or(rest))
            }
            (1 | 2, Some(':')) => {
                let (time, rest) = split(":.,");
                set(&mut self.time, format!("{}{time}", "0".repeat(2 - number.len())).parse().ok()?)?;
                self.add(rest)
            }
            (1 | 2, _) if matches!(rest, "am" | "pm" | "a.m" | "p.m") => {
                self.set_hour(number.parse().ok()?).and(self.add(rest))
            }
            (4, None) => set(&mut self.year, number.parse().ok()?),
            (1 | 2, _) if matches!(rest, "" | "st" | "nd" | "rd" | "th") => set(&mut self.day, number.parse().ok()?),
            _ => None,
        }
    }

    fn resolve(&self, now: Timestamp, local: Option<&TimeZone>) -> Result<Timestamp, String> {
        let mut times = self.zones.iter().map(|name| self.resolve_in(name, now, local));
        let time = times.next().ok_or_else(|| format!("the time has no zone: add {ZONES}"))??;
        match times.next().transpose()? {
            Some(other) if other != time => Err("expected one time zone, but found two that differ".to_owned()),
            _ => Ok(time),
        }
    }

    /// Converts the fields to an instant in the time zone `name`. A time without a date, or a date without a year,
    /// means its most recent occurrence.
    fn resolve_in(&self, name: &str, now: Timestamp, local: Option<&TimeZone>) -> Result<Timestamp, String> {
        let unknown = || format!("{:?} is unknown here, or ambiguous. A time zone is {ZONES}", excerpt(name, 80));
        let named = read_zone(name);
        let zone = named.as_ref().or(local).ok_or_else(unknown)?;
        let present = zone.to_datetime(now);
        let time = self.time_of_day().ok_or(EXPECTED)?;
        let is_ahead = |date: &Date| zone.to_timestamp(date.to_datetime(time)).is_ok_and(|first| first > now);
        let date = match (self.year, self.month, self.day, self.days_ago) {
            (Some(year), Some(month), Some(day), None) => Date::new(year, month, day),
            (None, Some(month), Some(day), None) => match Date::new(present.year(), month, day) {
                Ok(date) if !is_ahead(&date) => Ok(date),
                _ => Date::new(present.year() - 1, month, day),
            },
            (None, None, None, Some(1)) => present.date().yesterday(),
            (None, None, None, None) if is_ahead(&present.date()) => present.date().yesterday(),
            (None, None, None, _) => Ok(present.date()),
            _ => return Err(EXPECTED.to_owned()),
        };
        let date = date.map_err(|_| "there is no such date")?;
        if self.weekday.is_some_and(|weekday| weekday != date.weekday().to_monday_zero_offset()) {
            return Err(format!(
                "the weekday does not match the date: {}. Give the date that you mean",
                date.strftime("%F is a %A")
            ));
        }
        let civil = zone.to_ambiguous_timestamp(date.to_datetime(time));
        if named.is_none() && name != "local" {
            // An abbreviation such as IST has several meanings, so it is accepted only if it is the abbreviation of
            // this machine's own time zone on that date.
            let is_own = |time: &Timestamp| zone.to_offset_info(*time).abbreviation().eq_ignore_ascii_case(name);
            return [civil.earlier(), civil.later()].into_iter().flatten().find(is_own).ok_or_else(unknown);
        }
        if civil.is_ambiguous() {
            return Err("that local time is ambiguous or does not exist, because the clocks were changed: give an offset such as +01:00".to_owned());
        }
        civil.unambiguous().map_err(|_| EXPECTED.to_owned())
    }

    fn time_of_day(&self) -> Option<Time> {
        let time = self.time.unwrap_or_default();
        match self.is_afternoon {
            None => Some(time),
            Some(_) if !(1..=12).contains(&time.hour()) => None,
            Some(is_afternoon) => time.with().hour(time.hour() % 12 + 12 * i8::from(is_afternoon)).build().ok(),
        }
    }
}

/// Parses a time zone that does not depend on this machine's settings: an IANA name, UTC, or a fixed offset.
fn read_zone(name: &str) -> Option<TimeZone> {
    if name.contains('/') {
        return TimeZone::get(name).ok();
    }
    let offset = name.strip_prefix("utc").or(name.strip_prefix("gmt")).unwrap_or(name);
    if offset.is_empty() || name == "z" {
        return Some(TimeZone::UTC);
    }
    let digits = offset.strip_prefix(['+', '-'])?;
    let compact = || digits.split_at_checked(2).filter(|_| digits.len() == 4);
    let (hours, minutes) = digits.split_once(':').or_else(compact).unwrap_or((digits, "0"));
    let number = |text: &str, limit| text.parse::<u8>().ok().filter(|it| *it < limit).map(i32::from);
    let seconds = number(hours, 24)? * 3_600 + number(minutes, 60)? * 60;
    Offset::from_seconds(if offset.starts_with('-') { -seconds } else { seconds }).ok().map(TimeZone::fixed)
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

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
            "2030/1/31 15:05:00 +0100",
            "2030-01-31 9:05 -05",
            "2030-01-31 19:35 UTC+5:30",
            "2030-01-31 10:35 -03:30",
            "2030-01-31 13:20 -0045",
            "Thu 2030-01-31 15:05:00 CET",
            "Thu Jan 31 14:05:00 UTC 2030",
            "Thu, 31 Jan 2030 14:05:00 GMT",
            "Jan 31 15:05:00 local",
            "January 31, 2030 at 2:05 PM UTC",
            "Thursday 14:05 UTC",
            "Fri 01:05 +11",
            "2:05 p.m. UTC on Thu. 31st of Jan.",
            "2030-01-31 15:05:00 +0100 CET",
            "24 minutes and 60 seconds ago",
            "14:05Z",
            "15:05+01:00",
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
            ("Wed 14:31 UTC", "2030-01-30T14:31"),
            ("Jan 5 3 pm UTC", "2030-01-05T15:00"),
            ("yesterday at noon UTC", "2030-01-30T12:00"),
            ("midnight UTC", "2030-01-31T00:00"),
            ("12am UTC", "2030-01-31T00:00"),
            ("Jul 1 12:00 local", "2029-07-01T10:00"),
            ("2030-01-31 local", "2030-01-30T23:00"),
            ("2029-10-28 02:30 CET", "2029-10-28T01:30"),
            ("an hour ago", "2030-01-31T13:30"),
            ("1 day 2h ago", "2030-01-30T12:30"),
        ] {
            assert_eq!(shown(text), format!("{expected}:00.000Z"), "{text}");
        }
        assert_eq!((parse("1405"), parse("Now")), (Ok(Moment::Index(Index(1405))), Ok(Moment::Now)));
    }

    #[test]
    fn a_time_in_the_hour_that_is_being_repeated_is_not_yesterdays() {
        let local = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").expect("a zone");
        let parse = |text| Moment::parse(text, "2029-10-28T02:10+01:00".parse().expect("a time"), Some(&local));
        assert_eq!(parse("02:30 CEST"), parse("40 minutes ago"));
        assert!(parse("02:30 local").is_err_and(|problem| problem.contains("clocks were changed")));
    }

    #[test]
    fn names_of_zones_count_if_the_machine_knows_them() {
        let is_known = TimeZone::get("America/Chicago").is_ok();
        assert_eq!(parse("8:05 America/Chicago") == parse("14:05Z"), is_known);
        assert_eq!(parse("2030-01-31T15:05+01:00[America/Chicago]").is_err(), is_known);
    }

    #[test]
    fn nothing_is_guessed() {
        for (text, reason) in [
            ("2030-01-31T14:05:00", "has no zone"),
            ("2030-01-31 14:05", "has no zone"),
            ("2030-01-31", "has no zone"),
            ("14:05", "has no zone"),
            ("yesterday", "has no zone"),
            ("Saturday 13:01:44 UTC", "2030-01-31 is a Thursday"),
            ("Thu 14:31 UTC", "2030-01-30 is a Wednesday"),
            ("Fri Jan 31 14:05:00 UTC 2030", "weekday does not match"),
            ("Thu yesterday 14:05 UTC", "weekday does not match"),
            ("Wed Thu 14:05 UTC", "expected"),
            ("last Thursday 14:05 UTC", "\"last\" is unknown"),
            ("14:05 IST", "unknown here"),
            ("14:05 CEST", "unknown here"),
            ("14:05 Mars/Olympus", "unknown here"),
            ("2029-10-28 02:30 local", "clocks were changed"),
            ("2029-03-25 02:30 local", "clocks were changed"),
            ("2030-02-30 14:05 UTC", "no such date"),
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
