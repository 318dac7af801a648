//! One listener of mosquitto, and whether brokerd can restrict it in the same way.

use std::net::{IpAddr, Ipv6Addr};

use files::pem;

use super::global::{boolean, invalid};
use super::lines::{FileRef, Line, first_word};
use super::mountpoint;
use super::paths::Paths;
use super::report::{Location, Remark, Report, SettingEffect};
use super::security::Security;

const ONLY_IPV6: &str = "mosquitto accepts only IPv6 here. brokerd would accept IPv4 too";

#[derive(Clone, Debug, Default)]
pub(super) struct Listener {
    pub(super) place: Location,
    pub(super) port: u16,
    /// An IP address, a host name or the path of a socket.
    pub(super) address: Option<String>,
    pub(super) security: Security,
    /// Why the listener must not be opened.
    pub(super) closed: Vec<Remark>,
    pub(super) max_connections: u64,
    pub(super) is_websocket: bool,
    pub(super) is_ipv4_only: bool,
    pub(super) certificate: Option<FileRef>,
    pub(super) key: Option<FileRef>,
    pub(super) ca: Option<FileRef>,
    pub(super) crl: Option<FileRef>,
    /// The setting that makes the listener ask for client certificates.
    pub(super) checks_certificate: Option<Location>,
    pub(super) requires_certificate: bool,
    /// `listener_allow_anonymous`, which overrides `allow_anonymous`.
    pub(super) allow_anonymous: Option<bool>,
    /// The prefix of its clients' topics.
    pub(super) mountpoint: Option<String>,
    /// Further keys of brokerd, with their values in TOML.
    pub(super) keys: Vec<(&'static str, String)>,
}

impl Listener {
    pub(super) const SETTINGS: [&str; 12] = [
        "cafile",
        "capath",
        "certfile",
        "crlfile",
        "keyfile",
        "listener_allow_anonymous",
        "max_connections",
        "mount_point",
        "protocol",
        "require_certificate",
        "socket_domain",
        "tls_version",
    ];

    /// Reads the value of `listener`.
    pub(super) fn new(line: &Line) -> Self {
        let (port, address) = line.value.split_once(char::is_whitespace).unwrap_or((&line.value, ""));
        let is_path = address.trim_start().starts_with('/');
        let address = if is_path { address.trim() } else { first_word(address) };
        Self {
            place: line.place.clone(),
            port: port.parse().unwrap_or_default(),
            address: (!address.is_empty()).then(|| address.to_owned()),
            ..Self::default()
        }
    }

    pub(super) fn is_socket(&self) -> bool {
        self.port == 0 && self.address.as_ref().is_some_and(|path| path.starts_with('/'))
    }

    pub(super) const fn has_tls(&self) -> bool {
        self.certificate.is_some() || self.key.is_some()
    }

    /// Whether the two listeners cannot be open at the same time.
    pub(super) fn conflicts_with(&self, other: &Self) -> bool {
        let is_loopback = |it: &Self| matches!(it.address.as_deref(), Some("localhost" | "127.0.0.1" | "::1"));
        let is_either = |is: fn(&Self) -> bool| is(self) || is(other);
        let is_same = self.address == other.address
            || is_either(|it| it.address.as_deref().is_none_or(|it| it == "0.0.0.0" || it == "::"))
            || (is_either(|it| it.address.as_deref() == Some("localhost")) && is_loopback(self) && is_loopback(other));
        self.port == other.port && is_same
    }

    pub(super) fn close(&mut self, report: &mut Report, place: &Location, reason: &str) {
        self.closed.push(Remark { place: place.clone(), reason: reason.to_owned() });
        report.warn(place, reason);
    }

    pub(super) fn close_with_reasons(&mut self, report: &mut Report, reasons: &[Remark]) {
        reasons.iter().for_each(|remark| self.close(report, &remark.place, &remark.reason));
    }

