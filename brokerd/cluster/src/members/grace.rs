//! How much longer than usual a node waits for its peers after it has stalled. [`super::stalls`] measures the stall.

use std::time::Duration;

use super::core::Core;
use crate::routes::{coalesce, lease};

impl Core {
    /// The additional time for silent peers.
    pub(crate) fn grace(&self) -> Duration {
        self.stalls.grace(self.time().0, self.parts.settings.down_after)
    }

    /// The additional time for responses. A timeout causes work for every peer, so only a large cluster needs this.
    pub(crate) fn request_grace(&self) -> Duration {
        if coalesce::should_batch(self.hot.up_peers().len()) { self.grace() } else { Duration::ZERO }
    }

    /// The additional duration of a lease that this node grants now.
    pub(crate) fn lease_grace(&self) -> Duration {
        self.grace().min(self.max_lease_grace())
    }

    /// Zero in a small cluster, where flooding is cheap. Also zero if the configuration asks for quick SUBACKs.
    pub(crate) fn max_lease_grace(&self) -> Duration {
        let is_wanted = self.lease == lease::MAX_DURATION && coalesce::should_batch(self.hot.up_peers().len());
        if is_wanted { self.parts.settings.down_after } else { Duration::ZERO }
    }

    /// Ticks the stall detector. The next call is due after `pause` at the latest.
    pub(crate) fn tick(&self, pause: Duration) {
        self.last_pause();
        self.stalls.tick(self.time().0, pause);
    }

    /// See [`brokerd_base::router::Forward::last_pause`]. The other members may fence a node whose links have timed out.
    pub(crate) fn last_pause(&self) -> u64 {
        if !self.parts.mode.has_replicas() {
            return 0;
        }
        let has_peers = !self.hot.up_peers().union(self.hot.peers_expected_back()).is_empty();
        let shortest = self.parts.settings.peer_timeout + self.max_lease_grace();
        self.stalls.last_pause(self.time().0, if has_peers { shortest } else { Duration::MAX })
    }

    /// Whether this node has just stalled. Its peers may consider it down, although their leases have not ended.
    pub(crate) fn was_suspended(&self) -> bool {
        !self.max_lease_grace().is_zero() && self.stalls.worst_delay(self.time().0) >= self.lease / 4
    }
}
