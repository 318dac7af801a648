//! The protocols between brokerd, its peers and brokerctl. This crate contains the generated types, the columns of
//! lists, and the location of the management API.

/// The management API.
#[allow(clippy::large_enum_variant, reason = "prost generates these enums")]
pub mod admin {
    include!("generated/brokerd.admin.v1.rs");
}
mod alarm;
pub mod endpoint;
#[cfg(feature = "lists")]
pub mod job_recording;
#[cfg(feature = "lists")]
pub mod lists;
pub mod settings;
/// Frames between nodes.
pub mod peer {
    include!("generated/brokerd.peer.v1.rs");

    pub use request_body::Call;

    /// Omits the secret.
    impl std::fmt::Debug for TicketKey {
        fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.debug_struct("TicketKey").field("name", &self.name).finish_non_exhaustive()
        }
    }
}
/// Claims of client identifiers between nodes.
pub mod claims {
    include!("generated/brokerd.claims.v1.rs");
}
/// The identities table, on disk and between nodes.
pub mod identities {
    include!("generated/brokerd.identities.v1.rs");

    /// Omits the fields that help to guess a password.
    impl std::fmt::Debug for Credential {
        fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.debug_struct("Credential").field("id", &self.id).field("fate", &self.fate).finish_non_exhaustive()
        }
    }
}
/// Exports to OpenTelemetry.
pub mod otlp {
    include!("generated/opentelemetry.proto.v1.rs");
}
#[cfg(feature = "lists")]
pub mod rules;
mod samples;
pub mod similar;
#[cfg(feature = "lists")]
pub mod stored_config;
#[cfg(feature = "lists")]
mod tenants;
pub mod time;
