//! Tells systemd about the service: started, reloading, stopping, alive; see sd_notify(3). A message waits at most a
//! tenth of a second. Without systemd, nothing happens.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tokio::time::{MissedTickBehavior, interval, timeout};

/// How long to wait for a manager that does not read. systemd can queue hundreds of messages.
const SEND_TIMEOUT: Duration = Duration::from_millis(100);
const PINGS_PER_TIMEOUT: u32 = 4;
/// The time left for a shutdown after its last status message.
const STOP_EXTENSION: Duration = Duration::from_secs(30);

#[derive(Clone, Debug, Default)]
pub struct Manager {
    address: Option<SocketAddr>,
    /// The manager ends the process after this time without a watchdog message.
    watchdog: Option<Duration>,
}

impl Manager {
    /// Reads `NOTIFY_SOCKET`, `WATCHDOG_USEC` and `WATCHDOG_PID`.
    #[must_use]
    pub fn here() -> Self {
        Self::from_variables(std::process::id(), |name| std::env::var_os(name))
    }

    fn from_variables(pid: u32, variable: impl Fn(&str) -> Option<OsString>) -> Self {
        let Some(socket) = variable("NOTIFY_SOCKET") else { return Self::default() };
        let address = parse_address(&socket)
            .inspect_err(|error| tracing::warn!(?socket, %error, "cannot use NOTIFY_SOCKET: systemd gets no status"));
        let number = |name| variable(name).and_then(|text| text.to_str()?.parse::<u64>().ok());
        let is_for_us = number("WATCHDOG_PID").is_none_or(|whose| whose == u64::from(pid));
        let watchdog = number("WATCHDOG_USEC").filter(|micros| is_for_us && *micros > 0);
        Self { address: address.ok(), watchdog: watchdog.map(Duration::from_micros) }
    }

    pub fn status(&self, status: &str) {
        self.send_status("", status);
    }

    /// Clients can connect, or a reload is complete.
    pub fn ready(&self, status: &str) {
        self.send_status("READY=1\n", status);
    }

    pub fn reloading(&self) {
        let now = clock_gettime(ClockId::Monotonic);
        let micros = now.tv_sec * 1_000_000 + now.tv_nsec / 1_000;
        self.send_status(&format!("RELOADING=1\nMONOTONIC_USEC={micros}\n"), "reloading");
    }

    pub fn stopping(&self) {
        self.send_status("STOPPING=1\n", "stopping");
    }

    /// Asks for more time to stop while this is polled, as long as `status` returns.
    pub async fn extend_stop_timeout(&self, status: impl AsyncFn() -> String) {
        loop {
            tokio::time::sleep(STOP_EXTENSION / 30).await;
            let status = status().await;
            self.send_status(&format!("EXTEND_TIMEOUT_USEC={}\n", STOP_EXTENSION.as_micros()), &status);
        }
    }

    /// Sends watchdog messages while this is polled, as long as `answers` returns true in time.
    pub async fn watch(&self, answers: impl AsyncFn() -> bool) {
        let Some(deadline) = self.watchdog else { return std::future::pending().await };
        let pause = deadline / PINGS_PER_TIMEOUT;
        let mut interval = interval(pause);
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            interval.tick().await;
            if timeout(pause, answers()).await == Ok(true) {
                self.send("WATCHDOG=1\n");
            } else {
                tracing::error!(
                    ?deadline,
                    "a worker does not answer: after this deadline, the service manager ends the process"
                );
            }
        }
    }

    fn send_status(&self, what: &str, status: &str) {
        if self.address.is_some() {
            self.send(&format!("{what}STATUS={}\n", status.replace('\n', " ")));
        }
    }

    fn send(&self, message: &str) {
        let Some(address) = &self.address else { return };
        let sent = UnixDatagram::unbound().and_then(|socket| {
            socket.set_write_timeout(Some(SEND_TIMEOUT))?;
            socket.connect_addr(address)?;
            socket.send(message.as_bytes())
        });
        if let Err(error) = sent {
            tracing::warn!(%error, message, "cannot notify the service manager");
        }
    }
}

/// An absolute path, or an abstract name after `@`.
fn parse_address(socket: &OsStr) -> io::Result<SocketAddr> {
    match socket.as_bytes() {
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name),
        [b'/', ..] => SocketAddr::from_pathname(socket),
        _ => Err(io::Error::new(io::ErrorKind::Unsupported, "neither an absolute path nor @ and a name")),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::cell::Cell;

    use super::*;

    fn manager(socket: &str, watchdog: &[(&str, &str)]) -> Manager {
        let find = |name: &str| watchdog.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).into());
        Manager::from_variables(7, |name| if name == "NOTIFY_SOCKET" { Some(socket.into()) } else { find(name) })
    }

    fn receive(socket: &UnixDatagram) -> Option<String> {
        let mut bytes = [0; 256];
        socket.set_nonblocking(true).unwrap();
        let count = socket.recv(&mut bytes).ok()?;
        Some(String::from_utf8(bytes[..count].to_vec()).unwrap())
    }

    #[test]
    fn manager_is_notified_of_each_phase() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("notify");
        let name = format!("brokerd-notify-{}", std::process::id());
        let at_path = UnixDatagram::bind(&path).unwrap();
        let at_name = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
        for (socket, address) in [(at_path, path.display().to_string()), (at_name, format!("@{name}"))] {
            let manager = manager(&address, &[]);
            manager.ready("two\nlines");
            assert_eq!(receive(&socket).unwrap(), "READY=1\nSTATUS=two lines\n");
            manager.reloading();
            assert!(receive(&socket).unwrap().starts_with("RELOADING=1\nMONOTONIC_USEC="));
            manager.stopping();
            assert_eq!(receive(&socket).unwrap(), "STOPPING=1\nSTATUS=stopping\n");
        }
    }

    #[test]
    fn stalled_or_missing_manager_does_not_block() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("notify");
        let socket = UnixDatagram::bind(&path).unwrap();
        let manager = manager(path.to_str().unwrap(), &[]);
        let full = UnixDatagram::unbound().unwrap();
        full.set_nonblocking(true).unwrap();
        while full.send_to(b"x", &path).is_ok() {}
        manager.ready("");
        drop(socket);
        manager.ready("");
    }

    #[test]
    fn the_watchdog_of_another_process_is_not_ours() {
        let watchdog = |pid| manager("/x", &[("WATCHDOG_USEC", "2000000"), ("WATCHDOG_PID", pid)]).watchdog;
        assert_eq!((watchdog("7"), watchdog("8")), (Some(Duration::from_secs(2)), None));
        assert!(manager("vsock:2:1", &[]).address.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn watchdog_pings_only_while_workers_respond() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("notify");
        let socket = UnixDatagram::bind(&path).unwrap();
        let manager = manager(path.to_str().unwrap(), &[("WATCHDOG_USEC", "4000000")]);
        let alive = Cell::new(true);
        let answers = async || if alive.get() { true } else { std::future::pending().await };
        let period = Duration::from_millis(3900); // so that no message is due exactly at the end
        let _ = timeout(period, manager.watch(&answers)).await;
        assert_eq!(std::iter::from_fn(|| receive(&socket)).collect::<String>(), "WATCHDOG=1\n".repeat(4));
        alive.set(false);
        let _ = timeout(period, manager.watch(&answers)).await;
        assert_eq!(receive(&socket), None);
    }
}
