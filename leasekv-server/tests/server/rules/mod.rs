//! Tables that ask for one rule on each of [the ways and routes](crate::ways) that a request can take.

mod limits;
mod observers;
mod protocols;
mod rights;
mod strings;
mod time;
