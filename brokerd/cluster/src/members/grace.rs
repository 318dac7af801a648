//! How much longer than usual a node waits for its peers after it has stalled. [`super::stalls`] measures the stall.

use std::time::Duration;

use super::core::Core;
use crate::routes::{gather, lease};

impl Core {
    /// The additional time for silent peers.
    pub(crate) fn grace(&self) -> Duration {
        self.awake.grace(self.time().0, self.parts.settings.down_after)
    }

    /// The additional time for responses. A timeout causes work for every peer, so only a large cluster needs this.
    pub(crate) fn strain(&self) -> Duration {
        if gather::is_large(self.hot.up().len()) { self.grace() } else { Duration::ZERO }
    }

    /// The additional duration of a lease that this node grants now.
    pub(crate) fn grace_of_lease(&self) -> Duration {
        self.grace().min(self.longest_grace_of_lease())
    }

    /// Zero in a small cluster, where flooding is cheap. Also zero if the configuration asks for quick SUBACKs.
    pub(crate) fn longest_grace_of_lease(&self) -> Duration {
        let is_wanted = self.lease == lease::MAX_DURATION && gather::is_large(self.hot.up().len());
        if is_wanted { self.parts.settings.down_after } else { Duration::ZERO }
    }

    /// Ticks the stall detector. The next call is due after `pause` at the latest.
    pub(crate) fn runs(&self, pause: Duration) {
        self.last_pause();
        self.awake.runs(self.time().0, pause);
    }

    /// See [`brokerd_base::router::Forward::last_pause`]. The other members may fence a node whose links have timed out.
    pub(crate) fn last_pause(&self) -> u64 {
        if !self.parts.has_replicas {
            return 0;
        }
        let has_peers = !self.hot.up().union(self.hot.away()).is_empty();
        let shortest = self.parts.settings.peer_timeout + self.longest_grace_of_lease();
        self.awake.last_pause(self.time().0, if has_peers { shortest } else { Duration::MAX })
    }

    /// Whether this node has just stalled. Its peers may consider it down, although their leases have not ended.
    pub(crate) fn was_suspended(&self) -> bool {
        !self.longest_grace_of_lease().is_zero() && self.awake.worst(self.time().0) >= self.lease / 4
    }
}
