//! Finds the route of a request: method, path, permission and parameters. Anything else is refused.

use std::sync::Arc;

use brokerd_admin::grpc::Operation;
use brokerd_base::registry::Boxed;
use hyper::{Method, StatusCode};

use super::answer::{Answer, ApiError};
use super::api::ROUTES;
use super::call::{self, Call};
use super::node::Node;

pub(super) type Handler = for<'a> fn(&'a Arc<Node>, &'a Call) -> Boxed<'a, Result<Answer, ApiError>>;

pub(super) struct Route {
    pub(super) method: Method,
    /// The path below `/api/v5`. `{}` matches any single part.
    pub(super) path: &'static str,
    pub(super) operation: Operation,
    pub(super) takes: &'static [&'static str],
    pub(super) run: Handler,
}

pub(super) const BASE: &str = "/api/v5";

pub(super) fn find(method: &Method, path: &str) -> Result<(&'static Route, Vec<String>), ApiError> {
    // Scripts that wait for a broker also request `/status` without the prefix.
    let inner = path.strip_prefix(BASE).filter(|rest| rest.starts_with('/')).or((path == "/status").then_some(path));
    let method = if *method == Method::HEAD { &Method::GET } else { method };
    let mut others = Vec::new();
    for route in ROUTES {
        let Some(parts) = inner.and_then(|path| matches(route.path, path)) else { continue };
        if route.method == *method {
            return Ok((route, parts));
        }
        others.push(route.method.as_str());
    }
    if others.is_empty() {
        let why = format!("there is no `{}`: docs/reference/endpoints.md lists all paths", call::excerpt(path));
        return Err(ApiError::not_found("NOT_FOUND", why));
    }
    let why = format!("this path supports {}", others.join(", "));
    Err(ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "METHOD_NOT_ALLOWED", why))
}

fn matches(pattern: &str, path: &str) -> Option<Vec<String>> {
    let (mut wanted, mut given, mut parts) = (pattern.split('/'), path.split('/'), Vec::new());
    loop {
        match (wanted.next(), given.next()) {
            (None, None) => return Some(parts),
            (Some("{}"), Some(part)) if !part.is_empty() => parts.push(call::decode_segment(part)?),
            (Some(wanted), Some(part)) if wanted == part => {}
            _ => return None,
        }
    }
}

impl Route {
    /// Refuses unknown keys. They may be filters, and must not be ignored.
    pub(super) fn check_params(&self, query: &[(String, String)]) -> Result<(), ApiError> {
        let Some((unknown, _)) = query.iter().find(|(name, _)| !self.takes.contains(&name.as_str())) else {
            return Ok(());
        };
        let takes = if self.takes.is_empty() { "nothing".to_owned() } else { self.takes.join(", ") };
        Err(ApiError::bad_param(format!("unknown parameter `{}`: this path takes {takes}", call::excerpt(unknown))))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::*;

    #[test]
    fn paths_are_split_before_decoding() {
        assert_eq!(matches("/clients/{}", "/clients/a%2Fb%3Ac"), Some(vec!["a/b:c".to_owned()]));
        assert_eq!(matches("/clients/{}", "/clients/"), None);
        assert_eq!(matches("/clients/{}", "/clients/a/b"), None);
        assert_eq!(matches("/clients", "/clients/"), None);
    }

    #[test]
    fn wrong_method_lists_supported_methods() {
        let told = |method, path| find(&method, path).err().map(|refusal| (refusal.status.as_u16(), refusal.message));
        assert!(told(Method::GET, "/api/v5/clients").is_none() && told(Method::HEAD, "/api/v5/status").is_none());
        assert_eq!(told(Method::PUT, "/api/v5/clients"), Some((405, "this path supports GET".into())));
        assert_eq!(told(Method::GET, "/api/v5/nothing").unwrap().0, 404);
    }

    #[test]
    fn routes_are_unique() {
        for (at, route) in ROUTES.iter().enumerate() {
            let same = |other: &Route| other.path == route.path && other.method == route.method;
            assert!(!ROUTES[..at].iter().any(same), "{} {}", route.method, route.path);
        }
    }

    #[test]
    fn public_routes_are_read_only() {
        for route in ROUTES.iter().filter(|route| route.operation.need() == brokerd_admin::grpc::Need::Nothing) {
            assert!(route.method == Method::GET || route.path == "/login", "{} {}", route.method, route.path);
        }
    }
}
