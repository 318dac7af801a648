//! Entry points for the fuzz targets. Nothing else uses them.

use super::upgrade::{self, Origins};
use super::web_socket::WebSocket;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Decoded {
    pub stream: Vec<u8>,
    /// The status code of the close frame, after an error.
    pub broken: Option<u16>,
    pub control: Vec<u8>,
    pub has_ended: bool,
}

/// Decodes the bytes in chunks of the lengths in `cuts`. `most` limits the size of a message.
#[must_use]
pub fn web_socket(bytes: &[u8], cuts: impl Iterator<Item = usize>, most: u64) -> Decoded {
    let mut socket = WebSocket::new(Vec::new(), most);
    let (mut decoded, mut rest) = (Decoded::default(), bytes);
    for cut in cuts {
        if rest.is_empty() {
            break;
        }
        let (piece, behind) = rest.split_at(cut.clamp(1, rest.len()));
        let mut piece = piece.to_vec();
        match socket.decode(&mut piece) {
            Ok(count) => decoded.stream.extend_from_slice(&piece[..count]),
            Err(broken) => {
                decoded.broken = Some(broken as u16);
                break;
            }
        }
        rest = behind;
    }
    decoded.control = socket.pending_control_frames().to_vec();
    decoded.has_ended = socket.has_ended;
    decoded
}

/// Returns the answer to an upgrade request, and the offset of the first frame if accepted. Returns `None` while the
/// request is incomplete.
#[must_use]
pub fn upgrade(bytes: &[u8], path: &str) -> Option<(Vec<u8>, Option<usize>)> {
    upgrade::respond(bytes, path, Origins::Near, |_| Ok(())).map(|answer| (answer.bytes, answer.accepted.ok()))
}
