//! The commands `SLOWLOG` and `LATENCY`, which report slow requests and latency spikes at this member.
//!
//! An *operator* is a client of `--listen` that is not logged in as a user from `--users-file`.

use std::fmt::Write;

use super::caller::Caller;
use crate::redis::statistics::{Sender, Statistics};
use crate::redis::{Error, Reply, Spec};
use crate::server::process::machine::unix_time;
use crate::server::session::connections::Connections;
use crate::server::session::delays::{Delays, Event, History};
use crate::server::session::shared::Shared;

/// The length of the longest bar in `LATENCY GRAPH`.
const BAR_COLUMNS: u64 = 60;

/// Fills in the timestamp and the client's address and name in new slow log entries, which at first have only a
/// connection ID. Pass `caller` while a client is being served, because its connection is not in `shared.connections`
/// then.
pub(crate) fn add_clients_to_slow_log(shared: &Shared, caller: Option<&Caller<'_>>) {
    shared.statistics().slow_log().complete(|id| {
        let own = caller.filter(|served| served.connection_id == id).map(|served| (served.from, &*served.client));
        let other = shared.connections.get(Connections::index_of(id)).filter(|connection| connection.id == id);
        let found = own.or(other.and_then(|connection| Some((connection.from, connection.client()?))));
        let (address, name) = found.map(|(from, client)| (from.to_string(), client.name.clone())).unwrap_or_default();
        // If applications have their own credentials, they must not see operators' requests. An entry is then public
        // only if its client is still connected, and is not an operator.
        let is_public = !shared.hides_operators() || found.is_some_and(|(_, client)| !client.is_operator());
        (Sender { unix_seconds: unix_time().as_secs(), address, name }, is_public)
    });
}

pub(super) fn slow_log(caller: &mut Caller<'_>, spec: &Spec, args: &[&[u8]], shared: &Shared) {
    add_clients_to_slow_log(shared, Some(caller));
    let is_operator = caller.client.is_operator();
    caller.reply(|reply| shared.statistics().slow_log().answer_for(is_operator, spec, args, reply));
}

/// Answers a subcommand of `LATENCY`.
pub(super) fn answer(spec: &Spec, args: &[&[u8]], shared: &Shared, reply: &mut Reply<'_>) {
    let (mut delays, names) = (shared.metrics.delays.borrow_mut(), &args[2..]);
    let is_named = |event: &Event| names.iter().any(|name| name.eq_ignore_ascii_case(event.name().as_bytes()));
    let named = delays.events.iter().find(|(event, _)| is_named(event));
    match spec.name {
        "latency|latest" => {
            reply.array(delays.events.len());
            for (event, history) in &delays.events {
                let last = history.samples.back().copied().unwrap_or_default();
                reply.array(4);
                reply.bulk(event.name().as_bytes());
                [last.unix_seconds, last.ms, history.max_ms]
                    .iter()
                    .for_each(|value| reply.integer(value.cast_signed()));
            }
        }
        "latency|history" => {
            reply.array(named.map_or(0, |(_, history)| history.samples.len()));
            for sample in named.iter().flat_map(|(_, history)| &history.samples) {
                reply.array(2);
                reply.integer(sample.unix_seconds.cast_signed());
                reply.integer(sample.ms.cast_signed());
            }
        }
        "latency|graph" => match named {
            Some((event, history)) => reply.verbatim(&graph(*event, history)),
            None => reply.error(&Error::from_template("ERR No samples available for event '%'", names)),
        },
        "latency|reset" => {
            let before = delays.events.len();
            delays.events.retain(|event, _| !names.is_empty() && !is_named(event));
            reply.count(before - delays.events.len());
        }
        "latency|doctor" => reply.verbatim(&report(&delays)),
        _ => histograms(names, shared.statistics(), reply),
    }
}

/// Replies to `LATENCY HISTOGRAM` for the named commands and their subcommands, or for all commands if `names` is
/// empty.
fn histograms(names: &[&[u8]], statistics: &Statistics, reply: &mut Reply<'_>) {
    let is_wanted = |spec: &Spec| {
        let own = [spec.name, spec.name.split('|').next().unwrap_or_default()];
        names.is_empty() || names.iter().any(|name| own.iter().any(|known| name.eq_ignore_ascii_case(known.as_bytes())))
    };
    let all = statistics.commands().map(|(spec, usage)| (spec, usage.durations()));
    let all: Vec<_> = all.filter(|(spec, histogram)| histogram.count() > 0 && is_wanted(spec)).collect();
    reply.map(all.len());
    for (spec, histogram) in all {
        reply.bulk(spec.name.as_bytes());
        reply.map(2);
        reply.bulk(b"calls");
        reply.integer(histogram.count().cast_signed());
        reply.bulk(b"histogram_usec");
        let bounds = histogram.by_doublings();
        reply.map(bounds.len());
        for (micros, count) in bounds {
            reply.integer(micros.cast_signed());
            reply.integer(count.cast_signed());
        }
    }
}

/// Builds the reply to `LATENCY GRAPH`: the same heading as in Redis, followed by one bar per sample.
fn graph(event: Event, history: &History) -> String {
    let lengths = || history.samples.iter().map(|sample| sample.ms);
    let (high, low) = (lengths().max().unwrap_or(1), lengths().min().unwrap_or(1));
    let (name, max, now) = (event.name(), history.max_ms, unix_time().as_secs());
    let mut text = format!("{name} - high {high} ms, low {low} ms (all time high {max} ms)\n{}\n", "-".repeat(80));
    for sample in &history.samples {
        let bar = "#".repeat((sample.ms * BAR_COLUMNS).div_ceil(high) as usize);
        let age = now.saturating_sub(sample.unix_seconds);
        writeln!(text, "{age:>6} s ago {:>5} ms {bar}", sample.ms).expect("a string takes anything");
    }
    text
}

/// Builds the reply to `LATENCY DOCTOR`.
fn report(delays: &Delays) -> String {
    let mut text = match (delays.threshold_ms, delays.events.is_empty()) {
        (0, _) => {
            "The latency monitor is off. CONFIG SET latency-monitor-threshold MILLISECONDS turns it on.\n".to_owned()
        }
        (ms, true) => format!("Nothing has taken {ms} ms or longer at this member.\n"),
        (ms, false) => format!("These events have taken {ms} ms or longer at this member.\n"),
    };
    for (event, History { samples, max_ms }) in &delays.events {
        let advice = match event {
            Event::Sync => "Every write waits for a sync. Use a local SSD that no other program keeps busy.",
            Event::Command => "All clients wait while a command runs. SLOWLOG GET shows the requests.",
            Event::Commit => "Writes have waited for a quorum's disks, the network, a long command or an election.",
            Event::FastCommand => {
                "Unless their values are large, the process has lacked a processor or was swapped out."
            }
        };
        let (name, count) = (event.name(), samples.len() as u64);
        let mean = samples.iter().map(|sample| sample.ms).sum::<u64>() / count.max(1);
        writeln!(text, "\n{name}: {count} latency spikes (average {mean} ms, longest ever {max_ms} ms).\n{advice}")
            .expect("a string takes anything");
    }
    text
}
