//! One link between two nodes: its frames, the identity of the peer, write access, and open requests. Does not
//! interpret frames.

pub(super) mod fence;
pub(super) mod frames;
pub(super) mod identity;
pub(super) mod lateness;
pub(super) mod long_bodies;
pub(super) mod port;
pub(super) mod requests;
pub(super) mod shared_writer;
pub(super) mod storm;

use tokio::io::WriteHalf;

/// TLS over TCP, or a connection of the simulator.
pub(crate) type Stream = Box<dyn platform::simulation::Stream>;
pub(crate) type Writer = frames::FrameWriter<WriteHalf<Stream>>;
pub(crate) type SharedWriter = shared_writer::SharedWriter<WriteHalf<Stream>>;
