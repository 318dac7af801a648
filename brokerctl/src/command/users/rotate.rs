//! New secrets for one user or a whole group. Sends at most 1,000 names in one request, at a limited rate. Writes the
//! secrets to the file before the next request.

use std::collections::{BTreeMap, HashSet};
use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use proto::admin::identity_order::What;
use proto::admin::{Identity, IdentityCredential, IdentityOrder};
use serde::{Deserialize, Serialize};

use super::changes::{self, TenantArg, new_order};
use super::credential::CredentialArgs;
use super::list;
use crate::api::{Api, ensure_replicated};
use crate::args::lasting;
use crate::failure::Failure;
use crate::session::CommandContext;
use crate::time::{millis, since_epoch};

const BATCH_INTERVAL: Duration = Duration::from_millis(200);
const MAX_BATCH: u32 = 1000;

/// The options of `users rotate`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Rotate {
    /// User name
    #[arg(required_unless_present = "group", conflicts_with = "group")]
    name: Option<String>,
    #[command(flatten)]
    proof: CredentialArgs,
    #[command(flatten)]
    whose: TenantArg,
    /// Keep the old secret valid for this time after the first use of the new one; with --password
    /// or --scram, 0s ends it at once
    #[arg(long, value_name = "TIME", default_value = "24h", value_parser = lasting)]
    keep_old: Duration,
    /// Expire the old secret after this time even if the new one is unused; this can lock clients
    /// out
    #[arg(long, value_name = "TIME", value_parser = lasting)]
    at_latest: Option<Duration>,
    /// Rotate the secrets of all members of this group; certificates stay as they are
    #[arg(long, requires = "secrets", conflicts_with_all = ["password", "stdin", "scram", "certificate", "public_key"])]
    // An empty name, as from an unset variable, would select all users.
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    group: Option<String>,
    /// Users per second
    #[arg(long, value_name = "N", default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=5000))]
    rate: u32,
    /// File to create for the new secrets, one JSON object per line; only its owner can read it
    #[arg(long, value_name = "FILE", requires = "group")]
    secrets: Option<PathBuf>,
    /// Resume an interrupted rotation, skipping users that are already in the file
    #[arg(long, requires = "secrets")]
    resume: bool,
}

#[derive(Debug, Serialize, Deserialize)]
struct SecretRecord {
    /// The id of the rotation, the same in every line.
    rotation: String,
    name: String,
    credential: String,
    secret: String,
}

