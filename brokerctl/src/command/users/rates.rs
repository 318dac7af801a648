use proto::admin::IdentityAbout;

/// Limits for each connection, in addition to those of the listener.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub(crate) struct Rates {
    /// Messages per second that each connection may publish; faster clients are throttled. 0 means
    /// no limit
    #[arg(long, value_name = "N", default_value_t = 0)]
    messages_rate: u32,
    /// Bytes per second that each connection may send, such as 64KiB. 0 means no limit
    #[arg(long, value_name = "SIZE", default_value_t = 0, value_parser = files::sizes::size)]
    bytes_rate: u64,
}

impl Rates {
    pub(crate) fn apply(self, about: IdentityAbout) -> IdentityAbout {
        IdentityAbout { messages_rate: self.messages_rate, bytes_rate: self.bytes_rate, ..about }
    }
}
