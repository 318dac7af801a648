//! The receivers of requests from other nodes.

use std::sync::{Arc, Weak};

use crate::RequestHandler;
use crate::claims::Claims;

#[derive(Clone, Default)]
pub(crate) struct Handlers {
    pub(crate) admin: Option<Arc<dyn RequestHandler>>,
    pub(crate) tables: Option<Arc<dyn RequestHandler>>,
    pub(crate) handoff: Option<Arc<dyn RequestHandler>>,
    pub(crate) handover: Option<Arc<dyn RequestHandler>>,
    /// Weak, because the claims send requests through the core that holds these handlers.
    pub(crate) claims: Weak<Claims>,
}
