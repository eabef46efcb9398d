//! What the server is told by its command line and its config file.
//!
//! | file | contents |
//! | --- | --- |
//! | [`options`] | the options, and the format of the config file |
//! | [`settings`] | the checked values of the options |

pub mod options;
pub mod settings;
