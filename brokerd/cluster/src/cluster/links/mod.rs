//! One link between two nodes: its frames, the identity of the peer, write access, and open requests. Does not
//! interpret frames.

pub(super) mod asks;
pub(super) mod fence;
pub(super) mod frames;
pub(super) mod identity;
pub(super) mod late;
pub(super) mod outlet;

use tokio::io::WriteHalf;
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;

pub(crate) type Writer = frames::FrameWriter<WriteHalf<TlsStream<TcpStream>>>;
pub(crate) type Outlet = outlet::Outlet<WriteHalf<TlsStream<TcpStream>>>;
