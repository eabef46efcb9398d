//! Tests of passwords, users, TLS and the audit log.

mod audit_log;
mod changed_files;
mod connection_strings;
mod credential_renewal;
mod invalid_connections;
pub(crate) mod tls;
mod users;
