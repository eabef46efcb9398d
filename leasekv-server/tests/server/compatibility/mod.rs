//! Tests with earlier releases, their directories and command lines, and with other processors.

mod command_line;
mod log_versions;
mod old_peers;
mod platforms;
mod releases;
mod upgrading;
