//! Replication for each kind of server, with one replica. Each acknowledged change is on both servers.

use std::path::PathBuf;

use super::pairs::{Demoted, Replicated, wait_until};
use super::redis;
use super::servers::{Kind, Server, postgres_program, run, unprivileged};

/// PostgreSQL with synchronous replication.
#[derive(Debug)]
pub struct Postgres(pub Server);

/// MariaDB with semi-synchronous replication.
#[derive(Debug)]
pub struct Mariadb(pub Server);

impl Replicated for redis::Server {
    fn primary() -> Self {
        let port = free_port();
        Self::with(&["--bind", "127.0.0.1", "--port", &port, "--repl-diskless-sync-delay", "0"])
    }

    fn replica(&self) -> Self {
        let replica = Self::primary();
        replica.tell(&format!("REPLICAOF 127.0.0.1 {}", self.port()));
        wait_until("the replica has what the primary has", || is_in_sync(self, &replica));
        replica
    }

    /// Pauses writes first, because Redis acknowledges changes that no replica has.
    fn take_over(&self, before: &Self) {
        self.catch_up(before);
        self.tell("REPLICAOF NO ONE");
    }

    fn demote(&mut self, to: Demoted) {
        match to {
            Demoted::IsCutOff => {
                self.tell("REPLICAOF 127.0.0.1 1");
                self.tell("CLIENT UNPAUSE");
            }
            Demoted::IsKilled => self.kill(),
        }
    }

    fn socket(&self) -> PathBuf {
        self.socket()
    }
}

impl redis::Server {
    /// Blocks new writes at `before`, and waits until this replica has all earlier ones.
    pub(super) fn catch_up(&self, before: &Self) {
        before.tell("CLIENT PAUSE 60000 WRITE");
        wait_until("the replica has what the primary has", || is_in_sync(before, self));
    }
}

fn is_in_sync(primary: &redis::Server, replica: &redis::Server) -> bool {
    let told = |server: &redis::Server, name: &str| {
        let info = server.tell("INFO replication");
        info.lines().find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(':')?.to_owned()))
    };
    told(replica, "master_link_status").as_deref() == Some("up")
        && told(replica, "slave_repl_offset") == told(primary, "master_repl_offset")
}

pub(super) fn free_port() -> String {
    std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port().to_string()
}

impl Replicated for Postgres {
    fn primary() -> Self {
        Self(Server::start(Kind::Postgres))
    }

    fn replica(&self) -> Self {
        let replica = Server::empty(Kind::Postgres);
        let mut copy = unprivileged(postgres_program("pg_basebackup"));
        copy.args(["-h", &self.0.address(), "-U", "brokerd", "-c", "fast", "-X", "stream", "-R", "--no-sync", "-D"]);
        run(copy.arg(replica.dir.join("data")));
        replica.go_on();
        self.execute("ALTER SYSTEM SET synchronous_standby_names = '*'");
        self.execute("SELECT pg_reload_conf()");
        let is_sync = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'sync'";
        wait_until("the replica is waited for", || self.0.tell(is_sync).as_deref() == Some("1"));
        Self(replica)
    }

    fn take_over(&self, _: &Self) {
        self.execute("SELECT pg_promote()");
        self.execute("ALTER SYSTEM RESET synchronous_standby_names"); // it has no replica yet
        self.execute("SELECT pg_reload_conf()");
    }

    /// A demoted server needs no other change, because its commits wait for a missing replica.
    fn demote(&mut self, to: Demoted) {
        if to == Demoted::IsKilled {
            self.0.kill();
        }
    }

    fn socket(&self) -> PathBuf {
        self.0.address().into()
    }
}

impl Postgres {
    fn execute(&self, text: &str) {
        assert!(self.0.ask(text), "{text}");
    }
}

impl Replicated for Mariadb {
    fn primary() -> Self {
        let mut server = Server::with_data_dir(Kind::Mariadb);
        let port = free_port();
        server.arguments = vec!["--skip-networking=0".into(), "--bind-address=127.0.0.1".into()];
        server.arguments.extend([format!("--port={port}"), format!("--server-id={port}"), "--log-bin=log".into()]);
        server.arguments.extend(["--log-slave-updates".into(), "--innodb-flush-log-at-trx-commit=1".into()]);
        server.arguments.extend(["--rpl-semi-sync-slave-enabled=1".into(), "--skip-slave-start".into()]);
        server.arguments.push("--rpl-semi-sync-master-timeout=1000000000".into());
        server.go_on();
        Self(server)
    }

    fn replica(&self) -> Self {
        let replica = Self::primary();
        let port = self.0.tell("SELECT @@port").unwrap();
        replica.execute(&format!(
            "CHANGE MASTER TO MASTER_HOST='127.0.0.1', MASTER_PORT={port}, MASTER_USER='root', MASTER_CONNECT_RETRY=1, \
             MASTER_USE_GTID=slave_pos; START SLAVE"
        ));
        self.execute("SET GLOBAL rpl_semi_sync_master_enabled = 1");
        let is_on = |name: &str, value: &str| {
            let said = self.0.tell(&format!("SHOW STATUS LIKE 'Rpl_semi_sync_master_{name}'"));
            said.is_some_and(|said| said.ends_with(value))
        };
        wait_until("the replica is waited for", || is_on("clients", "1") && is_on("status", "ON"));
        // Wait until the replica also has the earlier changes. The primary waits for it only for new ones.
        let position = self.0.tell("SELECT @@gtid_binlog_pos").unwrap();
        let caught_up = replica.0.tell(&format!("SELECT MASTER_GTID_WAIT('{position}', 60)"));
        assert_eq!(caught_up.as_deref(), Some("0"), "the replica has what the primary had");
        replica
    }

    fn take_over(&self, _: &Self) {
        self.execute("STOP SLAVE IO_THREAD");
        let is_done =
            "SELECT COUNT(*) FROM information_schema.processlist WHERE state LIKE 'Slave has read all relay log%'";
        wait_until("the replica has done what it was told", || self.0.tell(is_done).as_deref() == Some("1"));
        self.execute("STOP SLAVE; RESET SLAVE ALL");
    }

    /// A demoted server needs no other change, because its commits wait for a missing replica.
    fn demote(&mut self, to: Demoted) {
        if to == Demoted::IsKilled {
            self.0.kill();
        }
    }

    fn socket(&self) -> PathBuf {
        self.0.address().into()
    }
}

impl Mariadb {
    fn execute(&self, text: &str) {
        assert!(self.0.ask(text), "{text}");
    }
}
