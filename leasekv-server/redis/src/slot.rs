//! The hash slots of Redis Cluster. Data is not sharded here: every member has all keys. Slots exist because cluster
//! clients use them to route requests.

pub const SLOTS: u16 = 16_384;

/// The slot of a key. If the key has a non-empty part between the first `{` and the next `}`, only this part counts.
pub fn slot(key: &[u8]) -> u16 {
    let tag = key.iter().position(|&byte| byte == b'{').and_then(|open| {
        let after = &key[open + 1..];
        let close = after.iter().position(|&byte| byte == b'}')?;
        (close > 0).then_some(&after[..close])
    });
    crc16(tag.unwrap_or(key)) % SLOTS
}

/// The CRC-16 checksum in the variant XMODEM: polynomial 0x1021, initial value 0.
fn crc16(bytes: &[u8]) -> u16 {
    bytes.iter().fold(0, |crc, &byte| {
        (0..8).fold(crc ^ (u16::from(byte) << 8), |crc, _| match crc >> 15 {
            0 => crc << 1,
            _ => (crc << 1) ^ 0x1021,
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_with_the_same_tag_share_a_slot() {
        assert_eq!(crc16(b"123456789"), 0x31c3);
        assert_eq!(slot(b"foo"), 12_182);
        assert_eq!(slot(b"{foo}.a"), slot(b"foo"));
        assert_eq!(slot(b"b{foo}{bar}"), slot(b"foo"));
        assert_eq!(slot(b"{}foo"), crc16(b"{}foo") % SLOTS, "an empty tag is none");
    }
}
