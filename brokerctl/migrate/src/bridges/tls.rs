//! The TLS settings of a `connection` section.

use std::path::Path;

use files::pem;

use super::super::global::boolean;
use super::super::lines::{FileRef, Line};
use super::super::paths::Paths;
use super::super::report::{Location, Remark, Report, SettingEffect};
use super::super::section::{Section, Setting};
use super::super::toml_text::toml_list;

/// The directory of the system's CAs, and brokerd's default file with the same certificates.
const SYSTEM_CA_DIR: &str = "/etc/ssl/certs";
pub(crate) const SYSTEM_CA_FILE: &str = "/etc/ssl/certs/ca-certificates.crt";

#[derive(Default)]
pub(super) struct Tls {
    ca_file: Option<FileRef>,
    /// The line that trusts the system's CAs.
    system_ca: Option<Location>,
    /// The line with another `bridge_capath`.
    ca_dir: Option<Location>,
    has_psk: bool,
    certificate: Option<FileRef>,
    key: Option<FileRef>,
    alpn: Option<String>,
}

impl Tls {
    /// `None` if the setting is not about TLS.
    pub(super) fn apply(&mut self, line: &Line, paths: &Paths) -> Option<SettingEffect> {
        let closes = |why: &str| SettingEffect::Closes(why.into());
        let if_on = |effect| with_bool(line, |is_on| if is_on { effect } else { SettingEffect::Same });
        match &*line.name {
            "bridge_cafile" => self.ca_file = Some(FileRef::new(line, paths)),
            "bridge_certfile" => self.certificate = Some(FileRef::new(line, paths)),
            "bridge_keyfile" => self.key = Some(FileRef::new(line, paths)),
            "bridge_capath" if Path::new(&line.value) == Path::new(SYSTEM_CA_DIR) => {
                self.system_ca = Some(line.place.clone());
            }
            "bridge_capath" => self.ca_dir = Some(line.place.clone()),
            "bridge_tls_use_os_certs" => {
                return Some(with_bool(line, |is_on| {
                    self.system_ca = is_on.then(|| line.place.clone()).or(self.system_ca.take());
                    SettingEffect::Same
                }));
            }
            "bridge_alpn" if (1..=255).contains(&line.value.len()) => self.alpn = Some(line.value.clone()),
            "bridge_alpn" => return Some(closes("a protocol name has 1 to 255 bytes")),
            "bridge_insecure" => {
                let why = "brokerd always verifies the name in the certificate. If it differs from the address, set \
                           `tls_server_name`";
                return Some(if_on(SettingEffect::Lost(why.into())));
            }
            "bridge_psk" | "bridge_identity" => {
                self.has_psk = true;
                return Some(closes("brokerd does not support pre-shared keys"));
            }
            "bridge_require_ocsp" => return Some(if_on(closes("brokerd does not check OCSP"))),
            "bridge_ciphers" | "bridge_ciphers_tls1.3" => return Some(closes("the ciphers of brokerd are fixed")),
            "bridge_tls_version" => match line.word() {
                "tlsv1.2" => {}
                "tlsv1.1" | "tlsv1" => return Some(SettingEffect::Lost("brokerd offers only TLS 1.2 and 1.3".into())),
                _ => return Some(closes("brokerd cannot refuse TLS 1.2")),
            },
            _ => return None,
        }
        Some(SettingEffect::Same)
    }

    /// In mosquitto, only CAs or a pre-shared key turn TLS on.
    pub(super) const fn is_on(&self) -> bool {
        self.ca_file.is_some() || self.system_ca.is_some() || self.ca_dir.is_some() || self.has_psk
    }

    /// Reads the files, as brokerd does at its start. `section` is the `connection` line.
    pub(super) fn check(&self, section: &Location, report: &mut Report) -> Result<(), Remark> {
        if !self.is_on() {
            if self.certificate.is_some() || self.key.is_some() || self.alpn.is_some() {
                report.note(section, "`connection`: without a CA, the bridge has no TLS, as in mosquitto");
            }
            return Ok(());
        }
        self.check_ca(report)?;
        match (&self.certificate, &self.key) {
            (Some(certificate), Some(key)) => {
                let chain = pem::certificates(&certificate.path)
                    .map_err(unusable_file_remark(certificate, "bridge_certfile"))?;
                pem::certified(chain, &key.path).map(drop).map_err(unusable_file_remark(key, "bridge_keyfile"))
            }
            (Some(one), None) | (None, Some(one)) => {
                Err(Remark::at(&one.place, "a client certificate needs both `bridge_certfile` and `bridge_keyfile`"))
            }
            (None, None) => Ok(()),
        }
    }

    fn check_ca(&self, report: &mut Report) -> Result<(), Remark> {
        let one_file = "brokerd reads the CAs from one file: put all of them into it, and set `tls_ca`";
        match (&self.ca_file, &self.ca_dir, &self.system_ca) {
            (Some(file), dir, system) => {
                dir.iter().chain(system).for_each(|place| report.warn(place, one_file));
                pem::certificates(&file.path).map(drop).map_err(unusable_file_remark(file, "bridge_cafile"))
            }
            (None, Some(dir), _) => Err(Remark::at(dir, format!("`bridge_capath`: {one_file}"))),
            (None, None, Some(system)) => pem::certificates(Path::new(SYSTEM_CA_FILE))
                .map(drop)
                .map_err(|why| Remark::at(system, format!("{SYSTEM_CA_FILE} {why}: set `tls_ca`"))),
            (None, None, None) => Ok(()),
        }
    }

    pub(super) fn add_to(self, section: &mut Section) {
        if !self.is_on() {
            return;
        }
        for (key, file) in [("tls_ca", self.ca_file), ("tls_certificate", self.certificate), ("tls_key", self.key)] {
            section.keys.extend(file.map(|file| (key, Setting::Path(file.path))));
        }
        self.alpn.iter().for_each(|name| section.set("tls_alpn", toml_list(&[name])));
    }
}

fn unusable_file_remark(file: &FileRef, setting: &str) -> impl FnOnce(String) -> Remark {
    move |why| Remark::at(&file.place, format!("`{setting}`: the file {why}"))
}

/// Applies a setting that is true or false.
pub(super) fn with_bool(line: &Line, apply: impl FnOnce(bool) -> SettingEffect) -> SettingEffect {
    boolean(line.word()).map_or_else(|| SettingEffect::Closes("is neither true nor false".into()), apply)
}
