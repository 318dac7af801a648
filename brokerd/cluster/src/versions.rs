//! The version of the peer protocol.

use brokerd_base::legacy;

pub const PROTOCOL: u32 = 3;

/// Checks a peer of this release, which speaks the versions `oldest` to `newest`.
pub(super) fn check_peer(release: &str, oldest: u32, newest: u32) -> Result<(), String> {
    legacy::check_release(release)?;
    if newest < PROTOCOL {
        return Err(format!("it speaks peer protocol {newest}: set `cluster.protocol = {PROTOCOL}` there"));
    }
    if oldest > PROTOCOL {
        return Err(format!("it needs peer protocol {oldest}, and this node speaks {PROTOCOL}: upgrade this node"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_must_speak_this_protocol() {
        let release = env!("CARGO_PKG_VERSION");
        assert!(
            [(1, 3), (3, 3), (3, 4)].into_iter().all(|(oldest, newest)| check_peer(release, oldest, newest).is_ok())
        );
        assert!(check_peer(release, 1, 2).is_err_and(|why| why.contains("cluster.protocol = 3")));
        assert!(check_peer(release, 4, 5).is_err_and(|why| why.contains("upgrade this node")));
    }
}
