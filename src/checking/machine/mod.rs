//! A simulated computer that runs one replica in virtual time. Any replica implementation can run on it, with its real
//! code and file formats. The clocks and the disk are simulated, and tests can make them fail.
//!
//! Both the simulator and the server's tests use this module. They provide the random numbers, the network and the
//! clients.
//!
//! | file | contents |
//! | --- | --- |
//! | [`clock`] | a monotonic clock and a time of day |
//! | [`disk`] | a disk that can lose data, tear writes, be slow, fail, or be replaced |

pub mod clock;
pub mod disk;
