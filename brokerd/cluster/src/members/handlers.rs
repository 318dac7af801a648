//! The receivers of requests from other nodes.

use std::sync::{Arc, Weak};

use super::core::Core;
use crate::Answer;
use crate::claims::Claims;

#[derive(Clone, Default)]
pub(crate) struct Handlers {
    pub(crate) admin: Option<Arc<dyn Answer>>,
    pub(crate) identities: Option<Arc<dyn Answer>>,
    pub(crate) handoff: Option<Arc<dyn Answer>>,
    /// Weak, because the claims send requests through the core that holds these handlers.
    pub(crate) claims: Weak<Claims>,
    /// Weak, because the core holds these handlers.
    pub(crate) core: Weak<Core>,
}
