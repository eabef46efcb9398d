//! Reads the limits for clients, requests, memory and the disk.

use std::ops::RangeInclusive;

use super::options::GivenOptions;
use super::settings::Settings;
use super::values::{read_bytes, read_seconds};

/// The largest allowed value of `--max-request`. It is low enough that a log entry, which may hold several requests,
/// fits into one message between members.
const MAX_REQUEST_BYTES_LIMIT: usize = 32 << 20;

/// Reads the limits into `settings`. A limit whose option is not given keeps its default.
pub(super) fn read(given: &mut GivenOptions, settings: &mut Settings) -> Result<(), String> {
    let bytes = |range: RangeInclusive<usize>| move |value: &str| read_bytes(value).filter(|it| range.contains(it));
    let clients = |value: &str| value.parse().ok().filter(|it| (1..=1_000_000).contains(it));
    let clients = given.take("max-clients", "a number from 1 to 1000000", clients)?;
    settings.max_clients = clients.unwrap_or(settings.max_clients);
    let size = format!("a size from 1024 to {MAX_REQUEST_BYTES_LIMIT} bytes");
    let request = given.take("max-request", &size, bytes(1_024..=MAX_REQUEST_BYTES_LIMIT))?;
    settings.max_request_bytes = request.unwrap_or(settings.max_request_bytes);
    let time = given.take("max-request-time", "seconds above 0 and at most 1000000, such as 20 or 0.5", |text| {
        read_seconds(text).filter(|it| it.as_secs_f64() <= 1e6)
    })?;
    settings.max_request_time = time.unwrap_or(settings.max_request_time);
    let buffers = given.take("max-buffers", "a size of at least 1048576 bytes", bytes(1 << 20..=usize::MAX))?;
    settings.max_buffer_bytes = buffers.unwrap_or(settings.max_buffer_bytes);
    settings.has_default_buffers = buffers.is_none();

    settings.max_memory = given.take_size("max-memory")?.filter(|bytes| *bytes > 0);
    settings.max_outcome_bytes = given.take_size("max-outcome")?.unwrap_or(settings.max_outcome_bytes);
    settings.disk_reserve = given.take_size("disk-reserve")?.map(|bytes| bytes as u64);
    Ok(())
}
