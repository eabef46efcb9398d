//! Tells how many elements of a collection a command returns, for the estimate of its reply.

use super::Order::{Ascending, Descending};
use super::arguments::positions;
use super::ranges::{self, By, Form};
use super::streams::entries;
use super::tables::MAX_SMALL_LEN;
use crate::keyspace::storage::items::Items;
use crate::number::integer;
use crate::table::Spec;

/// The most elements that a command returns from a collection of `len`. `None` if it may return all, or is invalid.
pub(crate) fn selected_len(items: &Items, spec: &Spec, args: &[&[u8]], len: usize) -> Option<usize> {
    let number = |at: usize| integer(args.get(at)?);
    // The highest number behind the word `COUNT`. A key or a pattern with that name can only raise it.
    let count = |default: usize| {
        let counts = args.windows(2).filter(|it| it[0].eq_ignore_ascii_case(b"count")).filter_map(|it| integer(it[1]));
        counts.map(|it| usize::try_from(it).ok().filter(|it| *it > 0).unwrap_or(len)).fold(default, usize::max)
    };
    let zrange = |form| ranges::selected_len(items, args, form);
    match spec.name {
        "lindex" => Some(1),
        "lrange" => Some(positions(number(2)?, number(3)?, len).len()),
        "lmpop" | "zmpop" | "lpos" => Some(count(1)),
        "hscan" | "sscan" | "zscan" if len > MAX_SMALL_LEN => Some(count(10)),
        "hrandfield" | "srandmember" | "zrandmember" if args.len() == 2 => Some(1),
        "hrandfield" | "srandmember" | "zrandmember" => usize::try_from(number(2)?.unsigned_abs()).ok(),
        "zrange" => zrange(Form::General),
        "zrevrange" => zrange(Form::Fixed(By::Rank, Descending)),
        "zrangebyscore" => zrange(Form::Fixed(By::Score, Ascending)),
        "zrevrangebyscore" => zrange(Form::Fixed(By::Score, Descending)),
        "zrangebylex" => zrange(Form::Fixed(By::Name, Ascending)),
        "zrevrangebylex" => zrange(Form::Fixed(By::Name, Descending)),
        "xrange" => entries::selected_len(items, args, Ascending),
        "xrevrange" => entries::selected_len(items, args, Descending),
        name if name.ends_with("store") || name.ends_with("intercard") => Some(0),
        _ => None,
    }
}
