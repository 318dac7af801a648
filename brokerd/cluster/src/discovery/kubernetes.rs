//! Finds peers by the Kubernetes API, in the EndpointSlices of the nodes' headless service. Read-only. Includes
//! endpoints that are not ready, because a node is not ready while it waits for its peers.
//!
//! The Kubernetes documentation (kubernetes.io/docs) describes the behaviour that this module relies on:
//! - `concepts/services-networking/endpoint-slices`: a hundred endpoints in a slice, and separate slices for each
//!   address family
//! - `reference/using-api/api-concepts`: pages
//! - `tasks/configure-pod-container/configure-service-account`: tokens that the kubelet replaces

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use brokerd_base::registry::Boxed;
use brokerd_config as config;
use hyper::StatusCode;
use serde_json::Value;

use super::api::{Api, ApiError};
use super::{DEADLINE, Discovery, Found, MAX_ADDRESSES, api, with_timeout};

/// Slices in one page. Each has up to a hundred endpoints.
const SLICES_PER_PAGE: usize = 50;
/// How often one poll restarts the list after its continue token has expired.
const MAX_ATTEMPTS: usize = 3;

pub(super) struct Kubernetes(pub(super) config::Kubernetes);

impl Kubernetes {
    /// If a list fails midway, the result includes what was read before.
    async fn query(&self) -> Result<Found, String> {
        let settings = &self.0;
        let (namespace, authorization) = credentials(settings).await?;
        // The configuration validates these parts of the path, and the API's rules for names cover the namespace.
        let path = format!(
            "/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices\
             ?limit={SLICES_PER_PAGE}&labelSelector=kubernetes.io%2Fservice-name%3D{}",
            settings.service
        );
        let mut tries = 1;
        let (slices, trouble) = loop {
            match self.list(&path, &authorization).await {
                (_, Some(trouble)) if trouble.status == Some(StatusCode::GONE) && tries < MAX_ATTEMPTS => tries += 1,
                ended => break ended,
            }
        };
        match (addresses(&slices, &settings.port_name), trouble) {
            (Ok(addresses), trouble) => Ok(Found { addresses, trouble: trouble.map(|trouble| trouble.why) }),
            (Err(_), Some(trouble)) => Err(trouble.why),
            (Err(why), None) => Err(why),
        }
    }

    /// Reads all pages of a list. Each page has a token for the next one. The API answers 410 once that token has
    /// expired. Also returns the error that ended the list early.
    async fn list(&self, path: &str, authorization: &str) -> (Vec<Value>, Option<ApiError>) {
        let (mut slices, mut page) = (Vec::new(), path.to_owned());
        loop {
            let mut answer = match get(&self.0, &page, authorization).await {
                Ok(answer) => answer,
                Err(trouble) => return (slices, Some(trouble)),
            };
            let Value::Array(items) = answer["items"].take() else {
                return (slices, Some("its answer is not a list".to_owned().into()));
            };
            slices.extend(items);
            match answer["metadata"]["continue"].as_str() {
                Some(next) if !next.is_empty() && slices.len() < MAX_ADDRESSES => {
                    page = format!("{path}&continue={}", percent_encode(next))
                }
                _ => return (slices, None),
            }
        }
    }
}

async fn get(settings: &config::Kubernetes, path: &str, authorization: &str) -> Result<Value, ApiError> {
    let api =
        Api { base: &settings.api, ca_file: Some(&settings.ca_file), own: None, authorization: Some(authorization) };
    api.call(path, None).await
}

/// The namespace, and the value of the header `Authorization`.
async fn credentials(settings: &config::Kubernetes) -> Result<(String, String), String> {
    let namespace = match &settings.namespace {
        Some(given) => given.clone(),
        None => api::read(&settings.namespace_file).await?,
    };
    Ok((namespace, format!("Bearer {}", api::read(&settings.token_file).await?)))
}

/// How many pods a StatefulSet should have.
///
/// # Errors
/// If the API does not answer in time.
pub async fn statefulset_replicas(settings: &config::Kubernetes, name: &str) -> Result<u64, String> {
    let ask = async {
        let (namespace, authorization) = credentials(settings).await?;
        let path = format!("/apis/apps/v1/namespaces/{namespace}/statefulsets/{name}/scale");
        let answer = get(settings, &path, &authorization).await.map_err(|trouble| trouble.why)?;
        // The API omits a 0.
        Ok(answer["spec"]["replicas"].as_u64().unwrap_or(0))
    };
    with_timeout(DEADLINE, ask).await
}

/// Escapes a value for a query string (RFC 3986, 2.3).
fn percent_encode(text: &str) -> String {
    let escape = |byte: u8| match byte {
        b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' => char::from(byte).to_string(),
        other => format!("%{other:02X}"),
    };
    text.bytes().map(escape).collect()
}

