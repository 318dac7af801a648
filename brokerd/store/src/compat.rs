//! Paths and names of released versions. New code uses the items as they are declared.

pub use crate::{ChunkAck as Taken, ReplicaStore as Held, RowChunk as Piece};

pub(crate) mod in_archive {
    pub use crate::archive::{ExportChunk as Piece, PartRequest as Wanted};
}
