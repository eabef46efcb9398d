//! Explains a run that fails only because too many gets had to become puts.
//!
//! A client can read once one of its puts is acknowledged. So a get that is not its client's first request becomes a
//! put only if the client's first put is still waiting.

use std::collections::BTreeMap;
use std::time::Duration;

use super::cause::{RuleInput, join_with_and, milliseconds, seconds};
use super::diagnosis::{Diagnosis, Finding};
use super::kind::CauseKind;
use crate::verdict::costs::last_seen;
use crate::verdict::draw::Draw;
use crate::world::client::{PlannedRequest, planned_requests};

/// The number of puts that the cause's text names. The evidence has the others.
const MAX_NAMED: usize = 3;

/// When a request was made, and when it was answered with `ok`.
type Times = (Duration, Option<Duration>);

/// A client's first put, which was not yet acknowledged when the client wanted to read.
#[derive(Debug, PartialEq, Eq)]
struct LatePut {
    request: u32,
    client: usize,
    times: Times,
    /// The number and the time of the first get that became a put because of it.
    get: (u32, Duration),
    /// The number of such gets.
    gets: u64,
}

/// Puts the late puts in front of the `causes` that the other rules have found. Those become hints, because they are not
/// what failed the run. `requests` has the times of the run's requests.
pub(in crate::verdict) fn blame_late_puts(
    input: &RuleInput<'_>,
    seed: u64,
    requests: &[Times],
    causes: &mut Vec<Diagnosis>,
) {
    let late = late_puts(planned_requests(input.config, seed), requests);
    if !late.is_empty() {
        causes.retain(|cause| cause.kind != CauseKind::Rule);
        causes.iter_mut().for_each(|cause| cause.hint = true);
        causes.insert(0, cause(input, &late, Draw::of(input.config, seed, input.counters).allowed));
    }
}

/// Returns the late puts in the order in which they were made.
fn late_puts(planned: impl Iterator<Item = PlannedRequest>, requests: &[Times]) -> Vec<LatePut> {
    // For each client: its first request, and the time of its earliest `ok`.
    let mut clients: BTreeMap<usize, (u32, Option<Duration>)> = BTreeMap::new();
    let mut late: BTreeMap<u32, LatePut> = BTreeMap::new();
    for ((PlannedRequest { client, wants_get }, &(made, done)), number) in planned.zip(requests).zip(0..) {
        let (first, stored) = clients.entry(client).or_insert((number, None));
        if wants_get && number != *first && stored.is_none_or(|time| time > made) {
            let times = requests[*first as usize];
            late.entry(*first)
                .or_insert(LatePut { request: *first, client, times, get: (number, made), gets: 0 })
                .gets += 1;
        }
        *stored = stored.iter().copied().chain(done).min();
    }
    late.into_values().collect()
}

fn cause(input: &RuleInput<'_>, late: &[LatePut], allowed: u64) -> Diagnosis {
    let roster = input.config.roster();
    let name = |put: &LatePut| {
        let (made, done) = put.times;
        let took =
            done.map_or("was never acknowledged".to_owned(), |done| format!("took {}", milliseconds(done - made)));
        format!("#{} of {} at {} {took}", put.request, roster.client(put.client), seconds(made))
    };
    let mut named: Vec<String> = late.iter().take(MAX_NAMED).map(name).collect();
    if late.len() > MAX_NAMED {
        named.push(format!("{} more", late.len() - MAX_NAMED));
    }
    let (replaced, planned) = (input.counters.failed_to_generate_get, input.counters.generated_get);
    let text = format!(
        "{} answered too late: {}. A client that has stored nothing cannot read, so {replaced} of the \
         {planned} gets became puts, {} of them for this reason; the course allows {allowed}",
        match late.len() {
            1 => "a client's first put was".to_owned(),
            clients => format!("the first puts of {clients} clients were"),
        },
        join_with_and(&named),
        late.iter().map(|put| put.gets).sum::<u64>(),
    );
    let evidence = late.iter().map(|put| {
        let ((made, done), (get, due)) = (put.times, put.get);
        let open = input.observed.unanswered.iter().find(|it| it.request == put.request);
        let fate = match (done, open) {
            (Some(done), _) => format!("was acknowledged after {}", milliseconds(done - made)),
            (None, Some(attempt)) => format!("was never acknowledged ({})", last_seen(attempt)),
            (None, None) => "was never acknowledged".to_owned(),
        };
        let (client, after) = (roster.client(put.client), milliseconds(due - made));
        let text = format!("{client}'s first put #{} {fate}, but its get #{get} was due after {after}", put.request);
        Finding::at(made, None, Some(put.request), text)
    });
    Diagnosis::new(CauseKind::LatePuts, text).with_evidence(evidence, late.len() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_first_put_is_late_only_for_gets_that_its_client_makes_before_any_ok() {
        let ms = Duration::from_millis;
        // The client, whether it wants a get, and the time of the `ok`. Request n is made at 100 n ms.
        let requests = [
            (0, true, Some(1)),    // becomes a put with any replica
            (1, false, Some(900)), // late
            (2, false, None),      // never answered, but the next put of its client is
            (2, false, Some(301)),
            (1, true, None),
            (2, true, Some(501)),
            (0, true, Some(601)),
            (1, true, Some(701)),
            (1, true, Some(801)), // can read what the request before it has stored
        ];
        let planned = requests.iter().map(|&(client, wants_get, _)| PlannedRequest { client, wants_get });
        let times: Vec<Times> = requests.iter().zip(0..).map(|(it, number)| (ms(100 * number), it.2.map(ms))).collect();
        let late = LatePut { request: 1, client: 1, times: (ms(100), Some(ms(900))), get: (4, ms(400)), gets: 2 };
        assert_eq!(late_puts(planned, &times), [late]);
    }
}
