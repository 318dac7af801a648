//! The credential of a user: a generated secret, a password or a certificate. Of the last two, only a digest leaves
//! this machine.

use std::path::{Path, PathBuf};

use aws_lc_rs::digest::{SHA256, digest};
use files::pem;
use proto::admin::IdentityOrder;

use super::scram;
use crate::command::passwd::ask_and_hash;
use crate::failure::Failure;
use crate::session::CommandContext;

/// The kind of credential. Without an option, a secret is generated.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct CredentialArgs {
    /// Prompt for a password instead of generating a secret
    #[arg(long, conflicts_with_all = ["stdin", "scram", "certificate", "public_key"])]
    password: bool,
    /// Read the password as one line from standard input
    #[arg(long, conflicts_with_all = ["certificate", "public_key"])]
    stdin: bool,
    /// Prompt for a password that works only with SCRAM-SHA-256 (MQTT 5); clients prove they know
    /// it without sending it. With --stdin, read it from standard input
    #[arg(long, conflicts_with_all = ["certificate", "public_key"])]
    scram: bool,
    /// Accept only this client certificate, which a TLS listener verifies
    #[arg(long, value_name = "FILE", conflicts_with = "public_key")]
    certificate: Option<PathBuf>,
    /// Accept any client certificate with the same public key as this one, to allow renewal
    #[arg(long, value_name = "FILE")]
    public_key: Option<PathBuf>,
}

impl CredentialArgs {
    pub(super) async fn add_to(
        &self,
        name: &str,
        order: IdentityOrder,
        session: &mut CommandContext<'_>,
    ) -> Result<IdentityOrder, Failure> {
        if self.scram {
            let hash = scram::ask_and_hash(session, &order.tenant, name, self.stdin).await?;
            return Ok(IdentityOrder { hash, ..order });
        }
        if self.password || self.stdin {
            return Ok(IdentityOrder { hash: ask_and_hash(name, self.stdin, session.err)?, ..order });
        }
        if let Some(path) = &self.certificate {
            return Ok(IdentityOrder { certificate: fingerprint(path, |own| Some(own))?, ..order });
        }
        if let Some(path) = &self.public_key {
            return Ok(IdentityOrder { public_key: fingerprint(path, public_key)?, ..order });
        }
        Ok(order)
    }
}

fn public_key(certificate: &[u8]) -> Option<&[u8]> {
    Some(pem::Facts::of(certificate)?.public_key)
}

/// A digest of the first certificate in a file. The others are those of its issuers.
fn fingerprint(path: &Path, part: impl FnOnce(&[u8]) -> Option<&[u8]>) -> Result<Vec<u8>, Failure> {
    let wrong = |why: String| Failure::Usage(format!("`{}` {why}", path.display()));
    let certificates = pem::certificates(path).map_err(wrong)?;
    let part = certificates.first().and_then(|own| part(own));
    let part = part.ok_or_else(|| wrong("contains a certificate that cannot be read".into()))?;
    Ok(digest(&SHA256, part).as_ref().to_vec())
}
