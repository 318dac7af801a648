//! How much longer than usual a node waits for its peers while it is late itself. [`super::awake`] measures the delay.

use std::time::Duration;

use super::core::Core;
use crate::cluster::routes::{gather, lease};

impl Core {
    /// The additional time for silent peers.
    pub(crate) fn grace(&self) -> Duration {
        self.awake.grace(self.time().0, self.parts.settings.down_after)
    }

    /// The additional time for answers. A timeout there causes work for every peer, so only a large cluster needs it.
    pub(crate) fn strain(&self) -> Duration {
        if gather::is_large(self.hot.up().len()) { self.grace() } else { Duration::ZERO }
    }

    /// The additional duration of a lease that this node grants now.
    pub(crate) fn grace_of_lease(&self) -> Duration {
        self.grace().min(self.longest_grace_of_lease())
    }

    /// Zero in a small cluster, where flooding is cheap. Also zero if the configuration asks for quick SUBACKs.
    pub(crate) fn longest_grace_of_lease(&self) -> Duration {
        let is_wanted = self.lease == lease::LONGEST && gather::is_large(self.hot.up().len());
        if is_wanted { self.parts.settings.down_after } else { Duration::ZERO }
    }

    /// Whether this node has just stood still. Its peers may have given it up, although their leases have not ended.
    pub(crate) fn was_suspended(&self) -> bool {
        !self.longest_grace_of_lease().is_zero() && self.awake.worst(self.time().0) >= self.lease / 4
    }
}
