//! Loads, reloads and checks the certificate of a service other than MQTT, as for listeners.

use std::path::PathBuf;
use std::sync::Arc;

use brokerd_config as config;
use parking_lot::RwLock;
use rustls::ServerConfig;

use super::certificate::{self, Certificate, LoadedTls};

#[derive(Debug)]
pub struct Service {
    name: &'static str,
    files: [PathBuf; 2],
    protocols: &'static [&'static [u8]],
    loaded: RwLock<LoadedTls>,
}

impl Service {
    /// Reads the files of a configuration section. `protocols` are ALPN protocols, in order of preference.
    ///
    /// # Errors
    /// Names the key, the file, and the problem.
    pub fn load(
        name: &'static str,
        certificate: PathBuf,
        key: PathBuf,
        protocols: &'static [&'static [u8]],
    ) -> Result<Arc<Self>, String> {
        let files = [certificate, key];
        let loaded = RwLock::new(read(name, &files, protocols)?);
        Ok(Arc::new(Self { name, files, protocols, loaded }))
    }

    pub fn of_http(tls: &config::OwnTls) -> Result<Arc<Self>, String> {
        Self::load("http", tls.cert_file.clone(), tls.key_file.clone(), &[b"h2", b"http/1.1"])
    }

    pub fn of_admin(tls: &config::OwnTls) -> Result<Arc<Self>, String> {
        Self::load("admin", tls.cert_file.clone(), tls.key_file.clone(), &[b"h2"])
    }

    #[must_use]
    pub fn config(&self) -> Arc<ServerConfig> {
        self.loaded.read().config.clone()
    }

    /// Reads the files again. Only [`Self::activate`] puts them to use.
    pub(super) fn reread(&self) -> Result<LoadedTls, String> {
        read(self.name, &self.files, self.protocols)
    }

    pub(super) fn activate(&self, loaded: LoadedTls) {
        *self.loaded.write() = loaded;
    }

    pub(super) fn is_stale(&self) -> bool {
        self.loaded.read().is_stale()
    }

    pub(super) fn certificate(&self) -> Certificate {
        let loaded = self.loaded.read();
        let (expires, trouble) = (loaded.expires, loaded.cert_warning());
        Certificate { listener: self.name.to_owned(), file: self.files[0].clone(), expires, trouble }
    }

    #[must_use]
    pub fn trouble(&self) -> Option<(String, String)> {
        let why = self.loaded.read().cert_warning()?;
        Some((self.name.to_owned(), format!("{}: {why}", format_setting(self.name, "cert_file", &self.files[0]))))
    }
}

fn format_setting(name: &str, key: &str, file: &std::path::Path) -> String {
    format!("`{name}.tls.{key}` = `{}`", brokerd_config::printable(&file.to_string_lossy()))
}

fn read(name: &str, [certificate, key]: &[PathBuf; 2], protocols: &[&[u8]]) -> Result<LoadedTls, String> {
    certificate::load_for_service(certificate, key, protocols).map_err(|(of_key, file, why)| {
        let of_key = if of_key == "key" { "key_file" } else { "cert_file" };
        format!("{}: {why}", format_setting(name, of_key, &file))
    })
}
