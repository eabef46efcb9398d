//! Refuses a value or a bit offset that exceeds the maximum size of a string, before the request enters the Raft log.
//!
//! The commands themselves also check these limits, but their errors do not state the limit. Those error texts cannot
//! change, because they can become part of the replicated state, which must be the same on all releases. A script can
//! store an error in a key, and leasekv's at-most-once wrapper `ONCE` stores every reply.

use crate::redis::keyspace::MAX_VALUE_BYTES;
use crate::redis::number::integer;
use crate::redis::{Error, Group, Kind, Spec};

/// Returns an error that states the limit, if the request has a value or a bit offset that is too large.
pub(super) fn check(spec: &Spec, args: &[&[u8]]) -> Result<(), Error> {
    let (spec, args) = spec.inner(args);
    // Scripts are exempt, because a script does not necessarily store its arguments.
    let is_too_long = spec.kind == Kind::Write
        && args.iter().any(|arg| arg.len() > MAX_VALUE_BYTES)
        && spec.properties.group != Group::Scripting;
    let problem = if is_too_long {
        "string exceeds maximum allowed size (proto-max-bulk-len)"
    } else if highest_bit_offset(spec, args) / 8 >= MAX_VALUE_BYTES {
        "bit offset is not an integer or out of range"
    } else {
        return Ok(());
    };
    Err(Error::new(format!("ERR {problem}: a value can have up to {MAX_VALUE_BYTES} bytes (no option raises that)")))
}

/// The highest bit offset in a `GETBIT`, `SETBIT`, `BITFIELD` or `BITFIELD_RO` request; 0 for other commands.
fn highest_bit_offset(spec: &Spec, args: &[&[u8]]) -> usize {
    // In `BITFIELD`, an offset follows a type such as `u8`. The offset `#3` means 3 times the width of that type.
    let of_field = |pair: &[&[u8]]| match pair {
        [[b'i' | b'u', bits @ ..], [b'#', index @ ..]] => unsigned(index).saturating_mul(unsigned(bits)),
        [[b'i' | b'u', ..], offset] => unsigned(offset),
        _ => 0,
    };
    match (spec.name, args) {
        ("getbit" | "setbit", [_, _, offset, ..]) => unsigned(offset),
        ("bitfield" | "bitfield_ro", [_, _, words @ ..]) => words.windows(2).map(of_field).max().unwrap_or(0),
        _ => 0,
    }
}

/// Parses a non-negative integer. Returns 0 for any other argument, so that the command itself reports the error.
fn unsigned(word: &[u8]) -> usize {
    integer(word).and_then(|number| number.try_into().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::look_up;

    #[test]
    fn values_and_bit_offsets_end_at_16_mib() {
        let long = vec![0; (16 << 20) + 1];
        for (line, is_allowed) in [
            ("set a LONGEST", true),
            ("set a LONGER", false),
            ("once token set a LONGER", false),
            ("eval return 0 LONGER", true),
            ("get LONGER", true),
            ("setbit a 134217727 1", true),
            ("setbit a 134217728 1", false),
            ("getbit a 134217728", false),
            ("bitfield a get u8 0 get i1 134217727", true),
            ("bitfield a get u8 0 get i1 134217728", false),
            ("bitfield_ro a get u8 #16777215", true),
            ("bitfield_ro a get u8 #16777216", false),
        ] {
            let args = Vec::from_iter(line.split(' ').map(|word| match word {
                "LONGEST" => &long[1..],
                "LONGER" => &long,
                _ => word.as_bytes(),
            }));
            assert_eq!(check(look_up(&args).expect(line), &args).is_ok(), is_allowed, "{line}");
        }
    }
}
