//! Runs a server in this process. Its options are in `server.conf`, which needs at least `data = DIRECTORY`.

use leasekv_server::server::config::options::GivenOptions;
use leasekv_server::server::config::safeguards::Safeguards;
use leasekv_server::server::config::settings::{Purpose, Settings};
use leasekv_server::server::config::users::UsersFile;
use leasekv_server::server::event_loop::run_server;
use leasekv_server::server::process::logging;

const CONFIG: &str = "server.conf";

pub(crate) fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Leave this out if your program has a logger.
    let _log = logging::start();
    let mut given = GivenOptions::default();
    given.parse_file(CONFIG, &std::fs::read(CONFIG).map_err(|error| format!("{CONFIG}: {error}"))?)?;
    given.warnings().iter().for_each(|warning| eprintln!("{warning}"));
    let safeguards = Safeguards::take(&mut given)?;
    let users = UsersFile::take(&mut given)?;
    let settings = Settings::from_options(given, |name| std::env::var_os(name), Purpose::Serve)?;
    Ok(run_server(settings, safeguards, users)?)
}
