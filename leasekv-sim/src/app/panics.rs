//! Catches panics and returns their messages, without printing them on stderr.
//!
//! A process has only one panic hook. This module installs its own at the first use, permanently. The hook handles only
//! panics inside [`catch`], and passes all others to the previous hook.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Once;

thread_local! {
    /// The slot in which the panic hook leaves the message for [`catch`]. `None` while this thread is not in `catch`.
    static SAID: RefCell<Option<String>> = const { RefCell::new(None) };
}

static INSTALL_HOOK: Once = Once::new();

/// Calls a function. If it panics, returns the panic's message and location as an error, and prints nothing.
pub(crate) fn catch<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    INSTALL_HOOK.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            SAID.with_borrow_mut(|message| match message {
                Some(message) => *message = panic.to_string(),
                None => before(panic),
            });
        }));
    });
    SAID.set(Some(String::new()));
    let done = catch_unwind(AssertUnwindSafe(work));
    let message = SAID.take().unwrap_or_default();
    done.map_err(|_| message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caught_panic_says_what_and_where_and_others_are_none_of_ours() {
        let said = catch(|| -> u32 { panic!("no {}", "way") }).expect_err("it panics");
        assert!(said.contains("panics.rs") && said.contains("no way"), "{said}");
        assert_eq!(catch(|| 7), Ok(7));
        // `catch` affects only its own thread. A panic on another thread is handled as usual.
        let inside = catch(|| {
            let other = std::thread::spawn(|| panic!("elsewhere"));
            other.join().is_err()
        });
        assert_eq!(inside, Ok(true));
        assert_eq!(SAID.take(), None);
    }
}
