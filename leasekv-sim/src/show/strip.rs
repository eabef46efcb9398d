//! A text chart of a run: the leader, faults and the number of waiting requests, with one column for each slice of
//! time.
//!
//! This module only draws. The chart adapts to the terminal's width, down to a minimum size.

use std::time::Duration;

use super::paint::Paint;
use crate::fault::FaultKind;
use crate::record::timeline::{Reign, Timeline};
use crate::verdict::report::Report;
use leasekv::id::Id;

/// The width of the row names, in columns.
const NAMES: usize = 12;
/// The chart's width in columns when the output is not a terminal.
const WIDTH: usize = 80;
/// The chart's maximum width in columns, however wide the terminal is.
const MAX_WIDTH: usize = 120;
/// The minimum number of time slices (one per column). A chart with fewer would be too coarse to be useful.
const MIN_SLICES: usize = 20;
/// The chart counts a request as waiting only if it takes at least this long. Without faults, a request takes about a
/// millisecond.
const MIN_WAIT: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug)]
pub(crate) struct ChartStyle {
    /// The terminal's width; `None` if the output is not a terminal.
    pub columns: Option<u16>,
    /// Whether the chart may use non-ASCII characters.
    pub unicode: bool,
    pub paint: Paint,
}

/// Draws a run as a text chart. Returns an empty string if the run's duration is zero.
pub(crate) fn chart(report: &Report, style: ChartStyle) -> String {
    let total = report.duration;
    if total.is_zero() {
        return String::new();
    }
    let width = style.columns.map_or(WIDTH, usize::from).min(MAX_WIDTH);
    let slices = width.saturating_sub(NAMES + 1).max(MIN_SLICES);
    let slices = Slices { count: slices, total };
    let timeline = &report.timeline;
    let mut legend = vec![leader_legend(report.config.roster().replicas())];
    let leaders = leaders(report, &slices, style);
    if leaders.len() > 1 {
        legend.push("also: claims to lead, too".to_owned());
    }
    let (faults, named) = faults(timeline, &slices, style);
    legend.extend(named);
    let waiting = waiting(timeline, &slices, style);
    let mut text = format!("\n{}\n", style.paint.heading("## Over Time"));
    let mut rows = vec![("s", axis(&slices))];
    rows.extend(std::iter::once("leader").chain(std::iter::repeat("also")).zip(leaders));
    rows.extend([("faults", faults), ("unanswered", waiting)]);
    for (name, row) in rows {
        let row = row.trim_end();
        text.push_str(format!("{name:<NAMES$}{row}").trim_end());
        text.push('\n');
    }
    legend.push("unanswered: requests that wait for 50 ms or more, + from 10 on".to_owned());
    for line in wrapped(legend.iter().map(String::as_str), "; ", width) {
        text.push_str(&line);
        text.push('\n');
    }
    text
}

/// Whether the terminal supports more than ASCII, according to the environment variables.
pub(crate) fn supports_unicode() -> bool {
    let set = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let locale = set("LC_ALL").or_else(|| set("LC_CTYPE")).or_else(|| set("LANG"));
    locale.is_some_and(|locale| {
        let locale = locale.to_ascii_lowercase();
        locale.contains("utf-8") || locale.contains("utf8")
    })
}

/// The division of a run into equal slices of time.
struct Slices {
    count: usize,
    total: Duration,
}

impl Slices {
    fn of(&self, time: Duration) -> usize {
        let share = time.as_secs_f64() / self.total.as_secs_f64();
        ((share * self.count as f64) as usize).min(self.count - 1)
    }

    fn begin(&self, slice: usize) -> Duration {
        self.total.mul_f64(slice as f64 / self.count as f64)
    }
}

/// Returns the time axis, with as many labels in seconds as fit.
fn axis(slices: &Slices) -> String {
    let seconds = slices.total.as_secs_f64();
    let step = [1, 2, 5, 10, 20, 60, 120, 300, 600, 1800, 3600]
        .into_iter()
        .find(|step| *step as f64 / seconds * slices.count as f64 >= 6.0)
        .unwrap_or(36_000);
    let mut row = vec![' '; slices.count];
    for second in (0..=seconds as u64).step_by(step) {
        let digits = second.to_string();
        let at = slices.of(Duration::from_secs(second));
        if at + digits.len() <= slices.count {
            row.splice(at..at + digits.len(), digits.chars());
        }
    }
    row.into_iter().collect()
}

/// Returns the legend for the chart's leader row, which shows each leader as one character.
fn leader_legend(replicas: usize) -> String {
    let same = "leader: the last digit of its ID";
    match replicas.checked_sub(17).map(|last| last as u32 + 16) {
        None => same.to_owned(),
        Some(last) => format!("{same}, G to {} for 0010 to {last:04X}", symbol(last)),
    }
}

/// Returns a replica's symbol in the chart: its index as a base-36 digit (0 to 9, then A to Z).
fn symbol(replica: u32) -> char {
    let digit = char::from_digit(replica % 36, 36).unwrap_or('?');
    digit.to_ascii_uppercase()
}

