//! Builds the [`Settings`] from the options. Everything is validated before a port or the data directory is opened.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use super::fatal::Fatal;
use super::options::{GivenOptions, SERVER_OPTIONS};
use super::settings::{Purpose, Settings};
use super::values::{read_flag, read_path};
use super::{addresses, limits, mounts, security};
use crate::redis::RequestLimits;

impl Settings {
    /// Reads the settings from the options. `variable` returns the value of an environment variable.
    ///
    /// A program that embeds the server must first remove the options of [`Safeguards`](super::safeguards::Safeguards)
    /// and [`UsersFile`](super::users::UsersFile) from `given`, with their `take` functions. Those options are not part
    /// of `Settings`, and are passed to the server separately. If they are left in, `--users-file` causes an error, and
    /// each safeguard option is ignored with a warning. The warning goes to the log, or to stderr if warnings are not
    /// logged.
    ///
    /// # Errors
    ///
    /// An error message with the option, its value and the expected values.
    pub fn read(
        given: GivenOptions,
        variable: impl Fn(&str) -> Option<OsString>,
        purpose: Purpose,
    ) -> Result<Settings, String> {
        Ok(Settings::from_options(given, variable, purpose)?)
    }

    /// Like [`read`](Self::read), but returns a [`Fatal`], which also records whether a retry may help.
    ///
    /// # Errors
    ///
    /// If an option is invalid, or a file that it names cannot be read.
    pub fn from_options(
        mut given: GivenOptions,
        variable: impl Fn(&str) -> Option<OsString>,
        purpose: Purpose,
    ) -> Result<Settings, Fatal> {
        let mut settings = defaults();
        addresses::read(&mut given, &mut settings)?;
        settings.is_data_from_file = !given.is_on_command_line("data");
        let data = given.take("data", "the path of a directory", read_path)?;
        let data = data.or((purpose == Purpose::Client).then(PathBuf::new));
        settings.data =
            data.ok_or("--data DIR is needed: it names the directory for all data; see --help".to_owned())?;
        if purpose != Purpose::Client {
            mounts::check(&settings.data)?;
        }
        limits::read(&mut given, &mut settings)?;
        settings.ends_with_parent = given.take("end-with-parent", "yes or no", read_flag)?.unwrap_or(false);
        settings.holds_version = given.take("hold-version", "yes or no", read_flag)?.unwrap_or(false);

        addresses::check_and_normalize(&mut settings, purpose)?;
        security::read(&mut given, variable, purpose, &mut settings)?;
        if purpose == Purpose::Serve {
            addresses::check_ports_differ(&settings)?;
            // All options of `Settings` have been removed from `given` by now. Any that remain belong to `Safeguards`,
            // and the caller has not called `Safeguards::take`.
            for option in SERVER_OPTIONS {
                if given.take(option.name, "", |_| Some(()))?.is_some() {
                    warn_of_ignored_option(option.name);
                }
            }
        }
        Ok(settings)
    }
}

fn warn_of_ignored_option(name: &str) {
    let warning = format!("--{name} is ignored: this program has not called `Safeguards::take` for `run_server`");
    // Many programs read their options before they start a logger.
    match log::log_enabled!(log::Level::Warn) {
        true => log::warn!("{warning}"),
        false => _ = writeln!(io::stderr(), "leasekv-server: {warning}"),
    }
}

