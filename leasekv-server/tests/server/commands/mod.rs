//! Tests of Redis commands in a cluster. `tests/redis` compares their replies with those of a real Redis.

mod bitmaps_sort_and_copy;
mod blocking;
mod blocking_at_followers;
mod databases;
mod expensive_requests;
mod functions;
mod monitor;
mod notifications;
mod once;
mod pubsub;
mod recorded_replies;
mod scripts;
mod size_limits;
mod stream_polling;
mod time_and_random;
mod transactions;
