//! The part `reads`: `GET` with quorum reads, beside the same program with its lease, and beside one Valkey.

use std::time::Duration;

use comfy_table::Table;
use comfy_table::presets::ASCII_MARKDOWN;

use crate::standalone::{KEY, KEYS, Load, PORTS};
use crate::systems::{Kind, System, synced_peer};
use crate::table::{median, rounded};

const QUORUM: &[&str] = &["--reads", "quorum"];
const LEASE: &[&str] = &["--reads", "lease"];

pub(crate) fn measure(duration: Duration) -> Table {
    let start = |program: &str, options| System::start_with_options(Kind::Leasekv, program, options, Duration::ZERO);
    let (program, peer) = (Kind::Leasekv.program(), synced_peer());
    let mut systems = vec![start(program, QUORUM), start(program, LEASE), System::start(peer)];
    let mut others = vec!["lease", peer.name()];
    if let Ok(release) = std::env::var("BENCH_RELEASE") {
        systems.push(start(&release, QUORUM));
        others.push("release, quorum");
    }
    systems.iter_mut().for_each(|system| system.fill(KEYS));

    let mut table = Table::new();
    let header = ["", "quorum"].iter().chain(&others).map(|name| (*name).to_owned());
    table.load_style(ASCII_MARKDOWN).set_header(header.chain(others.iter().map(|name| format!("over {name}"))));
    for (port, address) in PORTS {
        for (what, connections, pipeline) in
            [("1 connection", 1, 1), ("64", 64, 1), ("64 with pipelines of 16", 64, 16)]
        {
            let load = Load { command: &["GET", KEY], connections, pipeline, keys: KEYS, address };
            let names = [format!("GET/s at {port}, {what}"), "  processor time of all servers for one, µs".to_owned()];
            for (name, figures) in names.into_iter().zip(load.compare(&mut systems, duration)) {
                let medians = figures.0.iter().map(|rounds| rounded(median(rounds.iter().copied())));
                let ratios = (1..systems.len()).map(|other| figures.ratio(other));
                table.add_row([name].into_iter().chain(medians).chain(ratios));
            }
        }
    }
    table
}