fn defaults() -> Settings {
    Settings {
        id: None,
        listen: SocketAddr::from((Ipv4Addr::LOCALHOST, 6379)),
        listen_standalone: None,
        standalone_password: None,
        standalone_password_file: None,
        peers: BTreeMap::new(),
        join: Vec::new(),
        members: Vec::new(),
        is_learner: false,
        advertise: None,
        data: PathBuf::new(),
        is_data_from_file: false,
        cluster: None,
        password: None,
        password_error: None,
        tls: None,
        http: None,
        max_clients: 10_000,
        max_request_bytes: 16 << 20,
        max_request_time: RequestLimits::default().time,
        max_outcome_bytes: RequestLimits::default().outcome_bytes,
        max_buffer_bytes: 256 << 20,
        has_default_buffers: true,
        max_memory: None,
        disk_reserve: None,
        ends_with_parent: false,
        holds_version: false,
        skipped_entries: BTreeSet::new(),
        is_forced: false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::config::values::read_bytes;
    use leasekv::id::Id;

    fn read(line: &str, password: Option<&str>) -> Result<Settings, String> {
        Settings::read(GivenOptions::of(line), |_| password.map(OsString::from), Purpose::Serve)
    }

    #[test]
    fn a_store_of_its_own_needs_nothing_but_a_directory() {
        let settings = read("--data d", None).expect("enough");
        assert_eq!(settings.listen.to_string(), "127.0.0.1:6379");
        assert!(settings.peers.is_empty());
        assert!(settings.password.is_none());
    }

    #[test]
    fn members_are_named_with_or_without_this_one() {
        let line = "--data d --id 1 --listen 127.0.0.1:7001 --peers 2=localhost:7002,3=127.0.0.1:7003";
        let settings = read(line, None).expect("valid");
        assert!(settings.peers.keys().eq(&[Id(2), Id(3)]));
        assert_eq!(settings.own_address(Id(1), None), "127.0.0.1:7001");
        let line = "--data d --listen 0.0.0.0:7001 --peers 1=a.example:7001,2=b.example:7001";
        let settings = read(line, Some("secret")).expect("valid");
        assert_eq!(settings.own_address(Id(1), None), "a.example:7001");
    }

    #[test]
    fn each_mistake_is_a_sentence_with_the_word_and_its_value() {
        let cases = [
            ("", "--data DIR is needed"),
            ("--data d --id 12345", "--id 12345: expected one to four"),
            ("--data d --id ffff", "--id ffff: expected one to four"),
            ("--data d --listen 7001", "--listen 7001: expected IP:PORT"),
            ("--data d --peers 2=b", "--peers 2=b: expected ID=HOST:PORT"),
            ("--data d --peers 2=b:1,2=c:1", "each ID once"),
            ("--data d --max-clients 0", "--max-clients 0: expected a number from 1 to"),
            ("--data d --tls-cert c", "--tls-cert and --tls-key must be given together"),
            ("--data d --listen 0.0.0.0:1 --peers 2=b:1", "address to --peers"),
            ("--data d --password-file /none/such", "/none/such: "),
            ("--data d --members 1=a:1", "--members 1=a:1: expected HOST:PORT,..."),
            ("--data d --members a:1 --id 1", "--members cannot be used with --id"),
            ("--data d --members a:1 --peers 2=b:1", "--members cannot be used with --peers"),
            ("--data d --members a:1 --join b:1", "--members cannot be used with --join"),
            ("--data d --members a:1 --learner", "--members cannot be used with --learner"),
            ("--data d --members a:1,b:1,a:1", "--members lists a:1 twice"),
            ("--data d --members 0.0.0.0:1 --listen 0.0.0.0:1", "--members 0.0.0.0:1: the other members cannot"),
            ("--data d --members a:1,b:1", "--members does not list this member's address, 127.0.0.1:6379"),
            ("--data d --members a:1,b:1 --advertise c:1", "--members does not list this member's address, c:1"),
            ("--data d --members a:1,b:1 --advertise a:1", "--members a:1: this address is not local"),
            ("--data d --members a:1,b:1 --advertise a:1 --tls-cert c --tls-key k", "--tls-ca FILE is needed"),
        ];
        for (line, expected) in cases {
            let problem = read(line, None).expect_err(line);
            assert!(problem.contains(expected), "{line}: {problem}");
        }
    }

    #[test]
    fn sizes_have_the_units_of_redis() {
        for (text, bytes) in [
            ("0", Some(0)),
            ("1024b", Some(1_024)),
            ("3k", Some(3_000)),
            ("512MB", Some(512 << 20)),
            ("2gb", Some(2 << 30)),
            ("mb", None),
            ("-1", None),
            ("1 gb", Some(1 << 30)),
            ("1tb", Some(1 << 40)),
            ("1.5", None),
            ("1xb", None),
            ("99999999999gb", None),
        ] {
            assert_eq!(read_bytes(text), bytes, "{text}");
        }
        let settings = read("--data d --max-memory 0 --max-buffers 2mb", None).expect("valid");
        assert_eq!((settings.max_memory, settings.max_buffer_bytes), (None, 2 << 20));
    }

    #[test]
    fn the_time_of_a_request_is_a_positive_number_of_seconds() {
        let time = |option: &str| read(&format!("--data d {option}"), None);
        let millis = |option| time(option).expect("valid").max_request_time.as_millis();
        assert_eq!(millis(""), 20_000);
        assert_eq!(millis("--max-request-time 0.25"), 250);
        for value in ["0", "-1", "1e-30", "1e30", "nan", "inf", "12d", "5x"] {
            let problem = time(&format!("--max-request-time={value}")).expect_err(value);
            assert!(problem.contains("expected seconds above 0"), "{problem}");
        }
    }

    #[test]
    fn other_machines_are_let_in_only_with_a_password_or_if_that_is_wanted() {
        for line in ["--data d --listen 0.0.0.0:7001", "--data d --peers 2=10.0.0.2:7001"] {
            let problem = read(line, None).expect_err(line);
            assert!(problem.contains("--insecure"), "{problem}");
            assert!(read(line, Some("secret")).is_ok());
            assert!(read(&format!("{line} --insecure"), None).is_ok());
        }
    }

    #[test]
    fn a_password_is_compared_whole_and_never_shown() {
        let settings = read("--data d", Some("secret\n")).expect("valid");
        let password = settings.password.as_ref().expect("it is set");
        assert!(password.matches(b"secret"));
        assert!(!password.matches(b"secre") && !password.matches(b"secret\n") && !password.matches(b""));
        assert!(!format!("{settings:?}").contains("secret"));
        assert!(read("--data d", Some("")).is_err());
    }

    impl Settings {
        /// The settings of a server with these options besides `--data`.
        pub(crate) fn with(options: &str, password: Option<&str>) -> Settings {
            read(&format!("--data d {options}"), password).expect(options)
        }
    }

    #[test]
    fn each_limit_takes_the_ends_of_its_range_and_nothing_beyond() {
        for (option, valid, invalid) in [
            ("max-clients", ["1", "1000000"], ["0", "1000001"]),
            ("max-request", ["1024", "33554432"], ["1023", "33554433"]),
            ("max-request-time", ["0.001", "1000000"], ["0", "1000001"]),
            ("max-buffers", ["1048576", "1gb"], ["1048575", "0"]),
        ] {
            let is_valid = |value| read(&format!("--data d --{option} {value}"), None).is_ok();
            assert_eq!((valid.map(is_valid), invalid.map(is_valid)), ([true; 2], [false; 2]), "{option}");
        }
        assert_eq!(Settings::with("--max-memory 0", None).max_memory, None);
        let is_valid = |bytes| read("--data d", Some(&"x".repeat(bytes))).is_ok();
        assert_eq!([0, 1, 512, 513].map(is_valid), [false, true, true, false]);
    }

    #[test]
    fn the_default_buffers_take_a_sixth_of_the_process_but_hold_two_requests() {
        for (options, process_mib, buffer_mib) in [
            ("--max-memory 1mb", 600, 100),
            ("--max-memory 1mb", 6_000, 256),
            ("--max-memory 1mb --max-request 1mb", 60, 32),
            ("--max-memory 1mb --max-request 32mb", 60, 64),
            ("--max-memory 1mb --max-buffers 200mb", 600, 200),
            ("", 600, 256),
        ] {
            let mut settings = Settings::with(options, None);
            settings.fit_buffers_into(process_mib << 20);
            assert_eq!(settings.max_buffer_bytes, buffer_mib << 20, "{options}");
            assert_eq!(settings.max_unread_bytes(), (2 * buffer_mib + 32) << 20, "{options}");
        }
    }

    #[test]
    fn the_limits_have_their_defaults_and_each_option_sets_its_own() {
        let limits = |it: Settings| {
            let sizes = [it.max_clients, it.max_request_bytes, it.max_buffer_bytes, it.max_outcome_bytes];
            (sizes, it.max_memory, it.disk_reserve, [it.holds_version, it.ends_with_parent, it.is_learner])
        };
        assert_eq!(
            limits(Settings::with("", None)),
            ([10_000, 16 << 20, 256 << 20, 512 << 20], None, None, [false; 3])
        );
        let line = "--max-clients 1 --max-request 2k --max-buffers 3m --max-outcome 4b --max-memory 5b --disk-reserve 0 --hold-version";
        assert_eq!(
            limits(Settings::with(line, None)),
            ([1, 2_000, 3_000_000, 4], Some(5), Some(0), [true, false, false])
        );
    }

    #[test]
    fn addresses_are_refused_only_if_they_clash_are_exposed_or_cannot_be_reached() {
        for (options, expected) in [
            ("--http 127.0.0.1:6379", "--listen uses this port"),
            ("--insecure --listen-standalone 0.0.0.0:6379", "--listen uses this port"),
            ("--insecure --listen 0.0.0.0:1 --http 127.0.0.1:1", "--listen uses this port"),
            ("--http 127.0.0.2:6379 --listen-standalone 127.0.0.1:6380", "valid"),
            ("--http [::]:6379", "valid"),
            ("--listen 127.0.0.1:0 --http 127.0.0.1:0", "valid"),
            ("--listen-standalone 0.0.0.0:1", "--listen-standalone 0.0.0.0:1: this address is not local"),
            ("--listen 127.0.0.1:0 --join localhost:1", "give this member's address with --advertise"),
            ("--listen 127.0.0.1:0 --join localhost:1 --advertise localhost:2", "valid"),
            ("--advertise 0.0.0.0:1", "expected HOST:PORT"),
            ("--standalone-password-file f", "has no effect"),
            ("--tls-cert c --tls-key k --peers 1=localhost:1", "valid"),
            ("--tls-cert c --tls-key k --peers 2=localhost:1", "--tls-ca FILE is needed"),
            ("--tls-cert c --tls-key k --join localhost:1", "--tls-ca FILE is needed"),
            ("--tls-ca a", "must be given together"),
        ] {
            let result = read(&format!("--data d {options}"), None).err().unwrap_or("valid".to_owned());
            assert!(result.contains(expected), "{options}: {result}");
        }
    }

    #[test]
    fn a_member_moves_only_to_an_address_that_its_options_name() {
        for (options, stored, expected) in [
            ("--advertise new:1 --peers 1=b:6379", "10.0.0.1:1", "new:1"),
            ("--peers 1=new:6379", "10.0.0.1:1", "new:6379"),
            ("--peers 1=new:16379", "10.0.0.1:1", "10.0.0.1:1"),
            ("", "10.0.0.1:1", "127.0.0.1:6379"),
            ("", "old:1", "old:1"),
            ("--listen 0.0.0.0:2", "10.0.0.1:1", "10.0.0.1:1"),
        ] {
            assert_eq!(Settings::with(options, Some("secret")).own_address(Id(1), Some(stored)), expected, "{options}");
        }
    }
}
