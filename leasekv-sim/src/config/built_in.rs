//! The config files in `configs/`, compiled into the binary.

/// A config file that is compiled into the binary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BuiltIn {
    /// The path in `configs`, without the extension, for example `extra/chaos`.
    pub path: &'static str,
    pub text: &'static str,
}

impl BuiltIn {
    /// Splits the path into subdirectory and name: `extra/chaos` gives `("extra", "chaos")`, and `crash-1` gives
    /// `("", "crash-1")`.
    pub(crate) fn group_and_name(&self) -> (&'static str, &'static str) {
        self.path.rsplit_once('/').unwrap_or(("", self.path))
    }
}

macro_rules! built_in {
    ($($path:literal)*) => {
        &[$(BuiltIn {
            path: $path,
            text: include_str!(concat!("../../../configs/", $path, ".json")),
        }),*]
    };
}

/// All config files, in alphabetical order.
#[rustfmt::skip]
pub(crate) const ALL: &[BuiltIn] = built_in! {
    "advanced-1"
    "advanced-2"
    "advanced-3"
    "advanced-4"
    "crash-1"
    "crash-2"
    "crash-3"
    "crash-4"
    "extra/beyond-bound"
    "extra/chaos"
    "extra/chaos-disks"
    "extra/client-loss"
    "extra/contention"
    "extra/crash-restart"
    "extra/disk-faults"
    "extra/double-crash"
    "extra/drift"
    "extra/isolate-leader"
    "extra/latency"
    "extra/one-way"
    "extra/pause"
    "extra/power-loss"
    "extra/reorder-duplicate"
    "extra/replicas-21"
    "extra/replicas-3"
    "extra/replicas-7"
    "extra/replicas-9"
    "extra/shared-keys"
    "extra/wipe"
    "partition-1"
    "partition-2"
    "partition-3"
    "partition-4"
    "simple-1"
    "simple-2"
    "start/dead-follower"
    "start/election"
    "start/get"
    "start/loss"
    "start/put"
    "unreliable-1"
    "unreliable-2"
    "unreliable-3"
};

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    #[test]
    fn every_config_file_is_built_in() {
        let root = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../configs"));
        let mut files = Vec::new();
        for group in ["", "extra", "start"] {
            for entry in std::fs::read_dir(root.join(group)).unwrap() {
                let path = entry.unwrap().path();
                let relative = path.strip_prefix(root).unwrap();
                match path.is_dir() {
                    true => assert!(["extra", "start"].iter().any(|it| relative.ends_with(it))),
                    false => files.push(relative.with_extension("").display().to_string()),
                }
            }
        }
        files.sort();
        let paths: Vec<&str> = ALL.iter().map(|config| config.path).collect();
        assert_eq!(paths, files, "update the list above");
    }
}