    /// Applies one of [`Self::SETTINGS`].
    pub(super) fn apply(&mut self, line: &Line, paths: &Paths) -> SettingEffect {
        let (name, word) = (&*line.name, line.word());
        match name {
            "cafile" => self.ca = Some(FileRef::new(line, paths)),
            "certfile" => self.certificate = Some(FileRef::new(line, paths)),
            "crlfile" => {
                self.crl = Some(FileRef::new(line, paths));
                let why = "`crlfile`: brokerd accepts the clients of a CA that has no list, and keeps using an expired \
                           list. mosquitto refuses the clients in both cases";
                return SettingEffect::Note(why.into());
            }
            "keyfile" => self.key = Some(FileRef::new(line, paths)),
            "capath" => {
                return SettingEffect::Note("`capath`: brokerd reads CA certificates only from one file".into());
            }
            "listener_allow_anonymous" => match boolean(word) {
                Some(is_on) => self.allow_anonymous = Some(is_on),
                None => return invalid(name, "is neither true nor false"),
            },
            "max_connections" if word == "-1" => self.max_connections = 0,
            "max_connections" => match word.parse() {
                Ok(number) => self.max_connections = number,
                Err(_) => return invalid(name, "is not a number"),
            },
            // mosquitto has no placeholders here, and the spaces may belong to the prefix.
            "mount_point" if line.value.contains("${") || line.value.contains(char::is_whitespace) => {
                return invalid(name, "has `${` or a space: choose another prefix");
            }
            "mount_point" => match mountpoint::check(&line.value) {
                Ok(_) => self.mountpoint = Some(line.value.clone()),
                Err(why) => return invalid(name, why),
            },
            "protocol" => match word {
                "mqtt" => self.is_websocket = false,
                "websockets" => {
                    self.is_websocket = true;
                    let why = "`protocol`: clients must use the path /mqtt. mosquitto accepts every path";
                    return SettingEffect::Note(why.into());
                }
                _ => return invalid(name, "brokerd has no such protocol"),
            },
            "require_certificate" => match boolean(word) {
                Some(is_on) => {
                    self.requires_certificate = is_on;
                    self.checks_certificate = is_on.then(|| line.place.clone());
                }
                None => return invalid(name, "is neither true nor false"),
            },
            "socket_domain" if word == "ipv4" => self.is_ipv4_only = true,
            "socket_domain" => return SettingEffect::Closes(ONLY_IPV6.into()),
            "tls_version" => return tls_version(word),
            _ => return invalid(name, "is unknown"),
        }
        SettingEffect::Same
    }

    /// Closes the listener if its address or its TLS files do not work.
    pub(super) fn check(&mut self, report: &mut Report) {
        let place = self.place.clone();
        if self.is_socket() {
            if self.is_websocket || self.has_tls() {
                self.close(report, &place, "`listener`: brokerd offers only plain MQTT on a Unix socket");
            }
        } else if self.port == 0 {
            self.close(report, &place, "`listener`: the port is not a number from 1 to 65535");
        } else if self.address.as_ref().is_some_and(|it| it != "localhost" && it.parse::<IpAddr>().is_err()) {
            self.close(report, &place, "`listener`: brokerd binds to IP addresses, not to host names");
        }
        if self.address.as_ref().and_then(|it| it.parse().ok()) == Some(IpAddr::V6(Ipv6Addr::UNSPECIFIED)) {
            self.close(report, &place, ONLY_IPV6);
        }
        self.check_tls(report);
    }

    pub(super) fn check_tls(&mut self, report: &mut Report) {
        if let Some((place, why)) = self.tls_error() {
            self.close(report, &place, &why);
        } else if let Some(place) = &self.checks_certificate {
            let why = "brokerd refuses client certificates of X.509 version 1, which OpenSSL before 3.2 creates if a \
                       request has no extensions. Replace them before clients move";
            report.note(place, why);
        }
    }

    fn tls_error(&self) -> Option<(Location, String)> {
        let at =
            |file: &FileRef, name: &str, why: String| Some((file.place.clone(), format!("`{name}`: the file {why}")));
        match (&self.certificate, &self.key) {
            (Some(certificate), Some(key)) => match pem::certificates(&certificate.path) {
                Err(why) => return at(certificate, "certfile", why),
                Ok(found) => {
                    if let Err(why) = pem::certified(found, &key.path) {
                        return at(key, "keyfile", why);
                    }
                }
            },
            (None, None) => {}
            (Some(one), None) | (None, Some(one)) => {
                return Some((one.place.clone(), "TLS needs both `certfile` and `keyfile`".into()));
            }
        }
        let place = self.checks_certificate.as_ref()?;
        match &self.ca {
            _ if !self.has_tls() => Some((place.clone(), "`require_certificate`: has no effect without TLS".into())),
            None => Some((place.clone(), "`require_certificate`: needs the CA certificates in a `cafile`".into())),
            Some(ca) => match pem::certificates(&ca.path) {
                Err(why) => at(ca, "cafile", why),
                Ok(trusted) => {
                    let crl = self.crl.as_ref()?;
                    at(crl, "crlfile", pem::Revocations::read(&crl.path, &trusted).err()?.to_string())
                }
            },
        }
    }
}

fn tls_version(word: &str) -> SettingEffect {
    match word {
        "tlsv1.2" => SettingEffect::Same,
        "tlsv1.1" | "tlsv1" => SettingEffect::Note("`tls_version`: brokerd offers only TLS 1.2 and 1.3".into()),
        _ => invalid("tls_version", "brokerd cannot refuse TLS 1.2"),
    }
}
