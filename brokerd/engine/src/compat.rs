//! Paths and names of released versions. New code uses the items as they are declared.

pub(crate) mod in_listener {
    pub use crate::listener::{ClientBuckets as Sent, HandshakePermit as Place, RateLimiter as Pace};
}

pub(crate) mod in_transport {
    pub use crate::transport::{Origins as Pages, ReadOutcome as Taken, RefusedUpgrade as NoUpgrade};
}

pub(crate) mod in_worker {
    pub use crate::worker::{
        DeletedPage as Cleaned, Dependencies as Parts, IndexedRow as Placed, RedirectCursor as Places,
        RestoredSession as CameBack, ReviewCounts as Reviewed,
    };
}

pub(crate) mod in_worker_manage_view {
    pub use crate::worker::view::QueueTotals as Held;
}
