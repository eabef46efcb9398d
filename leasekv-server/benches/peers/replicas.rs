//! Compares leasekv with a Valkey that also keeps three durable copies: writes and failovers.

use std::thread;
use std::time::Duration;

use comfy_table::Table;
use comfy_table::presets::ASCII_MARKDOWN;

use crate::load::{Load, Until};
use crate::outage::{Fault, outage};
use crate::resp::Wait;
use crate::standalone::take_turns;
use crate::systems::{Kind, System};
use crate::table::{median, rounded};
use crate::{KEYS, ROUNDS};

/// A part of this benchmark, which takes the length of each measurement.
pub(crate) type Part = fn(Duration) -> Table;

pub(crate) const PARTS: [(&str, Part); 7] = [
    ("replicas", writes),
    ("sentinels", outages),
    ("distance", crate::distance::latencies),
    ("uses", crate::uses::replicated),
    ("uses-alone", crate::uses::alone),
    ("groups", crate::groups::measure),
    ("syncs", crate::syncs::latencies),
];

fn table(header: &[&str]) -> Table {
    let mut table = Table::new();
    table.load_style(ASCII_MARKDOWN).set_header(header);
    table
}

/// The median and the range.
fn spread(figures: impl Iterator<Item = f64>) -> String {
    let mut all: Vec<f64> = figures.collect();
    all.sort_by(f64::total_cmp);
    format!("{:.0} ({:.0} to {:.0})", all[all.len() / 2], all[0], all[all.len() - 1])
}

/// The pause before each failure. The pauses differ, so that the failures meet the Sentinels' timers in all phases.
/// With a duration below a second, there are fewer failures.
fn pauses(duration: Duration) -> impl Iterator<Item = Duration> {
    let failures = (ROUNDS as f64 * duration.as_secs_f64().min(1.0)).ceil() as u32;
    (0..failures).map(move |number| Duration::from_secs(1) * number / failures)
}

fn writes(duration: Duration) -> Table {
    let mut table = table(&["", "", "SETs/s", "p50, ms", "p99, ms", "processor, µs", "leasekv's rate over it"]);
    let replicated = [Wait::Sync, Wait::Both, Wait::Receipt].map(Kind::ValkeyReplicated);
    let kinds = [Kind::Leasekv, Kind::ValkeySynced].into_iter().chain(replicated);
    let mut systems: Vec<System> = kinds.map(System::start).collect();
    for (what, connections, pipeline) in
        [("1 connection", 1, 1), ("64 connections", 64, 1), ("64 with pipelines of 16", 64, 16)]
    {
        let load = Load { connections, pipeline, keys: KEYS, until: Until::Elapsed(duration) };
        let all = take_turns(&mut systems, ROUNDS, |_, system| {
            let measured = system.load(&load);
            [measured.per_second, measured.median_ms, measured.p99_ms, measured.cpu_us]
        });
        for (position, system) in systems.iter().enumerate() {
            let mut row = vec![if position == 0 { what } else { "" }.to_owned(), system.kind.name().to_owned()];
            row.extend(all.iter().map(|figures| rounded(median(figures.0[position].iter().copied()))));
            row.push(if position == 0 { String::new() } else { all[0].ratio(position) });
            table.add_row(row);
        }
    }
    table
}

/// Each failure gets new servers, because Sentinels take long to bring a former master back.
fn outages(duration: Duration) -> Table {
    let mut table = table(&["outage, ms", "after kill -9", "after SIGSTOP"]);
    for kind in [Kind::Leasekv, Kind::ValkeyReplicated(Wait::Never), Kind::ValkeyReplicated(Wait::Both)] {
        let [killed, frozen] = [System::kill as Fault, System::freeze].map(|fault| {
            spread(pauses(duration).map(|pause| {
                let mut system = System::start(kind);
                if kind != Kind::Leasekv {
                    system.start_sentinels();
                }
                thread::sleep(pause);
                outage(&mut system, fault).as_secs_f64() * 1e3
            }))
        });
        table.add_row([kind.name(), &killed, &frozen]);
    }
    table
}
