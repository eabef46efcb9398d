//! Deprecated methods that are kept only because earlier releases made them public.

use super::client::{Client, PendingRequest};
use crate::server::process::stream::Output;

impl Client {
    #[deprecated = "use `answer_with`, which need not copy the reply"]
    pub fn answer(&mut self, reply: &[u8], output: &mut Output) -> Option<PendingRequest> {
        self.answer_with(reply.into(), output)
    }
}
