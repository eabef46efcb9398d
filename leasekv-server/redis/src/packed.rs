//! The encoding of requests in the log and in snapshots: the argument count, followed by length-prefixed arguments.
//!
//! Commands are stored by name rather than by number, so that members on different versions understand each other.

/// The words of a request, beginning with the command's name.
pub type Args<'a> = smallvec::SmallVec<&'a [u8], 8>;

/// Encodes a request for the log or a snapshot, and appends the bytes to `to`.
pub fn pack(args: &[&[u8]], to: &mut Vec<u8>) {
    put_length(args.len(), to);
    for arg in args {
        put_length(arg.len(), to);
        to.extend_from_slice(arg);
    }
}

/// Like [`pack`], but passes the bytes to `take` piece by piece, so that a long request needs no buffer of its own.
pub(super) fn pack_in_pieces(args: &[&[u8]], mut take: impl FnMut(&[u8])) {
    let mut length = smallvec::SmallVec::<u8, 16>::new();
    put_length(args.len(), &mut length);
    for arg in args {
        put_length(arg.len(), &mut length);
        take(&length);
        take(arg);
        length.clear();
    }
}

/// Decodes the first request in `bytes`. Returns its words (at least one) and the remaining bytes.
///
/// # Errors
///
/// If the bytes do not begin with a complete request.
pub fn unpack(bytes: &[u8]) -> Result<(Args<'_>, &[u8]), String> {
    unpack_next(bytes).ok_or_else(|| {
        let start = &bytes[..bytes.len().min(16)];
        let count = bytes.len();
        format!("not a packed request: {count} bytes that begin with {start:02x?}")
    })
}

/// Whether `bytes` consist of complete requests.
pub fn is_whole(mut bytes: &[u8]) -> bool {
    while let Some(rest) = unpack_with(bytes, |_| ()) {
        bytes = rest;
    }
    bytes.is_empty()
}

/// Like [`unpack`], but formats no error. Use it where the end of the bytes is expected.
pub fn unpack_next(bytes: &[u8]) -> Option<(Args<'_>, &[u8])> {
    // Reject an impossible count before allocating: each argument needs at least one byte of input.
    let (count, _) = length(bytes).filter(|(count, rest)| *count <= rest.len())?;
    let mut args = Args::with_capacity(count);
    let rest = unpack_with(bytes, |arg| args.push(arg))?;
    Some((args, rest))
}

/// Decodes a request that this process has packed.
#[inline]
pub fn unpack_own(bytes: &[u8]) -> Args<'_> {
    let mut args = Args::new();
    unpack_with(bytes, |arg| args.push(arg)).expect("this process packed the request");
    args
}

/// Like [`unpack`], but passes the words to `take`, which saves moving an [`Args`]. Returns `None` if the request is not
/// complete; `take` may then have got some of its words.
#[inline]
pub fn unpack_with<'a>(bytes: &'a [u8], mut take: impl FnMut(&'a [u8])) -> Option<&'a [u8]> {
    let (count, mut rest) = length(bytes).filter(|(count, rest)| (1..=rest.len()).contains(count))?;
    for _ in 0..count {
        let (bytes, after) = length(rest)?;
        let (arg, after) = after.split_at_checked(bytes)?;
        take(arg);
        rest = after;
    }
    Some(rest)
}

/// Appends an encoded length. Each byte has seven bits of it, the lowest first. The highest bit is set in all bytes
/// but the last.
fn put_length(mut length: usize, to: &mut impl Extend<u8>) {
    while length >= 0x80 {
        to.extend([length as u8 | 0x80]);
        length >>= 7;
    }
    to.extend([length as u8]);
}

/// Decodes a length, and returns it with the remaining bytes. Returns `None` if the length is incomplete or has more
/// than 32 bits.
#[inline]
fn length(bytes: &[u8]) -> Option<(usize, &[u8])> {
    let mut length = 0_usize;
    for (position, &byte) in bytes.iter().enumerate().take(5) {
        length |= usize::from(byte & 0x7f) << (7 * position);
        if byte < 0x80 {
            return (length <= u32::MAX as usize).then_some((length, &bytes[position + 1..]));
        }
    }
    None
}

/// The capacity to reserve for packing a request. It is quick to compute, and enough unless several arguments are long.
pub fn packed_capacity(args: &[&[u8]]) -> usize {
    args.iter().map(|arg| arg.len() + 2).sum::<usize>() + 4
}

/// The length of a request once it is packed.
pub fn packed_len(args: &[&[u8]]) -> usize {
    let mut length = 0;
    pack_in_pieces(args, |piece| length += piece.len());
    length
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_come_back_and_no_part_of_one_is_taken_for_a_whole_one() {
        let long = vec![b'x'; 300];
        let requests: [&[&[u8]]; 3] = [&[b"GET", b"a"], &[b"set", b"", &long], &[&b"\0\xff"[..]; 20]];
        let mut bytes = Vec::new();
        for request in requests {
            pack(request, &mut bytes);
        }
        let mut rest = &bytes[..];
        for request in requests {
            let (args, after) = unpack(rest).expect("a request");
            for end in 0..(rest.len() - after.len()).min(20) {
                assert!(unpack(&rest[..end]).is_err());
            }
            assert_eq!(&args[..], request);
            rest = after;
        }
        assert_eq!(rest, b"");
    }

    #[test]
    fn a_count_without_arguments_reserves_nothing() {
        let error = unpack(&[0xff, 0xff, 0xff, 0xff, 0x0f, 1]).expect_err("no request");
        assert_eq!(error, "not a packed request: 6 bytes that begin with [ff, ff, ff, ff, 0f, 01]");
        assert!(unpack(&[0]).is_err(), "no arguments");
    }

    #[test]
    fn lengths_come_back() {
        for value in [0, 1, 127, 128, 300, 16_384, 16_777_216, u32::MAX as usize] {
            let mut bytes = Vec::new();
            put_length(value, &mut bytes);
            for end in 0..bytes.len() {
                assert_eq!(length(&bytes[..end]), None);
            }
            bytes.push(9);
            assert_eq!(length(&bytes), Some((value, &[9][..])));
        }
        assert_eq!(length(&[0xff; 9]), None);
        assert_eq!(length(&[0xff, 0xff, 0xff, 0xff, 0x7f]), None, "35 bits");
    }
}
