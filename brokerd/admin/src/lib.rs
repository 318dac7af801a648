//! A node's interfaces for operators: the gRPC API, health probes, diagnostics, and draining.

mod compat;
pub mod doctor;
pub mod drain;
pub mod grpc;
pub mod health;
#[doc(hidden)]
pub mod history;
#[doc(hidden)]
pub mod internal;