/// Returns who claimed to lead. If no replica ever named itself, returns whom the others named.
fn reigns(timeline: &Timeline, end: Duration) -> Vec<Reign> {
    if !timeline.claims.is_empty() {
        return timeline.claims.reigns(&timeline.faults, end);
    }
    let ends = timeline.leaders.iter().skip(1).map(|next| next.time).chain([end]);
    timeline.leaders.iter().zip(ends).map(|(it, to)| Reign { leader: it.leader, from: it.time, to }).collect()
}

/// Returns the row of the newest leader, and further rows if others lead at the same time.
fn leaders(report: &Report, slices: &Slices, style: ChartStyle) -> Vec<String> {
    let roster = report.config.roster();
    // For each slice, the replicas that led in it and for how long, the newest leader first.
    let mut led: Vec<Vec<(usize, Duration)>> = vec![Vec::new(); slices.count];
    for Reign { leader, from, to } in reigns(&report.timeline, slices.total).into_iter().rev() {
        let Some(leader) = roster.replica_index(leader) else { continue };
        for (slice, led) in led.iter_mut().enumerate().take(slices.of(to) + 1).skip(slices.of(from)) {
            let time = slices.begin(slice + 1).min(to).saturating_sub(slices.begin(slice).max(from));
            match led.iter_mut().find(|(known, _)| *known == leader) {
                Some((_, sum)) => *sum += time,
                None => led.push((leader, time)),
            }
        }
    }
    let width = slices.begin(1);
    for led in &mut led {
        let without_leader = width.saturating_sub(led.iter().map(|(_, time)| *time).sum());
        let longest = led.iter().copied().max_by_key(|(_, time)| *time).filter(|(_, time)| *time > without_leader);
        // Two replicas that each led for more than half of a slice did so at the same time.
        led.retain(|it| it.1 > width / 2 || Some(*it) == longest);
    }
    let nobody = if style.unicode { "·" } else { "." };
    let row = |row: usize| -> String {
        let signs = led.iter().map(|led| match led.get(row) {
            Some(&(leader, _)) => style.paint.palette(leader, &symbol(leader as u32).to_string()),
            None => if row == 0 { nobody } else { " " }.to_owned(),
        });
        signs.collect()
    };
    (0..led.iter().map(Vec::len).fold(1, usize::max)).map(row).collect()
}

fn faults(timeline: &Timeline, slices: &Slices, style: ChartStyle) -> (String, Vec<String>) {
    let (line, wave) = if style.unicode { ('─', '┄') } else { ('=', '-') };
    let mut row = vec![' '; slices.count];
    let mut legend: Vec<String> = Vec::new();
    let mut name = |text: String| {
        if !legend.contains(&text) {
            legend.push(text);
        }
    };
    let mut split: Option<usize> = None;
    let mut paused: Vec<(Id, usize)> = Vec::new();
    let mut splits = Vec::new();
    // Draw partitions and pauses first. They span several columns, and would otherwise cover events such as kills.
    for fault in &timeline.faults {
        let at = slices.of(fault.time);
        match &fault.kind {
            FaultKind::Split(_) | FaultKind::Cut { .. } => split = split.or(Some(at)),
            FaultKind::Heal => splits.extend(split.take().map(|from| (from, at))),
            FaultKind::Pause { replica } => {
                if paused.iter().all(|(id, _)| id != replica) {
                    paused.push((*replica, at));
                }
            }
            FaultKind::Start { .. } => {}
            FaultKind::Resume { replica } | FaultKind::Kill { replica, .. } | FaultKind::Died { replica } => {
                if let Some(position) = paused.iter().position(|(id, _)| id == replica) {
                    let (_, from) = paused.swap_remove(position);
                    row[from..at].fill(wave);
                }
            }
        }
    }
    for (_, from) in paused {
        row[from..].fill(wave);
    }
    splits.extend(split.map(|from| (from, slices.count)));
    for (from, to) in splits {
        row[from..to].fill(line);
    }
    for fault in &timeline.faults {
        let (sign, meaning) = match &fault.kind {
            FaultKind::Kill { .. } => ('X', "X kill".to_owned()),
            FaultKind::Died { .. } => ('!', "! died by itself".to_owned()),
            FaultKind::Start { .. } => ('A', "A restarted".to_owned()),
            FaultKind::Pause { .. } => ('P', format!("P{wave} pause")),
            FaultKind::Resume { .. } => ('R', "R resume".to_owned()),
            FaultKind::Split(_) => ('S', format!("S{line} split")),
            FaultKind::Cut { .. } => ('C', format!("C{line} one-way cut")),
            FaultKind::Heal => ('H', "H heal".to_owned()),
        };
        name(meaning);
        let at = slices.of(fault.time);
        // If several faults fall into one column, a replica's death takes priority.
        if !matches!(row[at], 'X' | '!') {
            row[at] = sign;
        }
    }
    let row: String = row
        .into_iter()
        .map(|sign| match sign {
            'X' | '!' => style.paint.bad(&sign.to_string()),
            _ => sign.to_string(),
        })
        .collect();
    (row, legend)
}