impl Rotate {
    pub(super) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        match (&self.name, &self.secrets) {
            (Some(name), _) => {
                let order = self.proof.add_to(name, self.order(vec![name.clone()]), session).await?;
                changes::apply(session, order).await
            }
            (None, Some(path)) => self.rotate_group(session, path).await,
            (None, None) => Err(Failure::Usage("give a name, or --group with --secrets".into())),
        }
    }

    fn order(&self, names: Vec<String>) -> IdentityOrder {
        IdentityOrder {
            names,
            keep_old_ms: millis(self.keep_old),
            tenant: self.whose.tenant.clone(),
            source: self.group.as_ref().map(|group| format!("group {group}")).unwrap_or_default(),
            old_until: self.at_latest.map_or(0, |at_latest| millis(since_epoch() + at_latest)),
            ..new_order(What::Rotate, String::new())
        }
    }

    async fn rotate_group(&self, session: &mut CommandContext<'_>, path: &Path) -> Result<(), Failure> {
        let mut api = Api::connect(&session.global).await?;
        let (group, tenant) = (self.group.clone().unwrap_or_default(), self.whose.tenant.clone());
        let list = list::List { group, tenant, ..list::List::default() };
        list.require_tenant_and_group(&mut api).await?;
        let (mut file, rotation, done) = self.open_secrets_file(path)?;
        let (mut after, mut count, mut failed, mut silent) = (String::new(), 0_usize, Vec::new(), BTreeMap::new());
        let mut skipped = 0;
        let each = usize::try_from((self.rate / 5).clamp(1, MAX_BATCH)).unwrap_or(1);
        let mut turn = tokio::time::interval(BATCH_INTERVAL.max(Duration::from_secs(1) / self.rate));
        loop {
            let page = list.page(&mut api, after).await?;
            let (members, others): (Vec<_>, Vec<_>) = page.rows.into_iter().partition(logs_in_with_secret);
            skipped += others.len();
            let names: Vec<String> =
                members.into_iter().map(|one| one.name).filter(|name| !done.contains(name)).collect();
            for names in names.chunks(each) {
                turn.tick().await;
                let order = IdentityOrder { label: rotation.clone(), ..self.order(names.to_vec()) };
                let changed = changes::send(&mut api, order).await?;
                let mut lines = Vec::new();
                for row in changed.rows.iter().filter(|row| row.why.is_empty()) {
                    let (name, credential) = (row.name.clone(), row.credential.clone());
                    let line =
                        SecretRecord { rotation: rotation.clone(), name, credential, secret: row.secret.clone() };
                    lines.extend(serde_json::to_vec(&line)?);
                    lines.push(b'\n');
                    count += 1;
                }
                file.write_all(&lines).and_then(|()| file.sync_data()).map_err(|error| file_error(path, &error))?;
                let refused = changed.rows.iter().filter(|row| !row.why.is_empty());
                failed.extend(refused.map(|row| format!("`{}`: {}", row.name, row.why)));
                // Unreachable nodes receive the change later. The rotation does not wait for them.
                silent.extend(changes::failed_nodes(changed.nodes));
            }
            after = page.next;
            if after.is_empty() {
                break;
            }
        }
        writeln!(session.err, "{count} users have a new secret, {} already had one", done.len())?;
        if skipped > 0 {
            writeln!(session.err, "{skipped} users are unchanged, because they log in without a secret")?;
        }
        if !failed.is_empty() {
            return Err(Failure::Failed(failed.join("; ")));
        }
        ensure_replicated(silent.values())
    }

    /// Returns the file, the id of the rotation, and the users that already have a new secret.
    fn open_secrets_file(&self, path: &Path) -> Result<(File, String, HashSet<String>), Failure> {
        if !self.resume {
            let file = OpenOptions::new().create_new(true).append(true).mode(0o600).open(path);
            let file = file.map_err(|error| match error.kind() {
                std::io::ErrorKind::AlreadyExists => Failure::Usage(format!(
                    "{} exists: give another file, or continue the rotation with --resume",
                    path.display()
                )),
                _ => file_error(path, &error),
            })?;
            return Ok((file, format!("rotation {}", since_epoch().as_millis()), HashSet::new()));
        }
        let mut file =
            OpenOptions::new().read(true).append(true).open(path).map_err(|error| file_error(path, &error))?;
        let (mut rotation, mut done, mut text) = (String::new(), HashSet::new(), Vec::new());
        file.read_to_end(&mut text).map_err(|error| file_error(path, &error))?;
        let lines = text.split(|byte| *byte == b'\n');
        for line in lines.filter_map(|line| serde_json::from_slice::<SecretRecord>(line).ok()) {
            rotation = line.rotation;
            done.insert(line.name);
        }
        if rotation.is_empty() {
            let why = format!("{} contains no secrets: start without --resume, with a new file", path.display());
            return Err(Failure::Usage(why));
        }
        let unended = text.rsplit(|byte| *byte == b'\n').next().unwrap_or_default();
        // The user of an incomplete line gets another secret.
        let mended = match serde_json::from_slice::<SecretRecord>(unended) {
            Ok(_) => file.write_all(b"\n"),
            Err(_) => file.set_len((text.len() - unended.len()) as u64),
        };
        mended.map_err(|error| file_error(path, &error))?;
        Ok((file, rotation, done))
    }
}

/// A user's first certificate replaces its older secrets. The device gets no new one, even if that certificate is unused or
/// revoked.
fn logs_in_with_secret(user: &Identity) -> bool {
    let is_certificate = |one: &&IdentityCredential| matches!(&*one.kind, "certificate" | "public_key");
    let (certificates, secrets): (Vec<_>, Vec<_>) = user.credentials.iter().partition(is_certificate);
    let first_certificate = certificates.iter().map(|one| one.made).min();
    secrets.iter().any(|one| first_certificate.is_none_or(|made| one.state == "valid" && one.made > made))
}

fn file_error(path: &Path, error: &std::io::Error) -> Failure {
    Failure::Failed(format!("{}: {error}", path.display()))
}
