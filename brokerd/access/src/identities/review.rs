//! Finds the clients that a change of the table affects. A [`Review`] closes their connections.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::registry::Boxed;

use super::{Identities, Key, Kind, full_name, tokens};

/// The interval between checks for ended credentials.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Checks connected clients, and closes those that the table no longer accepts. Each method returns the number of
/// closed connections.
pub trait Review: Send + Sync {
    fn review(&self, names: HashSet<Box<str>>) -> Boxed<'_, u64>;
    /// Checks the clients with these ids, because their rules have changed.
    fn review_clients(&self, _client_ids: HashSet<Box<str>>) -> Boxed<'_, u64> {
        self.review_all()
    }
    fn review_banned(&self) -> Boxed<'_, u64>;
    fn review_all(&self) -> Boxed<'_, u64>;
}

impl Identities {
    /// Checks all clients once, because sessions of an earlier process may no longer be allowed.
    pub async fn review_everybody(&self) {
        if let Some(reviewer) = self.0.reviewer.lock().await.as_ref() {
            reviewer.review_all().await;
        }
    }

    /// Prevents reviews until the result is dropped.
    pub async fn pause_reviews(&self) -> impl Send + '_ {
        self.0.reviewer.lock().await
    }

    pub async fn review_with(&self, reviewer: Arc<dyn Review>) {
        *self.0.reviewer.lock().await = Some(reviewer);
    }

    /// Closes the connections that recent changes no longer allow. Returns their number.
    pub(super) async fn close_revoked_connections(&self) -> u64 {
        if self.0.table.read().needs_review.is_empty() && self.0.reviewer.try_lock().is_ok() {
            return 0;
        }
        let reviewer = self.0.reviewer.lock().await;
        let lessened = std::mem::take(&mut self.0.table.write().needs_review);
        let Some(reviewer) = reviewer.as_ref().filter(|_| !lessened.is_empty()) else { return 0 };
        let keys: Vec<Key> = lessened.iter().filter_map(|text| Key::from_text(text)).collect();
        let is_ban = |key: &Key| key.kind == Kind::Ban && tokens::token_owner(key).is_none();
        let banned = if keys.iter().any(is_ban) { reviewer.review_banned().await } else { 0 };
        if keys.iter().any(|key| matches!(key.kind, Kind::Group | Kind::Everybody | Kind::Rule)) {
            return banned + reviewer.review_all().await;
        }
        let client_ids = keys.iter().filter(|key| key.kind == Kind::Client);
        let client_ids: HashSet<Box<str>> = client_ids.map(|key| key.name.clone()).collect();
        let of_clients = if client_ids.is_empty() { 0 } else { reviewer.review_clients(client_ids).await };
        let name = |key: &Key| match key.kind {
            Kind::Identity | Kind::UserName => Some(full_name(&key.tenant, &key.name).into()),
            super::Kind::Setting => Some(key.name.clone()),
            _ => tokens::token_owner(key),
        };
        let names: HashSet<Box<str>> = keys.iter().filter_map(name).collect();
        banned + of_clients + if names.is_empty() { 0 } else { reviewer.review(names).await }
    }

    /// Closes connections whose credential ends, until dropped.
    pub async fn watch_ends(&self) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let now = self.now();
            let (forgotten, has_ended) = {
                let mut table = self.0.table.write();
                // Each change starts its own review, which counts the closed connections.
                let is_reviewed = table.needs_review.is_empty();
                (table.process_expiries(now), is_reviewed && !table.needs_review.is_empty())
            };
            if !forgotten.is_empty()
                && let Err(error) = self.persist(&forgotten).await
            {
                tracing::warn!("cannot remove expired bans from disk: {error}");
            }
            if has_ended {
                self.close_revoked_connections().await;
            }
        }
    }
}
