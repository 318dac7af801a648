//! Clients authenticated by a token or an external service. Closes their connections when the authentication expires,
//! and raises alarms when a service does not answer.

use std::sync::Arc;
use std::time::Duration;

use brokerd_access::auth::{Access, FailingSource};
use brokerd_base::alarms::{AlarmCause, Board, Description, command_with_name};
use brokerd_engine::worker::Workers;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until the node stops. Also reloads the token keys periodically.
pub(super) async fn run(access: Access, workers: Workers, alarms: Arc<Board>, stop: CancellationToken) {
    let close = async {
        loop {
            workers.review_users(access.ended().await).await;
        }
    };
    let tell = async {
        loop {
            alarms.report("access", access.silent().iter().map(alarm).collect(), Instant::now());
            tokio::time::sleep(REPORT_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        () = stop.cancelled() => {}
        () = access.keep_keys() => {}
        () = close => {}
        () = tell => {}
    }
}

fn alarm(silent: &FailingSource) -> AlarmCause {
    let FailingSource { key, place, why } = silent;
    let (name, what) = if key.starts_with("authz.") || *key == "auth.acl_file" {
        let statement = format!("permissions cannot be checked with `{key}`: {why}");
        let remedy = "Clients may be denied access. Check the file, the service or the database.";
        ("authorizer", Description::new(statement, remedy))
    } else {
        let statement = format!("logins cannot be checked with `{key}`: {why}");
        ("authenticator", Description::new(statement, "Clients may be refused. Check the file or the service."))
    };
    let show = "brokerctl conf show";
    let next = match key.strip_suffix(".query") {
        Some(section) => format!("{show} {section}"),
        None => command_with_name(if place.contains("://") { "curl -i" } else { "ls -l" }, place, show),
    };
    // URLs are shown without their paths, and one server may have both the keys and the login service.
    let is_key_service = *key == "auth.jwt.keys" && place.contains("://");
    let subject = if is_key_service { format!("keys at {place}") } else { place.clone() };
    AlarmCause::warning(name, &subject, what, next)
}
