//! Tests of clients' connections, and of how clients find the leader.

mod cluster_port;
mod connection_limits;
mod disconnects;
mod freezes;
mod giving_up;
mod pipelines;
mod reply_buffers;
pub(crate) mod reserved_connections;
mod reset;
mod sentinel;
mod standalone;
mod tracking;
