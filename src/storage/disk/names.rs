//! The names of the files in a replica's directory.

/// The file that a process keeps locked while it uses the directory.
pub(super) const LOCK: &str = "lock";
/// The file that says which cluster and replica the directory belongs to.
pub(super) const HEADER: &str = "header";

/// The suffix of files that are still being written.
const TEMPORARY: &str = ".tmp";
const SEGMENT: &str = "log-";
const SNAPSHOT: &str = "snapshot-";

/// The kind of a file in a replica's directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Lock,
    /// The file that says which cluster and replica the directory belongs to.
    Header,
    /// The log segment with this number.
    Segment(u64),
    /// The snapshot that covers the log through this index.
    Snapshot(u64),
    /// An unfinished header or snapshot.
    Temporary,
    /// A file that does not belong to this program.
    Other,
}

pub(super) fn segment(number: u64) -> String {
    format!("{SEGMENT}{number:012}")
}

/// The name of the snapshot that covers the log through `index`.
pub(super) fn snapshot(index: u64) -> String {
    format!("{SNAPSHOT}{index:012}")
}

/// The name that a file has while it is being written.
pub(super) fn temporary(name: &str) -> String {
    format!("{name}{TEMPORARY}")
}

/// Classifies a file by its name. The spelling must be exact: `log-000000000007` is a segment, but `log-7` is `Other`.
pub(super) fn kind(name: &str) -> Kind {
    if let Some(finished) = name.strip_suffix(TEMPORARY) {
        return match kind(finished) {
            Kind::Header | Kind::Snapshot(_) => Kind::Temporary,
            _ => Kind::Other,
        };
    }
    let number = |prefix| name.strip_prefix(prefix)?.parse::<u64>().ok();
    let read = match name {
        LOCK => Some(Kind::Lock),
        HEADER => Some(Kind::Header),
        _ => number(SEGMENT)
            .filter(|&number| segment(number) == name)
            .map(Kind::Segment)
            .or_else(|| number(SNAPSHOT).filter(|&index| snapshot(index) == name).map(Kind::Snapshot)),
    };
    read.unwrap_or(Kind::Other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_of_the_format_lists_all_names() {
        let page = include_str!("../../../docs/server/disk.md");
        for name in [LOCK, HEADER, &segment(1), &snapshot(40), &temporary("…")] {
            assert!(page.contains(&format!("\n| `{name}`")), "{name}");
        }
    }

    #[test]
    fn names_are_read_back() {
        for number in [0, 1, 999_999_999_999, u64::MAX] {
            assert_eq!(kind(&segment(number)), Kind::Segment(number));
            assert_eq!(kind(&snapshot(number)), Kind::Snapshot(number));
            assert_eq!(kind(&temporary(&snapshot(number))), Kind::Temporary);
        }
        assert_eq!(kind(LOCK), Kind::Lock);
        assert_eq!(kind(HEADER), Kind::Header);
        assert_eq!(kind(&temporary(HEADER)), Kind::Temporary);
    }

    #[test]
    fn other_names_are_not_ours() {
        for name in ["", "log-1", "log-+00000000001", "log-000000000001.tmp", "lost+found", ".tmp"] {
            assert_eq!(kind(name), Kind::Other, "{name:?}");
        }
    }
}
