//! A session store with a replica. Both share one address, which always leads to the primary.

use store::contract::pairs::{Demoted, Pair};
use store::contract::redis;
use store::contract::replicas::{Mariadb, Postgres};
use store::contract::sentinel::Watched;

use crate::node::NodeOptions;
use crate::stores::Backend;

/// A store for the nodes of one test. Deleted on drop.
#[derive(Debug)]
pub enum ReplicatedStore {
    Redis(Box<Pair<redis::Server>>),
    Sentinel(Box<Pair<Watched>>),
    /// PostgreSQL, with the name of the database.
    Postgres(Box<Pair<Postgres>>, String),
    /// MariaDB, with the name of the database.
    Mariadb(Box<Pair<Mariadb>>, String),
}

impl ReplicatedStore {
    /// Starts a primary and a replica.
    ///
    /// # Panics
    /// With `Backend::Disk`, which has no replica server.
    #[must_use]
    pub fn start(backend: Backend) -> Self {
        match backend {
            Backend::Disk => panic!("a disk has no replica"),
            Backend::Redis => Self::Redis(Box::new(Pair::start())),
            Backend::Postgres => {
                let pair = Pair::<Postgres>::start();
                let database = pair.primary().0.database();
                Self::Postgres(Box::new(pair), database)
            }
            Backend::Mariadb => {
                let pair = Pair::<Mariadb>::start();
                let database = pair.primary().0.database();
                Self::Mariadb(Box::new(pair), database)
            }
        }
    }

    #[must_use]
    pub fn sentinel() -> Self {
        Self::Sentinel(Box::new(Pair::start()))
    }

    /// Makes a node keep its sessions in this store, with a timeout of one second.
    #[must_use]
    pub fn options(&self, node: NodeOptions) -> NodeOptions {
        let (name, address, sql) = match self {
            Self::Redis(pair) => ("redis", format!("unix://{}", pair.socket().display()), None),
            Self::Sentinel(pair) => ("redis", format!("unix://{}", pair.socket().display()), None),
            Self::Postgres(pair, database) => {
                ("postgres", pair.socket().display().to_string(), Some((database, pair.primary().0.user())))
            }
            Self::Mariadb(pair, database) => {
                ("mysql", pair.socket().display().to_string(), Some((database, pair.primary().0.user())))
            }
        };
        let key = |of: &str| format!("persistence.{name}.{of}");
        let node = node.set("persistence.backend", name).set(&key("address"), &address).set(&key("timeout"), "1s");
        match sql {
            Some((database, user)) => node.set(&key("database"), database).set(&key("user"), user),
            None => node,
        }
    }

    pub fn fail_over(&mut self, demoted: Demoted) {
        match self {
            Self::Redis(pair) => pair.fail_over(demoted),
            Self::Sentinel(pair) => pair.fail_over(demoted),
            Self::Postgres(pair, _) => pair.fail_over(demoted),
            Self::Mariadb(pair, _) => pair.fail_over(demoted),
        }
    }

    pub fn add_replica(&mut self) {
        match self {
            Self::Redis(pair) => pair.renew(),
            Self::Sentinel(pair) => pair.renew(),
            Self::Postgres(pair, _) => pair.renew(),
            Self::Mariadb(pair, _) => pair.renew(),
        }
    }
}
