//! What operators ask of a node: the gRPC API, health probes, warnings, and draining.

pub mod doctor;
pub mod drain;
pub mod grpc;
pub mod health;
