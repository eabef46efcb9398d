//! Receives signals as events of the event loop.

use std::io::{self, Read};
use std::os::unix::net::UnixStream as Pair;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mio::net::UnixStream;
use mio::{Interest, Registry, Token};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::flag;
use signal_hook::low_level::pipe;

/// Catches SIGINT, SIGTERM and SIGHUP, and remembers them until the event loop asks.
#[derive(Debug)]
pub(crate) struct Signals {
    /// A socket that becomes readable with each signal.
    pipe: UnixStream,
    shutdown: Arc<AtomicBool>,
    reload: Arc<AtomicBool>,
}

/// The actions that were requested by signals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Requested {
    /// Whether SIGINT or SIGTERM has requested a graceful shutdown.
    pub shutdown: bool,
    /// Whether SIGHUP has requested a reload of the TLS files, the passwords and the users.
    pub reload: bool,
}

impl Signals {
    /// Registers handlers for the signals. Each signal causes an event with this token.
    ///
    /// # Errors
    ///
    /// If the operating system reports an error.
    pub(crate) fn listen(registry: &Registry, token: Token) -> io::Result<Signals> {
        let (reader, writer) = Pair::pair()?;
        reader.set_nonblocking(true)?;
        let (shutdown, reload) = (Arc::default(), Arc::default());
        for signal in [SIGINT, SIGTERM] {
            // Make a second signal end the process at once. This handler exits if `shutdown` is already set. It must be
            // registered before the handler that sets `shutdown`, because handlers run in registration order.
            flag::register_conditional_shutdown(signal, 128 + signal, Arc::clone(&shutdown))?;
        }
        for (signal, flag) in [(SIGINT, &shutdown), (SIGTERM, &shutdown), (SIGHUP, &reload)] {
            // Register the flag first, so that it is already set when the pipe wakes the event loop.
            flag::register(signal, Arc::clone(flag))?;
            pipe::register(signal, writer.try_clone()?)?;
        }
        let mut pipe = UnixStream::from_std(reader);
        registry.register(&mut pipe, token, Interest::READABLE)?;
        Ok(Signals { pipe, shutdown, reload })
    }

    /// Returns the actions that signals have requested since the last call. Once a stop is requested, `shutdown` stays
    /// set.
    pub(crate) fn take(&mut self) -> Requested {
        while matches!(self.pipe.read(&mut [0; 64]), Ok(count) if count > 0) {}
        Requested { shutdown: self.shutdown.load(Ordering::SeqCst), reload: self.reload.swap(false, Ordering::SeqCst) }
    }
}
