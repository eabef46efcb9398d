//! `CLIENT KILL`. It closes only clients of this member, never the connections between members.
//!
//! An *operator* is a client of `--listen` that is not logged in as a user from `--users-file`.

use std::net::SocketAddr;

use super::caller::Caller;
use super::{connection_commands, standalone, users};
use crate::redis::Error;
use crate::redis::number::integer;
use crate::server::session::client::Client;
use crate::server::session::shared::Shared;
use leasekv::consensus::Time;

/// The filters of `CLIENT KILL`. A client must match all of them, and `None` matches any value.
#[derive(Debug, Default)]
struct Filter<'a> {
    id: Option<u64>,
    address: Option<&'a [u8]>,
    local_address: Option<&'a [u8]>,
    user: Option<&'a [u8]>,
    is_of_type: Option<fn(&Client) -> bool>,
    min_age_seconds: u64,
    includes_caller: bool,
}

impl<'a> Filter<'a> {
    fn parse(words: &[&'a [u8]], shared: &Shared) -> Result<Filter<'a>, Error> {
        let mut filter = Filter::default();
        // The old form, `CLIENT KILL addr:port`, can also close the caller's own connection.
        if let [address] = words {
            return Ok(Filter { address: Some(address), includes_caller: true, ..filter });
        }
        let positive = |number: Option<i64>, problem| {
            number.filter(|value| *value > 0).map(i64::cast_unsigned).ok_or(Error::constant(problem))
        };
        for pair in words.chunks(2) {
            let &[name, value] = pair else {
                return Err(Error::SYNTAX);
            };
            match name.to_ascii_lowercase().as_slice() {
                b"id" => filter.id = Some(positive(integer(value), "ERR client-id should be greater than 0")?),
                b"addr" => filter.address = Some(value),
                b"laddr" => filter.local_address = Some(value),
                b"type" => filter.is_of_type = Some(connection_commands::client_type(value)?),
                // Without `--users-file`, every client is the user `default`, so this filter matches all clients. With
                // the file, it never matches an operator, because an operator is not one of the file's users.
                b"user" if users::exists(value, shared) => {
                    filter.user = shared.connections.users.as_ref().and(Some(value))
                }
                b"user" => return Err(Error::from_template("ERR No such user '%'", &[value])),
                b"skipme" if value.eq_ignore_ascii_case(b"yes") => filter.includes_caller = false,
                b"skipme" if value.eq_ignore_ascii_case(b"no") => filter.includes_caller = true,
                b"maxage" => {
                    let age = integer(value).ok_or(Error::constant("ERR maxage is not an integer or out of range"))?;
                    filter.min_age_seconds = positive(Some(age), "ERR maxage should be greater than 0")?;
                }
                _ => return Err(Error::SYNTAX),
            }
        }
        Ok(filter)
    }

    fn matches(&self, id: u64, from: SocketAddr, age_seconds: u64, client: &Client) -> bool {
        let is = |wanted: &[u8], address: SocketAddr| wanted == address.to_string().as_bytes();
        self.id.is_none_or(|wanted| wanted == id)
            && self.address.is_none_or(|wanted| is(wanted, from))
            && self.local_address.is_none_or(|wanted| client.local_address.is_some_and(|local| is(wanted, local)))
            && self.is_of_type.is_none_or(|is_of_type| is_of_type(client))
            && self.user.is_none_or(|wanted| client.user().is_some_and(|user| wanted == user.name().as_bytes()))
            && age_seconds >= self.min_age_seconds
    }
}

/// Runs `CLIENT KILL`. It replies and records the [connections to close](Client::killed), which the event loop then
/// closes. A connection that is receiving a dump has left the event loop, so it is shut down here.
pub(super) fn run(caller: &mut Caller<'_>, args: &[&[u8]], shared: &Shared, now: Time) -> Result<(), Error> {
    let filter = Filter::parse(&args[2..], shared)?;
    let this_client =
        filter.includes_caller.then_some((caller.connection_id, caller.from, caller.since, &*caller.client));
    let others =
        shared.connections.iter().filter_map(|other| Some((other.id, other.from, other.since, other.client()?)));
    let dumps = super::export::receivers();
    let others = others.chain(dumps.iter().map(|dump| (dump.id, dump.from, dump.since, &*dump.client)));
    let found = others.chain(this_client).filter(|&(id, from, since, client)| {
        filter.matches(id, from, now.since(since).as_secs(), client)
            && standalone::may_see(caller.client, client, shared)
            && !caller.client.killed.contains(&id)
    });
    let found: Vec<u64> = found.map(|(id, ..)| id).collect();
    dumps.iter().filter(|dump| found.contains(&dump.id)).for_each(|dump| dump.disconnect());
    // The old form, `CLIENT KILL addr:port`, has three words, and replies `OK` or an error instead of a count.
    caller.reply(|reply| match (args.len(), found.len()) {
        (3, 0) => reply.error(&Error::constant("ERR No such client")),
        (3, _) => reply.ok(),
        (_, count) => reply.count(count),
    });
    caller.client.killed.extend(found);
    Ok(())
}