fn waiting(timeline: &Timeline, slices: &Slices, style: ChartStyle) -> String {
    let mut counts = vec![0usize; slices.count];
    for &(made, done) in &timeline.requests {
        let end = done.unwrap_or(slices.total);
        if end.saturating_sub(made) >= MIN_WAIT {
            counts[slices.of(made)..=slices.of(end)].iter_mut().for_each(|count| *count += 1);
        }
    }
    let nobody = if style.unicode { '·' } else { '.' };
    let row = counts.into_iter().map(|count| match count {
        0 => nobody.to_string(),
        1..10 => style.paint.warning(&count.to_string()),
        _ => style.paint.warning("+"),
    });
    row.collect()
}

/// Joins the items with `separator`, wrapping lines at `width` characters.
fn wrapped<'a>(items: impl Iterator<Item = &'a str>, separator: &str, width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for item in items {
        match lines.last_mut() {
            Some(line) if line.chars().count() + separator.len() + item.chars().count() <= width => {
                line.push_str(separator);
                line.push_str(item);
            }
            _ => lines.push(item.to_owned()),
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fault::{KillMode, Partition};
    use crate::record::timeline::{Fault, Leader};
    use crate::show::golden;

    fn drawn(columns: u16, unicode: bool) -> String {
        let s = Duration::from_secs;
        let mut report = golden::report();
        report.duration = s(40);
        let fault = |time, kind| Fault { time: s(time), kind, leader: false, text: String::new() };
        let leaders =
            [(4, Id(0)), (20, Id::UNKNOWN), (22, Id(3))].map(|(time, leader)| Leader { time: s(time), leader });
        report.timeline = Timeline {
            leaders: leaders.to_vec(),
            faults: vec![
                fault(8, FaultKind::Split(Partition::default())),
                fault(12, FaultKind::Heal),
                fault(20, FaultKind::Kill { replica: Id(0), how: KillMode::Forever }),
            ],
            requests: vec![(s(5), Some(s(5))), (s(20), Some(s(22))), (s(21), Some(s(22))), (s(36), None)],
            ..Timeline::default()
        };
        chart(&report, ChartStyle { columns: Some(columns), unicode, paint: Paint::new(false) })
    }

    #[test]
    fn leaders_faults_and_waiting_requests_stand_at_their_times() {
        let expected = "
## Over Time
s           0         10        20        30
leader      ....0000000000000000..333333333333333333
faults              S===H       X
unanswered  ....................122.............1111
leader: the last digit of its ID; S= split; H heal
X kill
unanswered: requests that wait for 50 ms or more, + from 10 on
";
        assert_eq!(drawn(53, false), expected);
    }

    #[test]
    fn leaders_at_the_same_time_have_a_row_each() {
        let mut report = golden::report();
        report.timeline = Timeline::default();
        for second in 0..20 {
            for (id, leads) in [(0, 2..16), (1, 6..20), (2, 9..12)] {
                let named = if leads.contains(&second) { Id(id) } else { Id::UNKNOWN };
                report.timeline.claims.note(Duration::from_secs(second), Id(id), named);
                report.timeline.claims.note(Duration::from_secs(second), Id(4), named);
            }
        }
        let slices = Slices { count: 20, total: Duration::from_secs(20) };
        let look = ChartStyle { columns: None, unicode: false, paint: Paint::new(false) };
        let rows = ["..000011122211111111", "      000111000     ", "         000        "];
        assert_eq!(leaders(&report, &slices, look), rows);
    }

    #[test]
    fn pauses_that_overlap_each_have_their_end() {
        let fault = |time, kind| Fault { time: Duration::from_secs(time), kind, leader: false, text: String::new() };
        let pause = |id| FaultKind::Pause { replica: Id(id) };
        let resume = |id| FaultKind::Resume { replica: Id(id) };
        let cut = FaultKind::Cut { cut: (Id(0), Id(1)) };
        let timeline = Timeline {
            faults: vec![
                fault(2, pause(1)),
                fault(4, pause(2)),
                fault(6, resume(1)),
                fault(9, resume(2)),
                fault(11, pause(2)),
                fault(12, cut),
                fault(14, FaultKind::Heal),
            ],
            ..Timeline::default()
        };
        let slices = Slices { count: 20, total: Duration::from_secs(20) };
        let look = ChartStyle { columns: None, unicode: false, paint: Paint::new(false) };
        assert_eq!(faults(&timeline, &slices, look).0, "  P-P-R--R PC=H-----");
    }

    #[test]
    fn beyond_sixteen_replicas_signs_are_explained() {
        assert_eq!(leader_legend(16), "leader: the last digit of its ID");
        let said = "leader: the last digit of its ID, G to K for 0010 to 0014";
        assert_eq!(leader_legend(21), said);
    }

    #[test]
    fn no_row_is_wider_than_the_terminal_and_ascii_stays_ascii() {
        for columns in [40, 60, 80, 100, 200] {
            let text = drawn(columns, true);
            let rows = text.lines().skip(2).take(4);
            let widest = rows.map(|row| row.chars().count()).max();
            assert!(widest < Some(usize::from(columns)), "{text}");
            assert!(text.contains("S─ split"), "{text}");
            assert!(drawn(columns, false).is_ascii());
        }
    }
}
