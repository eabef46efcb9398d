//! The options of `import` that concern its source. The comments of the fields are the texts of `--help`.

use clap::Args;

use super::selection::Selection;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Copy a source that is in use, and keep copying its changes until you press Enter or send SIGUSR1
    #[arg(long, overrides_with = "follow")]
    pub(super) follow: bool,
    #[command(flatten)]
    pub(super) selection: Selection,
    /// Read the source's password from this file
    #[arg(long, value_name = "FILE")]
    pub(super) source_password_file: Option<String>,
    /// The CA certificates for verifying the source, or the source's own certificate [default: the system's CA
    /// certificates]
    #[arg(long, value_name = "FILE")]
    pub(super) source_ca: Option<String>,
    /// A client certificate for the source
    #[arg(long, value_name = "FILE", requires = "source_key")]
    pub(super) source_cert: Option<String>,
    /// The key of --source-cert
    #[arg(long, value_name = "FILE", requires = "source_cert")]
    pub(super) source_key: Option<String>,
}

impl Options {
    /// The first option that is given and works only with a URL.
    pub(super) fn first_for_url(&self) -> Option<&'static str> {
        let given = [
            ("exclude", !self.selection.excluded.is_empty()),
            ("follow", self.follow),
            ("source-ca", self.source_ca.is_some()),
            ("source-cert", self.source_cert.is_some()),
            ("source-password-file", self.source_password_file.is_some()),
        ];
        given.into_iter().find_map(|(name, is_given)| is_given.then_some(name))
    }
}