fn addresses(slices: &[Value], port_name: &str) -> Result<Vec<SocketAddr>, String> {
    if slices.is_empty() {
        return Err("the service has no endpoints".to_owned());
    }
    let mut found = Vec::new();
    let mut has_port = false;
    for slice in slices {
        let Some(port) = port(slice, port_name) else { continue };
        has_port = true;
        let endpoints = slice["endpoints"].as_array().into_iter().flatten();
        let listed = endpoints.flat_map(|endpoint| endpoint["addresses"].as_array().into_iter().flatten());
        let addresses = listed.filter_map(|address| address.as_str()?.parse::<IpAddr>().ok());
        found.extend(addresses.map(|address| SocketAddr::new(address, port)));
    }
    if !has_port {
        return Err(format!("the service has no port named `{port_name}`"));
    }
    found.truncate(MAX_ADDRESSES);
    if found.is_empty() { Err("the service has no endpoints".to_owned()) } else { Ok(found) }
}

fn port(slice: &Value, name: &str) -> Option<u16> {
    let ports = slice["ports"].as_array()?;
    let named = ports.iter().find(|port| port["name"] == name)?;
    u16::try_from(named["port"].as_u64()?).ok().filter(|port| *port != 0)
}

impl Discovery for Kubernetes {
    fn name(&self) -> &'static str {
        "kubernetes"
    }

    fn period(&self) -> Duration {
        self.0.period
    }

    fn look(&mut self) -> Boxed<'_, Found> {
        Box::pin(async {
            let said = |why| format!("service `{}` at {}: {why}", self.0.service, self.0.api);
            match with_timeout(DEADLINE, self.query()).await {
                Ok(found) => Found { trouble: found.trouble.map(said), ..found },
                Err(why) => Found::from(Err(said(why))),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use serde_json::json;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    fn slice(address: &str) -> Value {
        json!({ "endpoints": [{ "addresses": [address] }], "ports": [{ "name": "gossip", "port": 7946 }] })
    }

    /// Serves these answers in order, and returns the requested paths.
    async fn mock_api(answers: Vec<(u16, Value)>) -> (String, tokio::task::JoinHandle<Vec<String>>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let asked = tokio::spawn(async move {
            let mut asked = Vec::new();
            for (status, body) in answers {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut request = Vec::new();
                while !request.ends_with(b"\r\n\r\n") {
                    request.push(stream.read_u8().await.unwrap());
                }
                asked.push(String::from_utf8(request).unwrap().split(' ').nth(1).unwrap().to_owned());
                let body = body.to_string();
                let answer = format!("HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n{body}", body.len());
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
            asked
        });
        (url, asked)
    }

    fn discovery_for(api: String, token: &tempfile::NamedTempFile) -> Kubernetes {
        std::fs::write(token.path(), "token\n").unwrap();
        Kubernetes(config::Kubernetes {
            namespace: Some("mqtt".into()),
            service: "brokerd".into(),
            port_name: "gossip".into(),
            statefulset: None,
            api,
            token_file: token.path().into(),
            ca_file: token.path().into(),
            namespace_file: token.path().into(),
            period: Duration::from_secs(10),
        })
    }

    #[tokio::test]
    async fn partial_list_returns_its_addresses() {
        let page = (200, json!({ "items": [slice("10.0.0.1")], "metadata": { "continue": "a" } }));
        let (api, _) = mock_api(vec![page, (503, json!({ "message": "overloaded" }))]).await;
        let found = discovery_for(api, &tempfile::NamedTempFile::new().unwrap()).look().await;
        assert_eq!(found.addresses, ["10.0.0.1:7946".parse().unwrap()]);
        assert!(found.trouble.as_deref().is_some_and(|why| why.contains("overloaded")), "{found:?}");
    }

    #[tokio::test]
    async fn expired_list_token_restarts_the_list() {
        let page =
            |address: &str, next: &str| (200, json!({ "items": [slice(address)], "metadata": { "continue": next } }));
        let gone = (410, json!({ "message": "The provided continue parameter is too old" }));
        let (api, asked) =
            mock_api(vec![page("10.0.0.1", "a/b=="), gone, page("10.0.0.1", "c"), page("fd00::2", "")]).await;
        let found = discovery_for(api, &tempfile::NamedTempFile::new().unwrap()).look().await;
        assert_eq!(found.trouble, None);
        assert_eq!(found.addresses, ["10.0.0.1:7946".parse().unwrap(), "[fd00::2]:7946".parse().unwrap()]);
        let ends: Vec<_> =
            asked.await.unwrap().iter().map(|path| path.rsplit('&').next().unwrap().to_owned()).collect();
        let first = "labelSelector=kubernetes.io%2Fservice-name%3Dbrokerd";
        assert_eq!(ends, [first, "continue=a%2Fb%3D%3D", first, "continue=c"]);
    }
}
