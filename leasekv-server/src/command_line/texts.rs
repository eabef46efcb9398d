//! The parts of `--help` that describe no single option.

pub(super) const USAGE: &str = "\
leasekv-server --data DIR [OPTIONS]
       leasekv-server --config FILE [OPTIONS]
       leasekv-server --config FILE --dump [--until TIME|INDEX] [--skip-entry INDEX]...
       leasekv-server --config FILE --list-writes [--since TIME|INDEX] [--until TIME|INDEX]
       leasekv-server --dump --at HOST:PORT,... [OPTIONS]
       leasekv-server --check-backup FILE
       leasekv-server status [OPTIONS]
       leasekv-server member COMMAND [OPTIONS]
       leasekv-server import URL|FILE [OPTIONS]
       leasekv-server cluster [OPTIONS]";

pub(super) const NOTES: &str = "\
Examples:
  leasekv-server --data /var/lib/leasekv
  leasekv-server --listen 127.0.0.1:7001 --data /var/lib/leasekv \\
      --members 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003
  leasekv-server member --help
  leasekv-server import --help

Durations and sizes:
  500ms, 30s, 1h30m, 1.5d. SECONDS can also be a plain number.
  512mb, 512Mi, 512MiB and 1.5gb count in powers of 1024, 512m in powers of 1000.

Times:
  2030-01-31T14:05:00Z, '2030-01-31 15:05 +01:00', '14:05 UTC', '15:05 local',
  '15:05 Europe/Berlin', '10 minutes ago', @1896098700.25, now.
  A plain number, such as 1042 or 1042.3, is an index as --list-writes shows it.

Config file:
  One option per line, without the dashes: listen = 127.0.0.1:7001
  An option without a value is set to yes or no: insecure = yes

Environment:
  LEASEKV_PASSWORD  the password, unless --password-file is given
  LEASEKV_SECOND_PASSWORD
                    the same for --second-password-file
  LEASEKV_STANDALONE_PASSWORD
                    the same for --standalone-password-file
  RUST_LOG          the log level: off, warn, info (default) or debug

Exit status:
  0 stopped on request, or removed from the cluster
  1 failed
  2 an option, a file or an address cannot be used
  75 like 2, but a retry may help, as with a full disk (only under systemd)
  With --check-backup: 0 complete and intact, 1 truncated or damaged, 2 unreadable,
  3 made by an earlier release, without a checksum";

pub(super) const STATUS_NOTES: &str = "\
Examples:
  leasekv-server status --config /etc/leasekv/server.conf
  leasekv-server status --at 10.0.0.1:7001,10.0.0.2:7001,10.0.0.3:7001 --json
  leasekv-server status --config /etc/leasekv/server.conf --may-stop --timeout 60 && systemctl restart leasekv

Exit status:
  0 healthy; with --may-stop, the member may be stopped
  1 serving with a problem; with --may-stop, it must not be stopped
  2 an option, a file or the password cannot be used
  3 not serving";

pub(super) const MEMBER_USAGE: &str = "\
leasekv-server member list [OPTIONS]
       leasekv-server member add NEW [OPTIONS]
       leasekv-server member remove OLD [OPTIONS]
       leasekv-server member replace OLD NEW [OPTIONS]
       leasekv-server member transfer [ID] [OPTIONS]
       leasekv-server member verify [OPTIONS]
       leasekv-server member recover [OPTIONS]";

pub(super) const MEMBER_NOTES: &str = "\
Arguments:
  OLD and ID are member IDs, as `member list` shows them.
  NEW is the ID or address of a server that was started with --join.
  All other options of the server are accepted too.

Examples:
  leasekv-server --join 127.0.0.1:7001 --listen 127.0.0.1:7004 --data new
  leasekv-server member replace 2 127.0.0.1:7004 --at 127.0.0.1:7001

Exit status:
  0 done
  1 refused, not finished, or the members' keys differ
  2 an option or a file cannot be used";

pub(super) const IMPORT_NOTES: &str = "\
Sources:
  redis://[[USER]:PASSWORD@]HOST[:PORT]  a running Redis or Valkey
  rediss://...                           the same with TLS
  FILE                                   a backup from --dump; - is the standard input
  The manual's migrating.md has the steps of a migration, also from a dump.rdb.

Examples:
  leasekv-server import redis://10.0.0.9:6379 --at 10.0.0.1:7001
  leasekv-server import redis://10.0.0.9:6379 --at 10.0.0.1:7001 --follow
  leasekv-server import backup.resp --config /etc/leasekv/server.conf
  leasekv-server import backup.resp --match 'user:*' --existing keep

Environment:
  LEASEKV_SOURCE_PASSWORD  the source's password, unless the URL or a file has one
  LEASEKV_PASSWORD         the cluster's password, unless --password-file is given

Exit status:
  0 all keys were imported
  1 the import was refused or interrupted, some keys could not be copied, a --match selects nothing,
    a restore without --existing keep has kept a client's key, or the source and the cluster differ
  2 an option or a file cannot be used";
