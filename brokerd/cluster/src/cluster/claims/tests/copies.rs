//! A node that holds the copy of another one's sessions.

use super::*;
use crate::registry::{Copies, Fetch, Fetched, MovingPage};

/// The copy has a session with this epoch.
struct Copied(Mutex<Epoch>);

impl Copies for Copied {
    fn take(&self, _: &str, _: Bytes) -> Boxed<'_, Bytes> {
        Box::pin(std::future::ready(Bytes::new()))
    }
    fn owned(&self, _: &Arc<str>) -> Boxed<'_, Option<(Epoch, Holder)>> {
        Box::pin(std::future::ready(Some((*self.0.lock(), Holder::default()))))
    }
    fn fetched(&self, _: Fetch) -> Boxed<'_, Fetched> {
        let page = MovingPage { epoch: *self.0.lock(), ..MovingPage::default() };
        Box::pin(std::future::ready(Fetched::Page(Box::new(page))))
    }
    fn let_go(&self, _: &str) {}
}

/// The holder may have had the session before the node whose copy it holds, or after it.
#[tokio::test(start_paused = true)]
async fn a_holder_answers_with_the_later_of_its_own_session_and_the_copy() {
    let sim = Sim::of(&["a", "b"]).await;
    let copied = Arc::new(Copied(Mutex::default()));
    sim.nodes["b"].claims.hold_copies(copied.clone());
    let own = sim.claim("b", "panel").await.epoch;
    for (copy, latest) in [(own.0 - 1, own.0), (own.0 + 1, own.0 + 1)] {
        *copied.0.lock() = Epoch(copy);
        let (client_id, epoch) = ("panel".into(), Epoch(own.0 + 2));
        let fetch = Fetch { client_id, epoch, after: 0, is_head: true, is_drained: false, offset: 0 };
        match sim.nodes["a"].claims.fetch_from("b".to_owned(), fetch).await {
            Some(Fetched::Page(page)) => assert_eq!(page.epoch, Epoch(latest)),
            other => panic!("{other:?}"),
        }
    }
}
