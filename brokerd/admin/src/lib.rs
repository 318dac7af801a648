//! A node's interfaces for operators: the gRPC API, health probes, diagnostics, and draining.

pub mod doctor;
pub mod drain;
pub mod grpc;
pub mod health;
pub mod history;
